//! Builds the pod status patches that set a member's readiness gate.

use decree_crds::labels;
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::jiff::Timestamp;
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};

use crate::backend::raft::step::GateReason;

/// The patch that opens the gate.
pub(super) fn open(pod: &Pod, now: Timestamp) -> Value {
    let message = "The member has caught up with the log, and no promotion is pending.";
    condition(pod, "True", "CaughtUp", message, now)
}

/// The patch that records why the gate is closed, or `None` if the pod already has that reason.
///
/// The patch is conditional on the pod's resource version. A concurrent write may have opened the gate, and
/// an open gate must stay open.
pub(super) fn closed(pod: &Pod, gate_reason: GateReason, now: Timestamp) -> Option<Value> {
    let (reason, message) = gate_reason;
    let is_same = |condition: &PodCondition| {
        condition.reason.as_deref() == Some(reason) && condition.message.as_deref() == Some(message)
    };
    let mut patch = condition(pod, "False", reason, message, now);
    patch["metadata"]["resourceVersion"] = json!(pod.resource_version());
    (!current(pod).is_some_and(is_same)).then_some(patch)
}

fn current(pod: &Pod) -> Option<&PodCondition> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == labels::MEMBER_GATE)
}

fn condition(pod: &Pod, status: &str, reason: &str, message: &str, now: Timestamp) -> Value {
    let same = current(pod).filter(|before| before.status == status);
    let since = same.and_then(|before| before.last_transition_time.as_ref()).map_or(now, |since| since.0);
    json!({
        "apiVersion": Pod::api_version(&()), "kind": Pod::kind(&()),
        "metadata": {"name": pod.name_any(), "uid": pod.uid()},
        "status": {"conditions": [{
            "type": labels::MEMBER_GATE, "status": status, "reason": reason, "message": message,
            "lastTransitionTime": since.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        }]},
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::pods::example;

    const REASON: GateReason = ("CatchingUp", "it catches up");

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// The pod with the patch applied.
    fn patched(pod: &Pod, patch: &Value) -> Pod {
        let mut pod = pod.clone();
        let conditions = patch["status"]["conditions"].clone();
        pod.status.as_mut().unwrap().conditions = serde_json::from_value(conditions).unwrap();
        pod
    }

    #[test]
    fn a_closed_gates_reason_is_written_conditionally_and_only_when_it_changes() {
        let mut pod = example("a", false);
        pod.metadata.resource_version = Some("7".into());
        let first = closed(&pod, REASON, at(1)).unwrap();
        assert_eq!(first["metadata"]["resourceVersion"], "7");
        let pod = patched(&pod, &first);
        assert_eq!(closed(&pod, REASON, at(2)), None);
        let other = closed(&pod, ("Promoting", "it waits"), at(2)).unwrap();
        let time = |patch: &Value| patch["status"]["conditions"][0]["lastTransitionTime"].clone();
        assert_eq!(time(&other), time(&first), "the gate is still closed");
        let open = open(&pod, at(2));
        assert_ne!(time(&open), time(&first));
        assert!(open["metadata"].get("resourceVersion").is_none(), "opening is unconditional");
    }
}
