//! Detects agents that run an outdated sidecar or spec, and computes the protocol level that all agents
//! support.

use std::collections::BTreeMap;
use std::sync::Arc;

use decree_crds::DecisionEngine;
use decree_crds::engine::agents::Agent;
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::hook::Runtime;
use decree_wire::pod::env;
use k8s_openapi::api::core::v1::Pod;

use crate::admission::inject::metadata::Status;
use crate::admission::inject::pinned::Pinned;
use crate::admission::inject::service_account;
use crate::admission::inject::sidecar::Sidecar;
use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::remediation::detector::suspect::{Liveness, View};

/// The version of this operator and of its matching sidecars.
pub const BUILD: &str = env!("CARGO_PKG_VERSION");

/// The highest protocol level that every agent supports. `None` if there is no agent, or if the level of one is unknown.
///
/// An agent that has not sent a heartbeat is assumed to have the level of another agent with the same image.
pub(crate) fn level(view: &View, all_pods: &[Arc<Pod>]) -> Option<u32> {
    levels(view, all_pods).into_iter().map(|(_, level)| level).min()?
}

/// The names of the pods that keep [`level`] below `needed`. Empty until some agent has sent a heartbeat, because
/// until then nothing suggests that a sidecar is old.
pub(crate) fn below_level<'a>(view: &'a View, all_pods: &'a [Arc<Pod>], needed: u32) -> Vec<&'a str> {
    if view.agents.values().all(|agent| agent.heartbeat.is_none()) {
        return Vec::new();
    }
    levels(view, all_pods)
        .into_iter()
        .filter(|(_, level)| *level < Some(needed))
        .map(|(pod, _)| pod)
        .collect()
}

/// Each agent's pod name and its reported or assumed level.
fn levels<'a>(view: &'a View, all_pods: &'a [Arc<Pod>]) -> Vec<(&'a str, Option<u32>)> {
    let reported = |uid: &String| Some(view.agents.get(uid)?.heartbeat.as_ref()?.level);
    let reporting =
        view.agents.iter().filter_map(|(uid, agent)| Some((agent.pod.as_str(), Some(reported(uid)?))));
    let mut by_image = BTreeMap::new();
    let mut silent = Vec::new();
    for pod in all_pods.iter().filter(|pod| !pods::is_terminating(pod) && !pods::is_terminal(pod)) {
        let Some(sidecar) = pods::sidecar(pod) else { continue };
        match pod.metadata.uid.as_ref().and_then(reported) {
            Some(level) => _ = by_image.insert(&sidecar.image, level),
            None => silent.push((pod.metadata.name.as_deref().unwrap_or_default(), &sidecar.image)),
        }
    }
    let assumed = silent.into_iter().map(|(pod, image)| (pod, by_image.get(image).copied()));
    reporting.chain(assumed).collect()
}

/// Warns about sidecars whose build differs from the operator's or whose protocol level is lower.
pub fn sidecars(view: &View) -> Option<Alert> {
    let live = view.agents.values().filter(|agent| agent.liveness == Liveness::Live);
    let mut others: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for agent in live {
        let Some(heartbeat) = &agent.heartbeat else { continue };
        if heartbeat.build != BUILD || heartbeat.level < PROTOCOL_LEVEL {
            let build = format!("{}, level {}", heartbeat.build, heartbeat.level);
            others.entry(build).or_default().push(&agent.pod);
        }
    }
    let describe = |(build, names): (&String, &Vec<&str>)| {
        format!("{} ({build})", pods::format_names(names.iter().copied()))
    };
    (!others.is_empty()).then(|| Alert {
        reason: "SidecarsOutdated",
        message: format!(
            "Some sidecars do not match the operator's build {BUILD}, level {PROTOCOL_LEVEL}: {}. \
             Restart these pods to update them.",
            others.iter().map(describe).collect::<Vec<_>>().join(", ")
        ),
    })
}

/// Warns about pods injected with outdated values of fields that only take effect in new pods.
pub fn pods(object: &DecisionEngine, all_pods: &[Arc<Pod>], defaults: &Sidecar) -> Option<Alert> {
    let sidecar = defaults.for_engine(&object.spec);
    let mut outdated: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let running = all_pods.iter().filter(|pod| !pods::is_terminating(pod) && !pods::is_terminal(pod));
    for pod in running {
        let Some(status) = Status::of(pod) else { continue };
        let agent = object.spec.agents.iter().find(|agent| agent.class == status.class);
        let Some(agent) = agent else { continue };
        let Some(pinned) = &status.pinned else { continue };
        let mut fields = pinned.differing_fields(&current_pinned(agent, &status.application, &sidecar));
        if hook(pod) != agent.app.deterministic.as_ref().map(|settings| settings.runtime.into()) {
            fields.push("app.deterministic");
        }
        if service_account::is_needed(agent) && !service_account::is_injected(pod) {
            fields.push("replicate.authorize.jwt");
        }
        if !fields.is_empty() {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            outdated.entry(fields.join(", ")).or_default().push(name);
        }
    }
    let describe = |(fields, names): (&String, &Vec<&str>)| {
        format!("{} ({fields})", pods::format_names(names.iter().copied()))
    };
    (!outdated.is_empty()).then(|| Alert {
        reason: "PodsOutdated",
        message: format!(
            "Some pods predate changes that only take effect in new pods: {}. Restart these pods to \
             apply the changes.",
            outdated.iter().map(describe).collect::<Vec<_>>().join("; ")
        ),
    })
}

