//! Builds Events for status changes on an engine and for problems with its pods. No I/O.

pub(super) mod handovers;

use std::sync::Arc;
use std::time::Duration;

use decree_crds::DecisionEngine;
use decree_crds::engine::status::DecisionEngineStatus;
use decree_wire::heartbeat::Trouble;
use decree_wire::heartbeat::reason::{
    AWAITING_HANDOVER, IMPORT_PENDING, PACED, READ_ONLY, RESTORING, RETIRED,
};
use decree_wire::pod;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::observed::agents;
use crate::controller::conditions::{READY, RECONCILING, STALLED, is_shared, is_true, new_shared_reasons};
use crate::controller::events::EventType::{Normal, Warning};
use crate::kubernetes::events::PendingEvent;
use crate::model::reasons::{self, Trait};
use crate::model::subscriptions;
use crate::remediation::detector::suspect::{AgentView, View};

/// How long an agent may take to send its first heartbeat.
const FIRST_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(30);

/// Events for conditions that became true, for a new state of the subscriptions and for newly skipped commands.
pub fn changes(
    object: &DecisionEngine,
    previous: Option<&DecisionEngineStatus>,
    status: &DecisionEngineStatus,
) -> Vec<PendingEvent> {
    let (conditions, skipped) =
        previous.map_or((&[][..], &[][..]), |previous| (&previous.conditions, &previous.skipped));
    let new = status.conditions.iter().filter(|c| match c.type_.as_str() {
        subscriptions::CONDITION => {
            !conditions.iter().any(|old| old.type_ == c.type_ && old.reason == c.reason)
        }
        type_ => c.status == "True" && !is_true(conditions, type_) && !is_shared(type_),
    });
    let of_conditions = new.filter_map(|condition| {
        let type_ = match condition.type_.as_str() {
            READY | READ_ONLY | IMPORT_PENDING | PACED => Normal,
            subscriptions::CONDITION if condition.status == "True" => Normal,
            RECONCILING | STALLED => return None,
            _ => Warning,
        };
        Some(type_.about(object, &condition.reason, &condition.message))
    });
    let of_skips = status.skipped.iter().filter(|place| !skipped.contains(place)).map(|place| {
        let message =
            format!("The command at position {} was skipped. No agent will apply it.", place.position);
        Normal.about(object, "CommandSkipped", message)
    });
    let of_shared = new_shared_reasons(conditions, &status.conditions);
    let of_shared = of_shared.into_iter().map(|(reason, message)| Warning.about(object, reason, message));
    of_conditions.chain(of_shared).chain(of_skips).collect()
}

