//! Records which [code](decree_wire::code) applies each class's commands, and configures the gate for other code. No I/O.
//!
//! The operator records the code on which the serving pods agree. Only admitted pods serve, so that is the old code until
//! an accepted release has replaced every pod, and an undo before then needs no acceptance.

use std::collections::BTreeMap;

use decree_crds::engine::agents::Agent;
use decree_crds::labels;
use decree_wire::code::{Code, CodeGate, CodeSettings};
use decree_wire::level::LogCapability;
use decree_wire::settings::Settings;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use crate::controller::engine::observed::{Fetched, agents};
use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::model::spec::Engine;

/// The gate of each class whose settings concern its code, by class name.
pub(super) type Gates = BTreeMap<String, CodeGate>;

/// Completes the `wanted` settings. Without the `effective` ones, it continues from the configuration that mirrors them.
pub(super) fn choose(
    wanted: &mut Settings,
    engine: &Engine,
    fetched: &Fetched,
    effective: Option<&Settings>,
) {
    if !wanted.has(LogCapability::CodeHashes) {
        return;
    }
    let mut previous = effective.map_or_else(|| stored(fetched).unwrap_or_default(), gates);
    for agent in &fetched.object.spec.agents {
        let Some(class) = wanted.classes.get_mut(&agent.class) else { continue };
        let previous = previous.remove(&agent.class).unwrap_or_default();
        let next = next(agent, previous, &pods_of(engine, fetched, agent), fetched);
        class.extensions.handover |= next.is_some() && agent.hands_over();
        class.extensions.code = next.map(Box::new);
    }
}

fn next(agent: &Agent, previous: CodeGate, class_pods: &[&Pod], fetched: &Fetched) -> Option<CodeSettings> {
    let is_on = previous.settings.is_some();
    let recorded = previous.settings.and_then(|settings| settings.recorded);
    if !agent.follows_code() {
        // Code that waits at the gate must not become the first revision.
        let recorded = recorded.filter(|_| agent.hands_over())?;
        return Some(CodeSettings { recorded: Some(recorded), ignore: Vec::new(), every_revision: true });
    }
    let ignore = ignored(agent).to_vec();
    let serving: Vec<&Pod> = class_pods.iter().copied().filter(|pod| is_serving(pod, fetched)).collect();
    if agent.hands_over() {
        // The first revision would retire the pods with other code.
        let is_safe = is_on || serving.is_empty() || common_code(&serving, &ignore).is_some();
        return is_safe.then_some(CodeSettings { recorded, ignore, every_revision: false });
    }
    // A handover may have replaced the recorded code.
    let recorded = recorded.filter(|_| !previous.hands_over);
    let witnesses = if recorded.is_none() && serving.is_empty() { class_pods } else { &serving };
    let code = common_code(witnesses, &ignore).or(recorded)?;
    // Otherwise every restart would append settings.
    let recorded = Some(Code { template: None, ..code });
    Some(CodeSettings { recorded, ignore, every_revision: false })
}

/// The code of the newest pod, if all have the same.
fn common_code(class_pods: &[&Pod], ignore: &[String]) -> Option<Code> {
    let newest =
        class_pods.iter().max_by_key(|pod| (&pod.metadata.creation_timestamp, &pod.metadata.name))?;
    let code = pods::code(newest)?;
    let has_code = |pod: &&Pod| pods::code(pod).is_some_and(|other| other.is_same(&code, ignore));
    class_pods.iter().all(has_code).then_some(code)
}

fn is_serving(pod: &Pod, fetched: &Fetched) -> bool {
    let agent = pod.metadata.uid.as_ref().and_then(|uid| fetched.view.agents.get(uid));
    pods::is_ready(pod) && agent.is_none_or(|agent| agent.is_active())
}

fn pods_of<'a>(engine: &Engine, fetched: &'a Fetched, agent: &Agent) -> Vec<&'a Pod> {
    let is_in_class = |pod: &&Pod| pods::class(pod, engine).is_some_and(|class| class.name == agent.class);
    agents(&fetched.pods).filter(|pod| pods::is_injected(pod)).filter(is_in_class).collect()
}

fn ignored(agent: &Agent) -> &[String] {
    agent.rollout.as_ref().map_or(&[], |rollout| &rollout.ignore)
}