/// Whether a running pod of `class` was injected without the hook of `app.deterministic`.
pub(crate) fn lacks_hook(all_pods: &[Arc<Pod>], class: &str) -> bool {
    let mut running = all_pods.iter().filter(|pod| !pods::is_terminating(pod) && !pods::is_terminal(pod));
    running.any(|pod| Status::of(pod).is_some_and(|status| status.class == class) && hook(pod).is_none())
}

/// The runtime whose hook the pod was injected with.
fn hook(pod: &Pod) -> Option<Runtime> {
    let mut variables = pods::sidecar(pod)?.env.iter().flatten();
    variables.rfind(|variable| variable.name == env::DETERMINISTIC)?.value.as_ref()?.parse().ok()
}

fn current_pinned(agent: &Agent, application: &str, sidecar: &Sidecar) -> Pinned {
    Pinned::new(agent, agent.app.container.as_deref().unwrap_or(application), sidecar)
}

#[cfg(test)]
mod tests {
    use decree_crds::labels;
    use decree_wire::heartbeat::Heartbeat;
    use kube::ResourceExt;
    use serde_json::json;

    use super::*;
    use crate::remediation::detector::suspect::{example, example_view as view};

    fn heartbeat(pod: &str, level: u32, build: &str) -> Heartbeat {
        Heartbeat { level, pod: pod.into(), build: build.into(), ..example(pod) }
    }

    #[test]
    fn the_level_is_the_lowest_that_any_agent_supports() {
        assert_eq!(level(&View::default(), &[]), None);
        assert_eq!(level(&view([heartbeat("a", 23, BUILD), heartbeat("b", 22, BUILD)]), &[]), Some(22));
        let pod = [Arc::new(pods::example("c", true))];
        assert_eq!(level(&view([heartbeat("a", 22, BUILD)]), &pod), None, "c has sent no heartbeat");
        let reporting = view([heartbeat("uid-c", 22, BUILD)]);
        assert_eq!(level(&reporting, &pod), Some(22));
        let mut never_ran = pods::example("d", false);
        assert_eq!(level(&reporting, &[pod[0].clone(), Arc::new(never_ran.clone())]), Some(22));
        never_ran.spec.as_mut().unwrap().init_containers.as_mut().unwrap()[0].image = Some("old".into());
        assert_eq!(level(&reporting, &[pod[0].clone(), Arc::new(never_ran)]), None);
    }

    #[test]
    fn sidecars_of_another_build_or_level_are_named() {
        assert_eq!(sidecars(&view([heartbeat("a", PROTOCOL_LEVEL, BUILD)])), None);
        let others = view([
            heartbeat("a", PROTOCOL_LEVEL, "0.0.9"),
            heartbeat("b", PROTOCOL_LEVEL, BUILD),
            heartbeat("c", 0, BUILD),
        ]);
        let message = sidecars(&others).unwrap().message;
        assert!(message.contains("a (0.0.9, level") && message.contains("c ("), "{message}");
        assert!(!message.contains("b ("), "{message}");
    }

    #[test]
    fn a_pod_with_outdated_pinned_values_is_reported_with_the_field() {
        let object: DecisionEngine = serde_json::from_value(json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": "policy"},
            "spec": {"kafka": {"bootstrapServers": ["k:1"]},
                     "agents": [{"class": "opa", "app": {"port": 8181}, "apply": {"path": "/"}}]},
        }))
        .unwrap();
        let sidecar = Sidecar::new("image:1");
        let injected_with = |port: i32| {
            let mut agent = object.spec.agents[0].clone();
            agent.app.port = port;
            let status = json!({
                "operator": BUILD, "engine": "policy", "class": "opa", "application": "opa", "container": "decree",
                "image": "image:1", "volumes": [], "pinned": Pinned::new(&agent, "opa", &sidecar),
            });
            let mut pod = pods::example("a", true);
            pod.annotations_mut().insert(labels::STATUS.into(), status.to_string());
            [Arc::new(pod)]
        };
        assert_eq!(super::pods(&object, &injected_with(8181), &sidecar), None);
        let message = super::pods(&object, &injected_with(80), &sidecar).unwrap().message;
        assert!(message.contains("a (app.port)"), "{message}");
        let newer = Sidecar::new("image:2");
        let message = super::pods(&object, &injected_with(8181), &newer).unwrap().message;
        assert!(message.contains("sidecar.image"), "{message}");
        let mut secured = object.clone();
        let replicate = json!({"rules": [], "authorize": {"jwt": {"audiences": ["a"], "subjects": ["*"]}}});
        secured.spec.agents[0].replicate = serde_json::from_value(replicate).unwrap();
        let message = super::pods(&secured, &injected_with(8181), &sidecar).unwrap().message;
        assert!(message.contains("replicate.authorize.jwt"), "{message}");
    }
}