/// Events for the actions that the operator took, or that the brokers do not support.
pub(crate) fn action_events(
    object: &DecisionEngine,
    actions: Vec<(&'static str, String)>,
) -> Vec<PendingEvent> {
    let type_ = |reason| if reason == "TopicSettingUnsupported" { Warning } else { Normal };
    actions.into_iter().map(|(reason, message)| type_(reason).about(object, reason, message)).collect()
}

/// Warning Events for unhealthy pods, from the agent's heartbeat or, without one, from the pod itself.
///
/// The advice in them is not specific to a backend.
pub fn pods(pods: &[Arc<Pod>], view: &View) -> Vec<PendingEvent> {
    pod_warnings(None, pods, view)
}

/// Like [`pods()`], but with advice for the backend of `engine`, if given.
pub(crate) fn pod_warnings(
    engine: Option<&DecisionEngine>,
    pods: &[Arc<Pod>],
    view: &View,
) -> Vec<PendingEvent> {
    agents(pods)
        .flat_map(|pod| {
            let uid = pod.uid().unwrap_or_default();
            let mut troubles = pod_troubles(engine, pod, view.agents.get(&uid), view.unheard.get(&uid));
            troubles.retain(|trouble| ![AWAITING_HANDOVER, RETIRED].contains(&trouble.reason.as_str()));
            troubles.into_iter().map(|trouble| Warning.about(pod, &trouble.reason, trouble.message))
        })
        .collect()
}

fn pod_troubles(
    engine: Option<&DecisionEngine>,
    pod: &Pod,
    agent: Option<&AgentView>,
    waited: Option<&Duration>,
) -> Vec<Trouble> {
    let namespace = pod.namespace().unwrap_or_default();
    let name = pod.name_any();
    let trouble = |reason: &str, message: String| vec![Trouble { reason: reason.into(), message }];
    if !crate::kubernetes::pods::is_injected(pod) {
        return trouble(
            "NotInjected",
            format!(
                "The pod has the label {} but no {} container: it was created while the webhook was \
                 unavailable, or labeled later. Make sure the label is in the pod template, then run: \
                 kubectl -n {namespace} delete pod {name}",
                decree_crds::labels::ENGINE,
                pod::CONTAINER
            ),
        );
    }
    let heartbeat = agent.and_then(|agent| agent.heartbeat.as_ref());
    let is_restoring = |trouble: &Trouble| [RESTORING, IMPORT_PENDING].contains(&trouble.reason.as_str());
    let is_pending = pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Pending");
    let awaits_volume = is_pending && agent.is_some_and(|agent| !agent.is_active());
    match (agent, heartbeat) {
        (Some(agent), Some(heartbeat)) if awaits_volume || heartbeat.troubles.iter().any(is_restoring) => {
            let unexpected = |trouble: &&Trouble| !reasons::has(&trouble.reason, Trait::WhileRestoring);
            agent.lasting.iter().filter(unexpected).cloned().collect()
        }
        // Report these for ready agents too: an agent stays ready while its application is overdue.
        (Some(agent), Some(_)) => agent.lasting.clone(),
        _ if engine.is_some_and(group_awaits_import) => vec![],
        _ if waited.is_some_and(|time| *time > FIRST_HEARTBEAT_TIMEOUT) => trouble(
            "NotHeard",
            format!(
                "No heartbeat has arrived from this agent in {} s. Check that the pod can reach {}, and read \
                 the sidecar's log: kubectl -n {namespace} logs {name} -c {}",
                FIRST_HEARTBEAT_TIMEOUT.as_secs(),
                backend_endpoint(engine),
                pod::CONTAINER
            ),
        ),
        _ => vec![],
    }
}

/// Whether the engine's group may not have started yet. It sends no heartbeats until then.
fn group_awaits_import(engine: &DecisionEngine) -> bool {
    engine.spec.consensus_group.is_some()
        && engine.status.as_ref().is_some_and(|status| is_true(&status.conditions, IMPORT_PENDING))
}

/// Describes what an agent must be able to reach for its heartbeats to arrive.
fn backend_endpoint(engine: Option<&DecisionEngine>) -> String {
    match engine.map(|engine| (&engine.spec.consensus_group, &engine.spec.pulsar)) {
        Some((Some(_), _)) => format!("the other agents on port {}", pod::port::PEERS),
        Some((None, Some(_))) => "the brokers at the engine's spec.pulsar.serviceUrl".into(),
        Some((None, None)) => "the brokers in the engine's spec.kafka.bootstrapServers".into(),
        None => "the engine's backend".into(),
    }
}

#[cfg(test)]
mod tests {
    use decree_crds::engine::status::PlaceStatus;
    use serde_json::json;

    use super::*;
    use crate::controller::conditions;
    use crate::remediation::detector::suspect;

    fn status(types: &[(&str, &str)]) -> DecisionEngineStatus {
        DecisionEngineStatus { conditions: conditions::example(types), ..DecisionEngineStatus::default() }
    }

    fn engine() -> DecisionEngine {
        serde_json::from_value(json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine",
            "metadata": {"name": "policy", "namespace": "shop", "uid": "u"},
            "spec": {"kafka": {"bootstrapServers": ["a:1"]}, "agents": []},
        }))
        .unwrap()
    }

    #[test]
    fn a_condition_that_becomes_true_raises_one_event() {
        let before = status(&[("Ready", "True")]);
        let after = status(&[("Ready", "False"), ("Stalled", "True"), ("TopicConflict", "True")]);
        let events = changes(&engine(), Some(&before), &after);
        assert_eq!(events.len(), 1, "{events:?}");
        assert!(events[0].warning && events[0].reason == "TopicConflictTrue");
        assert!(changes(&engine(), Some(&after), &after).is_empty());
        let recovered = changes(&engine(), Some(&after), &before);
        assert!(matches!(recovered.as_slice(), [event] if !event.warning && event.reason == "ReadyTrue"));
    }

    #[test]
    fn each_new_reason_of_a_shared_condition_raises_one_event() {
        let with = |message: &str| {
            let mut status = status(&[("DataAtRisk", "True")]);
            status.conditions[0].message = message.into();
            status
        };
        let history =
            [status(&[]), with("LogDamaged: a"), with("LogDamaged: b\nMembersRefused: c"), status(&[])];
        let events = history.windows(2).flat_map(|pair| changes(&engine(), Some(&pair[0]), &pair[1]));
        assert_eq!(events.map(|event| event.reason).collect::<Vec<_>>(), ["LogDamaged", "MembersRefused"]);
    }

    #[test]
    fn subscriptions_raise_one_event_for_each_new_reason() {
        let [active, stalled] = ["True", "False"].map(|value| status(&[("Subscriptions", value)]));
        let mut full = stalled.clone();
        full.conditions[0].reason = "BacklogFull".into();
        let history = [active.clone(), stalled.clone(), stalled, full, active];
        let events = history.windows(2).flat_map(|pair| changes(&engine(), Some(&pair[0]), &pair[1]));
        assert_eq!(events.map(|event| event.warning).collect::<Vec<_>>(), [true, true, false]);
    }

    #[test]
    fn a_skipped_command_raises_one_event() {
        let skipped = vec![PlaceStatus { log: "one".into(), position: 7 }];
        let after = DecisionEngineStatus { skipped, ..status(&[]) };
        let events = changes(&engine(), Some(&status(&[])), &after);
        assert!(matches!(events.as_slice(), [event] if event.message.contains("position 7 ")), "{events:?}");
        assert!(changes(&engine(), Some(&after), &after).is_empty());
    }

    #[test]
    fn a_pod_without_a_sidecar_or_a_heartbeat_gets_a_warning() {
        let pod = |init: serde_json::Value| {
            let pod = json!({
                "metadata": {"name": "opa-1", "uid": "p"},
                "spec": {"containers": [], "initContainers": init},
                "status": {"initContainerStatuses": [{
                    "name": "decree", "image": "", "imageID": "", "ready": true, "restartCount": 0, "started": true,
                    "state": {"running": {"startedAt": "1970-01-01T00:00:00Z"}},
                }]},
            });
            [Arc::new(serde_json::from_value::<Pod>(pod).unwrap())]
        };
        let reasons = |pods_: &[Arc<Pod>], waited: Option<u64>| {
            let waited = waited.map(|seconds| ("p".to_owned(), Duration::from_secs(seconds)));
            let events = pods(pods_, &View { unheard: waited.into_iter().collect(), ..View::default() });
            events.into_iter().map(|event| event.reason).collect::<Vec<_>>()
        };
        assert_eq!(reasons(&pod(json!([])), None), ["NotInjected"]);
        let injected = pod(json!([{"name": "decree"}]));
        assert!(reasons(&injected, None).is_empty(), "the operator is not reading heartbeats yet");
        assert!(reasons(&injected, Some(10)).is_empty(), "it has just started");
        assert_eq!(reasons(&injected, Some(60)), ["NotHeard"]);
    }

    /// The message of the only warning for a pod that has sent no heartbeat for a minute.
    fn warning(engine: &DecisionEngine, init_containers: &serde_json::Value) -> String {
        let pod = json!({
            "metadata": {"name": "opa-1", "namespace": "shop", "uid": "p"},
            "spec": {"containers": [], "initContainers": init_containers},
        });
        let all = [Arc::new(serde_json::from_value::<Pod>(pod).unwrap())];
        let waited = [("p".to_owned(), Duration::from_secs(60))].into_iter().collect();
        let events = pod_warnings(Some(engine), &all, &View { unheard: waited, ..View::default() });
        let [event] = events.as_slice() else { panic!("expected one warning, got {events:?}") };
        event.message.clone()
    }

    #[test]
    fn advice_for_missing_heartbeats_fits_the_backend() {
        let mut engine = engine();
        let sidecar = json!([{"name": "decree"}]);
        let kafka = warning(&engine, &sidecar);
        assert!(kafka.contains("spec.kafka.bootstrapServers") && !kafka.contains("7073"), "{kafka}");
        // A Raft engine can also have `spec.kafka`, for its proposals and decisions topics.
        engine.spec.consensus_group = serde_json::from_value(json!({"name": "policy"})).unwrap();
        let raft = warning(&engine, &sidecar);
        assert!(raft.contains("port 7073") && !raft.contains("spec.kafka"), "{raft}");
    }

    #[test]
    fn commands_name_the_pod_and_its_namespace() {
        let missing = warning(&engine(), &json!([{"name": "decree"}]));
        assert!(missing.ends_with("kubectl -n shop logs opa-1 -c decree"), "{missing}");
        let uninjected = warning(&engine(), &json!([]));
        assert!(uninjected.ends_with("kubectl -n shop delete pod opa-1"), "{uninjected}");
    }

    #[test]
    fn a_restoring_agent_warns_only_about_failures() {
        let warnings = |reasons: &[&str]| {
            let mut heartbeat = suspect::example("uid-a");
            let trouble = |reason: &&str| Trouble { reason: (*reason).into(), message: String::new() };
            heartbeat.troubles = reasons.iter().map(trouble).collect();
            let all = [Arc::new(crate::kubernetes::pods::example("a", false))];
            pods(&all, &suspect::example_view([heartbeat]))
                .into_iter()
                .map(|event| event.reason)
                .collect::<Vec<_>>()
        };
        assert_eq!(warnings(&["Restoring", "ApplicationUnreachable", "SnapshotFailed"]), ["SnapshotFailed"]);
        assert_eq!(warnings(&["ImportPending", "ApplicationUnreachable", "ImportFailed"]), ["ImportFailed"]);
        assert_eq!(warnings(&["AwaitingHandover", "Retired", "HandoverFailed"]), ["HandoverFailed"]);
        assert_eq!(warnings(&["ApplicationUnreachable"]), ["ApplicationUnreachable"]);
    }
}
