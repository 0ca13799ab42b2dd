//! Plans the evictions of inactive agents, so that a rollout with handovers finishes by itself. No I/O.
//!
//! An inactive agent holds none of its class's state. It therefore neither counts toward `maxUnavailable` nor waits for
//! it: an undo must work while the active revision is unready.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::detector::suspect::{AgentView, Liveness, View};
use super::evict::{self, Cause, Decision, PendingEviction};
use super::history::EvictionHistory;
use crate::kubernetes::pods;
use crate::kubernetes::workloads::{OrderedPod, Workloads};
use crate::model::spec::Engine;

const FUTILE: &str = "its replacement would have the same revision. To finish the rollout, set the StatefulSet's \
                      spec.updateStrategy.rollingUpdate.partition to 0";

/// The observed state of an engine's rollouts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rollouts<'a> {
    pub(crate) pods: &'a [Arc<Pod>],
    pub(crate) view: &'a View,
    pub(crate) workloads: &'a Workloads,
}

/// The pod's agent, if it is known to be inactive now.
pub(crate) fn inactive_agent<'a>(view: &'a View, pod: &Pod) -> Option<&'a AgentView> {
    let agent = view.agents.get(pod.metadata.uid.as_ref()?)?;
    (agent.liveness == Liveness::Live && !agent.is_active() && !pods::is_terminating(pod)).then_some(agent)
}