/// The gates that mirror `settings`.
pub(super) fn gates(settings: &Settings) -> Gates {
    let mut gates = Gates::new();
    for (name, class) in &settings.classes {
        if let Some(code) = &class.extensions.code {
            let settings = Some(CodeSettings::clone(code));
            let gate = CodeGate { settings, hands_over: class.extensions.handover, accepted: Vec::new() };
            gates.insert(name.clone(), gate);
        }
    }
    gates
}

fn stored(fetched: &Fetched) -> Option<Gates> {
    Some(fetched.stored_document()?.code_gates)
}

/// The gates for the configuration. `effective` has those of the log's settings, if this round has found them.
pub(super) fn configure(fetched: &Fetched, effective: Option<Gates>) -> Gates {
    let mut gates = effective.or_else(|| stored(fetched)).unwrap_or_else(|| closed(fetched));
    let accepted = fetched.object.annotations().get(labels::ACCEPT_CODE).map_or("", String::as_str);
    let names = accepted.split([',', ' ']).filter(|name| !name.is_empty());
    let accepted: Vec<String> = names.map(str::to_owned).collect();
    for gate in gates.values_mut() {
        gate.accepted.clone_from(&accepted);
    }
    gates
}

/// The gates before the operator has read the log. A re-created engine may resume commands that other code applied.
fn closed(fetched: &Fetched) -> Gates {
    let spec = &fetched.object.spec;
    let gated = spec.agents.iter().filter(|agent| agent.follows_code() && !agent.hands_over());
    // An import fills a new log, and needs its agents before it has settings.
    gated.filter(|_| spec.import.is_none()).map(|agent| (agent.class.clone(), CodeGate::default())).collect()
}

