//! Chooses the retired pod that keeps its class's Service available during an undo. No I/O.
//!
//! After an undo, the retired pods have the wanted revision again, but must be reset to get the current state. A reset
//! restarts the application or replaces the pod, so Kubernetes takes it out of the Service. The workload may have deleted
//! the only active pod by then. One retired pod therefore waits, and holds the requests until another one is active.

use decree_wire::rollout::{Role, Rollout};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use crate::kubernetes::pods;
use crate::kubernetes::workloads::Workloads;
use crate::remediation::detector::suspect::View;

/// `agents` are the pods of the class.
pub(super) fn choose(
    rollout: &Rollout,
    agents: &[&Pod],
    view: &View,
    workloads: &Workloads,
    now_ms: u64,
) -> Option<String> {
    // The generation is the time of the undo. If no other pod has taken over since, this one may be the only one that can.
    if now_ms.saturating_sub(rollout.generation) >= rollout.timeout_ms {
        return None;
    }
    let wanted: Vec<&Pod> =
        agents.iter().copied().filter(|pod| pods::revision(pod) == rollout.wanted).collect();
    let serves_as = |pod: &Pod, role: Role| {
        let report = pod.uid().and_then(|uid| view.agents.get(&uid)?.rollout());
        pods::is_ready(pod) && !pods::is_terminating(pod) && report.is_some_and(|report| report.role == role)
    };
    if wanted.iter().any(|pod| serves_as(pod, Role::Active)) {
        return None;
    }
    // The last one, because an `OrderedReady` StatefulSet must replace the first one first.
    let last = wanted.iter().filter(|pod| serves_as(pod, Role::Retired)).max_by_key(|pod| pod.name_any())?;
    // A StatefulSet is about to replace its other pods with the wanted revision.
    let has_peer = wanted.len() > 1 || workloads.stateful_pod(last).is_some_and(|pod| pod.replicas() > 1);
    has_peer.then(|| last.name_any())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kubernetes::workloads::fixtures::{parallel, stateful_pod, stateful_set};
    use crate::remediation::detector::suspect::{example_view, example_with_rollout};

    /// Each pod's revision, role and readiness.
    type Agents<'a> = &'a [(&'a str, &'a str, bool)];

    const UNDONE: Agents<'_> = &[("v1", "Retired", true), ("v1", "Retired", true), ("v2", "Active", true)];

    fn chosen(wanted: &str, agents: Agents<'_>, workloads: &Workloads, elapsed_ms: u64) -> Option<String> {
        let numbered = || agents.iter().enumerate();
        let all: Vec<Pod> = numbered()
            .map(|(ordinal, (revision, _, ready))| stateful_pod(ordinal, revision, *ready))
            .collect();
        let view = example_view(numbered().map(|(ordinal, (_, role, _))| {
            example_with_rollout(&format!("uid-opa-{ordinal}"), json!({"role": role}))
        }));
        let rollout = Rollout { wanted: Some(wanted.into()), ..Rollout::default() };
        choose(&rollout, &Vec::from_iter(&all), &view, workloads, elapsed_ms)
    }

    fn after_undo(agents: Agents<'_>) -> Option<String> {
        chosen("v1", agents, &Workloads::default(), 0)
    }

    #[test]
    fn one_retired_pod_forwards_until_another_is_active_and_ready() {
        assert_eq!(after_undo(UNDONE).unwrap(), "opa-1");
        for role in ["Standby", "Incoming", "Active"] {
            assert_eq!(after_undo(&[("v1", role, false), ("v1", "Retired", true)]).unwrap(), "opa-1");
        }
        assert_eq!(after_undo(&[("v1", "Active", true), ("v1", "Retired", true)]), None);
    }

    #[test]
    fn no_pod_is_chosen_without_an_undo_or_if_none_forwards() {
        assert_eq!(chosen("v2", UNDONE, &Workloads::default(), 0), None);
        assert_eq!(after_undo(&[("v1", "Retired", false), ("v1", "Retired", false)]), None);
    }

    #[test]
    fn the_only_retired_pod_forwards_only_if_its_stateful_set_will_add_another() {
        let agents = [("v1", "Retired", true), ("v2", "Active", false), ("v2", "Active", true)];
        assert_eq!(after_undo(&agents), None);
        assert_eq!(chosen("v1", &agents, &stateful_set("v1", parallel()), 0).unwrap(), "opa-0");
    }

    #[test]
    fn the_pod_is_reset_too_if_no_other_takes_over_in_time() {
        assert_eq!(chosen("v1", UNDONE, &Workloads::default(), Rollout::default().timeout_ms), None);
    }
}