impl Rollouts<'_> {
    /// Like [`evict::decide`]. It also evicts the inactive agents that block the update of a StatefulSet.
    pub(crate) fn decide(
        self,
        engine: &Engine,
        mut causes: BTreeMap<String, Cause>,
        history: &EvictionHistory,
        now: Instant,
    ) -> Decision {
        let (inactive, others): (Vec<_>, Vec<_>) =
            self.pods.iter().cloned().partition(|pod| inactive_agent(self.view, pod).is_some());
        let mut decision = evict::decide(engine, &others, &causes, history, now);
        if inactive.is_empty() {
            return decision;
        }
        for pod in &inactive {
            let Some((ordered, uid)) = self.workloads.ordered_pod(pod).zip(pod.uid()) else { continue };
            let requested = causes.remove(&uid);
            let is_futile = requested.is_none() && ordered.keeps_template;
            let Some(cause) = requested.or_else(|| self.blocked_update(pod, &ordered)) else { continue };
            let hindrance =
                if is_futile { Some(FUTILE.to_owned()) } else { self.awaited_predecessor(pod, &ordered) };
            if hindrance.is_some() {
                decision.outstanding.push(PendingEviction { pod: pod.name_any(), uid, cause, hindrance });
            } else {
                causes.insert(uid, cause);
            }
        }
        let unlimited = Engine { max_unavailable: usize::MAX, ..engine.clone() };
        let Decision { next, outstanding, again, .. } =
            evict::decide(&unlimited, &inactive, &causes, history, now);
        decision.outstanding.extend(outstanding);
        decision.next = decision.next.or(next);
        decision.again = decision.again.into_iter().chain(again).min();
        decision
    }

    fn blocked_update(self, pod: &Pod, ordered: &OrderedPod) -> Option<Cause> {
        let report = inactive_agent(self.view, pod)?.rollout()?;
        // A pod of the active revision is inactive only while it starts.
        let stays_inactive = *report.active.revision.as_ref()? != report.revision;
        let why = "its revision is not active, and its StatefulSet updates no pod while it is unready";
        (stays_inactive && ordered.is_outdated && !pods::is_ready(pod)).then(|| Cause {
            why: why.into(),
            bare: false,
            doubt: None,
            lag: None,
        })
    }

    /// Names a pod that would keep the StatefulSet from creating this one again.
    fn awaited_predecessor(self, pod: &Pod, ordered: &OrderedPod) -> Option<String> {
        // After an undo, a retired pod is ready only until it learns that it is wanted again.
        let needs_reset = |other: &Pod| {
            !ordered.is_outdated
                && inactive_agent(self.view, other).is_some()
                && pods::revision(other) == pods::revision(pod)
        };
        let is_settled = |name: &str| {
            let pod = self.pods.iter().find(|pod| pod.metadata.name.as_deref() == Some(name));
            pod.is_some_and(|pod| pods::is_ready(pod) && !pods::is_terminating(pod) && !needs_reset(pod))
        };
        let awaited = ordered.predecessors.iter().find(|name| !is_settled(name))?;
        Some(format!("waiting for pod {awaited}, because the StatefulSet creates its pods in order"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kubernetes::workloads::fixtures::{partitioned, stateful_pod, stateful_set};
    use crate::model::spec::example;
    use crate::remediation::detector::suspect::{example_view, example_with_rollout};

    /// The pods have these revisions and this readiness. Those with the ordinals in `requests` ask for their eviction.
    fn decide(workloads: &Workloads, active: &str, all: [(&str, bool); 3], requests: &[usize]) -> Decision {
        let uid = |ordinal: usize| format!("uid-opa-{ordinal}");
        let pods = [0, 1, 2].map(|at: usize| Arc::new(stateful_pod(at, all[at].0, all[at].1)));
        let view = example_view(all.into_iter().enumerate().map(|(at, (revision, _))| {
            let role = if revision == active { "Active" } else { "Retired" };
            example_with_rollout(
                &uid(at),
                json!({"revision": revision, "role": role, "active": {"revision": active}}),
            )
        }));
        let cause = Cause { why: String::new(), bare: false, doubt: None, lag: None };
        let causes = requests.iter().map(|at| (uid(*at), cause.clone())).collect();
        let rollouts = Rollouts { pods: &pods, view: &view, workloads };
        rollouts.decide(&example(), causes, &EvictionHistory::default(), Instant::now())
    }

    fn next(update: &str, active: &str, all: [(&str, bool); 3], requests: &[usize]) -> String {
        let decision = decide(&stateful_set(update, partitioned(0)), active, all, requests);
        decision.next.map(|next| next.pod).unwrap_or_default()
    }

    const RETIRED: [(&str, bool); 3] = [("v1", false), ("v1", false), ("v2", true)];

    #[test]
    fn unready_retired_pods_are_evicted_from_the_lowest_ordinal() {
        assert_eq!(next("v2", "v2", RETIRED, &[]), "opa-0");
        assert_eq!(next("v2", "v2", [("v2", false), ("v1", false), ("v2", true)], &[]), "");
        assert_eq!(next("v2", "v2", [("v2", true), ("v1", false), ("v2", true)], &[]), "opa-1");
        assert_eq!(next("v2", "v2", [("v1", true), ("v1", true), ("v2", true)], &[]), "", "they forward");
    }

    #[test]
    fn a_pod_that_never_took_over_is_evicted_once_its_template_is_replaced() {
        let stuck = [("v1", true), ("v1", true), ("v2", false)];
        assert_eq!(["v1", "v2", "v3"].map(|update| next(update, "v1", stuck, &[])), ["opa-2", "", "opa-2"]);
    }

    #[test]
    fn after_an_undo_pods_are_reset_in_order_even_if_the_active_one_is_unready() {
        assert_eq!(next("v1", "v2", [("v1", true), ("v1", false), ("v2", true)], &[1]), "");
        assert_eq!(next("v1", "v2", [("v1", false), ("v1", false), ("v2", false)], &[0, 1]), "opa-0");
    }

    #[test]
    fn a_standby_pod_does_not_block_the_eviction_of_an_active_one() {
        assert_eq!(next("v2", "v1", [("v1", false), ("v1", true), ("v2", false)], &[0]), "opa-0");
    }

    #[test]
    fn no_pod_is_evicted_in_vain() {
        for spec in
            [json!({"podManagementPolicy": "Parallel"}), json!({"updateStrategy": {"type": "OnDelete"}})]
        {
            assert_eq!(decide(&stateful_set("v2", spec), "v2", RETIRED, &[]), Decision::default());
        }
        for spec in [partitioned(1), json!({"updateStrategy": {"type": "RollingUpdate"}})] {
            let Decision { next, outstanding, .. } = decide(&stateful_set("v2", spec), "v2", RETIRED, &[]);
            assert_eq!((next, outstanding[0].hindrance.as_deref()), (None, Some(FUTILE)));
        }
    }
}
