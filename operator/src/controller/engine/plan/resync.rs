//! Checks the request in the annotation [`labels::RESYNC`], and reports why it has no effect. No I/O.

use decree_crds::engine::rollout::RolloutStatus;
use decree_crds::labels;
use decree_wire::position::EngineName;
use decree_wire::resync::Resync;
use decree_wire::shown::truncate;
use kube::ResourceExt;

use crate::controller::engine::observed::{Fetched, agents};
use crate::kubernetes::pods;
use crate::kubernetes::workloads::Workloads;
use crate::model::conditions::Alert;
use crate::model::resync::{obstacle, release_obstacle};
use crate::model::spec::Engine;

/// A request that the agents of a class should get.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PendingResync {
    pub(super) class: String,
    pub(super) request: Resync,
}

/// Returns `None` if there is no request, or if it has taken effect.
pub(super) fn pending(engine: &Engine, fetched: &Fetched) -> Result<Option<PendingResync>, Alert> {
    let Some(text) = fetched.object.annotations().get(labels::RESYNC) else { return Ok(None) };
    let refuse = |why: String| refused(&engine.name, &why);
    let request: Resync =
        text.parse().map_err(|error| refuse(format!("its value is {:?}; {error}", truncate(text))))?;
    let statuses = || fetched.object.status.iter().flat_map(|status| &status.rollouts);
    if statuses().any(|status| status.resync == Some(request.to_string())) {
        return Ok(None);
    }
    let pod = agents(&fetched.pods)
        .find(|pod| pod.uid().as_ref() == Some(&request.uid) && pod.name_any() == request.pod);
    let class = pod.and_then(|pod| pods::class(pod, engine));
    let agent =
        class.and_then(|class| fetched.object.spec.agents.iter().find(|agent| agent.class == class.name));
    let Some(agent) = agent else {
        return Err(refuse(format!("pod {} has been deleted or replaced since the request", request.pod)));
    };
    if let Some(message) = obstacle(agent, request.with_release) {
        return Err(Alert { reason: "ResyncRefused", message });
    }
    let status: Option<&RolloutStatus> = statuses().find(|status| status.class == agent.class);
    if status.map_or(0, |status| status.activation) != i64::from(request.activation) {
        return Err(refuse("a handover or another resync has completed since the request".into()));
    }
    Ok(Some(PendingResync { class: agent.class.clone(), request }))
}

/// Refuses a request whose release would delete the chosen pod before a new one can take its state.
pub(super) fn release_refusal(
    fetched: &Fetched,
    workloads: &Workloads,
    pending: &PendingResync,
) -> Option<Alert> {
    let request = &pending.request;
    if !request.with_release {
        return None;
    }
    let pod = agents(&fetched.pods).find(|pod| pod.name_any() == request.pod)?;
    let message = release_obstacle(workloads.stateful_set(pod)?, &request.pod)?;
    Some(Alert { reason: "ResyncRefused", message })
}

/// Warns if the chosen agent refuses the request, or an attempt was aborted.
pub(super) fn failure(engine: &Engine, fetched: &Fetched, pending: &PendingResync) -> Option<Alert> {
    let PendingResync { class, request } = pending;
    let report = fetched.view.agents.get(&request.uid)?.rollout()?;
    let failure = report.resync_failure.as_ref().filter(|failure| failure.request == *request)?;
    if failure.count == 0 {
        return Some(refused(&engine.name, &failure.why));
    }
    let EngineName { namespace, name } = &engine.name;
    let pod = &request.pod;
    let advice = if request.with_release {
        "Wait for the next attempt, or choose another pod".into()
    } else {
        format!("Fix the cause, and run `decree resync {name} -n {namespace} --from {pod}` again")
    };
    let message =
        format!("The resync of class {class} from pod {pod} was aborted: {}. {advice}.", failure.why);
    Some(Alert { reason: "ResyncFailed", message })
}