/// Reports a class that is unprotected, because its serving pods differ.
pub(super) fn report(engine: &Engine, fetched: &Fetched, wanted: &Settings) -> Option<Alert> {
    if !wanted.has(LogCapability::CodeHashes) {
        return None;
    }
    let mut unprotected = fetched.object.spec.agents.iter().filter(|agent| {
        let class = wanted.classes.get(&agent.class);
        agent.follows_code() && class.is_some_and(|class| class.extensions.code.is_none())
    });
    unprotected.find_map(|agent| {
        let serving = pods_of(engine, fetched, agent).into_iter().filter(|pod| is_serving(pod, fetched));
        let codes: Vec<(String, Code)> = serving.filter_map(|pod| Some((pod.name_any(), pods::code(pod)?))).collect();
        let (first, code) = codes.first()?;
        let (second, other) = codes.iter().find(|(_, other)| !code.is_same(other, ignored(agent)))?;
        let message = format!(
            "Pods {first} and {second} of class {class} differ in: {}. Until they are equal, a release replays earlier \
             commands. Finish the rollout, or list what no result depends on in spec.agents[{class}].rollout.ignore.",
            pods::format_names(code.differences(other, ignored(agent))),
            class = agent.class,
        );
        Some(Alert { reason: "CodeDiffers", message })
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use decree_wire::PROTOCOL_LEVEL;
    use decree_wire::code::CODE_VARIABLE;
    use serde_json::{Value, from_value, json};

    use super::super::tests::fetched;
    use super::*;
    use crate::kubernetes::workloads::fixtures::pod;
    use crate::model::spec::example;

    fn code(image: &str) -> Code {
        Code { parts: [("image".to_owned(), image.to_owned())].into(), template: None }
    }

    /// A class with the fields in `more`, whose pods have these images and readiness.
    fn class(more: &Value, images: &[(&str, bool)]) -> Fetched {
        let mut state = fetched(None);
        let mut agent = json!({"class": "opa", "app": {"port": 1}});
        json_patch::merge(&mut agent, more);
        state.object.spec.agents = vec![from_value(agent).unwrap()];
        for (number, (image, is_ready)) in images.iter().enumerate() {
            let mut pod = pod(&format!("pod-{number}"), image, *is_ready);
            let variable = json!({"name": CODE_VARIABLE, "value": json!(code(image)).to_string()});
            let sidecar = &mut pod.spec.as_mut().unwrap().init_containers.as_mut().unwrap()[0];
            sidecar.env.as_mut().unwrap().push(from_value(variable).unwrap());
            state.pods.push(Arc::new(pod));
        }
        state
    }

    fn settings_at(level: u32, state: &Fetched, effective: Option<&Settings>) -> Settings {
        let mut wanted = Settings { level: Some(level), ..example().settings("cluster") };
        wanted.classes.get_mut("opa").unwrap().extensions.handover =
            state.object.spec.agents[0].handover().is_some();
        choose(&mut wanted, &example(), state, effective);
        wanted
    }

    fn after(effective: Option<&Settings>, more: &Value, images: &[(&str, bool)]) -> Settings {
        settings_at(PROTOCOL_LEVEL, &class(more, images), effective)
    }

    /// The recorded image, and whether the class hands over.
    fn summary(settings: &Settings) -> (Option<&str>, bool) {
        let extensions = &settings.classes["opa"].extensions;
        let recorded = extensions.code.as_ref().and_then(|code| code.recorded.as_ref());
        (recorded.map(|code| code.parts["image"].as_str()), extensions.handover)
    }

    fn with_snapshot() -> Value {
        json!({"snapshot": {"http": {"save": "/save", "load": "/load"}}})
    }

    #[test]
    fn the_recorded_code_changes_only_when_other_code_serves_alone() {
        let plain = json!({});
        assert_eq!(summary(&after(None, &plain, &[])), (None, false));
        let first = after(None, &plain, &[("v1", false)]);
        assert_eq!(summary(&first), (Some("v1"), false));
        for images in
            [&[("v1", true), ("v2", false)][..], &[("v2", false)], &[("v1", true), ("v2", true)], &[]]
        {
            assert_eq!(after(Some(&first), &plain, images), first, "{images:?}");
        }
        assert_eq!(
            summary(&after(Some(&first), &plain, &[("v1", false), ("v2", true)])),
            (Some("v2"), false)
        );
    }

    #[test]
    fn an_older_log_and_the_strategy_replay_record_nothing() {
        for more in [json!({}), with_snapshot()] {
            let pinned = settings_at(22, &class(&more, &[("v1", true)]), None);
            assert_eq!((summary(&pinned), gates(&pinned).len()), ((None, false), 0));
        }
        let first = after(None, &json!({}), &[("v1", true)]);
        assert!(
            gates(&after(Some(&first), &json!({"rollout": {"strategy": "Replay"}}), &[("v1", true)]))
                .is_empty()
        );
    }

    #[test]
    fn pods_that_already_differ_are_reported_until_they_are_equal() {
        for more in [json!({}), with_snapshot()] {
            let outcome = |images: &[(&str, bool)]| {
                let state = class(&more, images);
                let wanted = settings_at(PROTOCOL_LEVEL, &state, None);
                (gates(&wanted).len(), report(&example(), &state, &wanted).map(|alert| alert.reason))
            };
            assert_eq!(outcome(&[("v1", true), ("v2", true)]), (0, Some("CodeDiffers")));
            assert_eq!(outcome(&[("v2", true), ("v2", true)]), (1, None));
        }
    }

    #[test]
    fn a_waiting_release_is_handed_over_once_the_class_has_a_snapshot_source() {
        let images = [("v1", true), ("v2", false)];
        let first = after(None, &json!({}), &images);
        let mut explicit = with_snapshot();
        explicit["rollout"] = json!({"strategy": "Handover"});
        for more in [with_snapshot(), explicit] {
            let handing_over = after(Some(&first), &more, &images);
            assert_eq!(summary(&handing_over), (Some("v1"), true));
            assert_eq!(after(Some(&handing_over), &more, &[("v1", true), ("v2", true)]), handing_over);
            assert_eq!(
                summary(&after(Some(&handing_over), &json!({}), &[("v2", false)])),
                (Some("v2"), false)
            );
        }
    }

    #[test]
    fn the_gate_is_closed_until_the_log_is_read_and_opens_for_accepted_code() {
        let mut state = class(&json!({}), &[("v1", true)]);
        let known = gates(&settings_at(PROTOCOL_LEVEL, &state, None));
        let admitted = |state: &Fetched, effective: Option<&Gates>| {
            ["v1", "v2"].map(|image| configure(state, effective.cloned())["opa"].admits(&code(image)))
        };
        assert_eq!(admitted(&state, None), [false, false]);
        assert_eq!(admitted(&state, Some(&known)), [true, false]);
        state
            .object
            .annotations_mut()
            .insert(labels::ACCEPT_CODE.into(), format!("abc, {}", code("v2").name()));
        assert_eq!(admitted(&state, Some(&known)), [true, true]);
    }
}