fn refused(EngineName { namespace, name }: &EngineName, why: &str) -> Alert {
    let message = format!(
        "The request in the annotation {} is refused: {why}. Remove it, or make a new request with `decree resync {name} -n \
         {namespace} --from POD`.",
        labels::RESYNC
    );
    Alert { reason: "ResyncRefused", message }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, from_value, json};

    use super::super::tests::fetched;
    use super::super::{Action, plan, rollout};
    use super::*;
    use crate::kubernetes::workloads::fixtures::{stateful_pod, stateful_set};
    use crate::model::spec::example;
    use crate::remediation::detector::suspect::{example_view, example_with_rollout};

    const REQUEST: &str = "opa-0/uid-opa-0/0000beef/0";

    fn requested(text: &str, status: Value) -> Fetched {
        let mut state = fetched(None);
        let agent =
            json!({"class": "opa", "app": {"port": 1}, "snapshot": {"http": {"save": "/a", "load": "/a"}}});
        state.object.spec.agents = vec![from_value(agent).unwrap()];
        state.object.annotations_mut().insert(labels::RESYNC.into(), text.into());
        state.object.status = from_value(status).unwrap();
        state.pods = vec![Arc::new(pods::example("opa-0", true))];
        state
    }

    fn at_level(level: u32) -> Value {
        json!({"log": {"incarnation": "one", "settings": {"position": 0, "hash": "", "level": level}}})
    }

    fn refusal(state: &Fetched) -> String {
        pending(&example(), state).unwrap_err().message
    }

    /// The request that the sidecars get.
    fn configured(mut state: Fetched) -> Option<String> {
        let actions = plan(&example(), &state).actions;
        let Some(Action::ApplySecret(secret)) = actions.first() else { panic!("{actions:?}") };
        state.secret = Some(secret.as_ref().clone());
        let request = state.stored_document().unwrap().state_sharing.remove("opa")?.resync?;
        assert!(actions.contains(&Action::Hurry));
        Some(request.to_string())
    }

    #[test]
    fn a_request_reaches_the_agents_once_the_log_has_its_level() {
        assert_eq!(configured(requested(REQUEST, at_level(19))), None);
        assert_eq!(configured(requested(REQUEST, at_level(20))).as_deref(), Some(REQUEST));
    }

    #[test]
    fn a_request_takes_effect_once() {
        let done = json!({"rollouts": [{"class": "opa", "activation": 1, "resync": REQUEST}]});
        assert_eq!(pending(&example(), &requested(REQUEST, done)), Ok(None));
        let overtaken = json!({"rollouts": [{"class": "opa", "activation": 1}]});
        assert!(refusal(&requested(REQUEST, overtaken)).contains("has completed since"));
    }

    #[test]
    fn a_request_that_cannot_work_is_refused_with_the_reason() {
        let refusal_of = |text| refusal(&requested(text, at_level(18)));
        assert!(refusal_of("opa-0").contains("expected POD/UID/INSTANCE/ACTIVATION"));
        assert!(refusal_of("opa-0/earlier/1/0").contains("`decree resync policy -n shop --from POD`"));
        let mut replaying = requested("opa-0/uid-opa-0/1/0/release", at_level(18));
        replaying.object.spec.agents[0].rollout = from_value(json!({"strategy": "Replay"})).unwrap();
        assert!(refusal(&replaying).contains("rollout.strategy Replay"));
        let mut state = requested(REQUEST, at_level(18));
        state.object.spec.agents[0].snapshot = None;
        assert!(refusal(&state).contains("has no snapshot source"));
    }

    #[test]
    fn a_release_cannot_carry_the_state_of_the_pod_that_it_replaces_first() {
        let on_delete = json!({"updateStrategy": {"type": "OnDelete"}});
        for (ordinal, suffix, spec, is_refused) in [
            (2, "/release", json!({}), true),
            (1, "/release", json!({}), false),
            (2, "", json!({}), false),
            (2, "/release", on_delete, false),
            (2, "/release", json!({"ordinals": {"start": 1}}), false),
        ] {
            let mut state = requested(&format!("opa-{ordinal}/uid-opa-{ordinal}/1/0{suffix}"), at_level(20));
            state.object.spec.agents[0].rollout = from_value(json!({"strategy": "Handover"})).unwrap();
            state.pods = vec![Arc::new(stateful_pod(ordinal, "v1", true))];
            let planned = rollout::plan(&example(), &state, &stateful_set("v1", spec));
            let has_alert =
                planned.alerts.iter().any(|alert| alert.message.contains("replaces its last pod first"));
            assert_eq!((has_alert, planned.resync.is_none()), (is_refused, is_refused), "{ordinal}{suffix}");
        }
    }

    #[test]
    fn the_agents_failures_are_reported_for_the_current_request_only() {
        let reason = |request: &str, count: u32| {
            let mut state = requested(REQUEST, at_level(18));
            let request: Resync = request.parse().unwrap();
            let report = json!({"resyncFailure": {"request": request, "why": "why", "count": count}});
            state.view = example_view([example_with_rollout("uid-opa-0", report)]);
            let pending = pending(&example(), &state).unwrap().unwrap();
            failure(&example(), &state, &pending).map(|alert| alert.reason)
        };
        assert_eq!(reason(REQUEST, 0), Some("ResyncRefused"));
        assert_eq!(reason(REQUEST, 2), Some("ResyncFailed"));
        assert_eq!(reason("opa-0/uid-opa-0/1/0", 2), None);
    }
}
