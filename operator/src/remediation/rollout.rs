//! Plans the evictions of inactive and halted agents, so that a rollout with handovers finishes by itself. No I/O.
//!
//! An inactive agent holds none of its class's state. It therefore neither counts toward `maxUnavailable` nor waits for
//! it: an undo must work while the active revision is unready. The same holds for an outdated agent at a poison command,
//! because its whole class is unready until a pod with the fix starts, and for one that is out of its Service because
//! its results differ.
//!
//! An `OrderedReady` StatefulSet updates nothing while one of its pods is unready. Neither does a `Parallel` one in
//! Kubernetes 1.35.0. Other versions do, so the operator first lets the controller of such a set have its turn.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use decree_wire::heartbeat::reason;
use decree_wire::resync::Resync;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::detector::suspect::{AgentView, Liveness, View};
use super::evict::{self, Cause, Decision, PendingEviction};
use super::history::EvictionHistory;
use crate::kubernetes::pods;
use crate::kubernetes::workloads::{StatefulPod, Workloads};
use crate::model::spec::Engine;

const FUTILE: &str = "its replacement would have the same revision. To finish the rollout, set the StatefulSet's \
                      spec.updateStrategy.rollingUpdate.partition to 0";

/// The observed state of an engine's rollouts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rollouts<'a> {
    pub(crate) pods: &'a [Arc<Pod>],
    pub(crate) view: &'a View,
    pub(crate) workloads: &'a Workloads,
    /// The request in the engine's annotation, even if it has taken effect.
    pub(crate) resync: Option<&'a Resync>,
}

/// The pod's agent, if it is known to be inactive now.
pub(crate) fn inactive_agent<'a>(view: &'a View, pod: &Pod) -> Option<&'a AgentView> {
    let agent = view.agents.get(pod.metadata.uid.as_ref()?)?;
    (agent.liveness == Liveness::Live && !agent.is_active() && !pods::is_terminating(pod)).then_some(agent)
}

/// Whether the agent has halted at a poison command, in a class that uses handovers.
pub(crate) fn is_poisoned(agent: &AgentView) -> bool {
    let has_halted = agent.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.poisoned.is_some());
    has_halted && agent.liveness == Liveness::Live && agent.rollout().is_some()
}

/// Whether the agent is unready because its results differ from the history or from another agent's.
pub(crate) fn has_other_results(agent: &AgentView) -> bool {
    agent.liveness == Liveness::Live
        && (agent.has_history_mismatch() || keeps_reporting(agent, reason::WITHDRAWN))
}

fn keeps_reporting(agent: &AgentView, reason: &str) -> bool {
    agent.lasting.iter().any(|trouble| trouble.reason == reason)
}

impl<'a> Rollouts<'a> {
    /// Like [`evict::decide`]. It also evicts the agents that block the update of a StatefulSet.
    pub(crate) fn decide(
        self,
        engine: &Engine,
        mut causes: BTreeMap<String, Cause>,
        history: &EvictionHistory,
        now: Instant,
    ) -> Decision {
        let has_cause = |pod: &Pod| pod.uid().is_some_and(|uid| causes.contains_key(&uid));
        let (exempt, others): (Vec<_>, Vec<_>) = self.pods.iter().cloned().partition(|pod| {
            inactive_agent(self.view, pod).is_some()
                || self.obstruction(engine, pod).is_some() && !has_cause(pod)
        });
        let mut decision = evict::decide(engine, &others, &causes, history, now);
        if exempt.is_empty() {
            return decision;
        }
        for pod in &exempt {
            let Some((stateful, uid)) = self.workloads.stateful_pod(pod).zip(pod.uid()) else { continue };
            if stateful.is_parallel() {
                if let Some(cause) = self.blocked_update(engine, pod, &stateful)
                    && self.is_next_in_stalled_set(&stateful)
                {
                    causes.entry(uid).or_insert(cause);
                }
                continue;
            }
            let requested = causes.remove(&uid);
            let is_futile = requested.is_none() && stateful.keeps_template();
            let Some(cause) = requested.or_else(|| self.blocked_update(engine, pod, &stateful)) else {
                continue;
            };
            let hindrance =
                if is_futile { Some(FUTILE.to_owned()) } else { self.awaited_predecessor(pod, &stateful) };
            if hindrance.is_some() {
                decision.outstanding.push(PendingEviction { pod: pod.name_any(), uid, cause, hindrance });
            } else {
                causes.insert(uid, cause);
            }
        }
        let unlimited = Engine { max_unavailable: usize::MAX, ..engine.clone() };
        let Decision { next, outstanding, again, .. } =
            evict::decide(&unlimited, &exempt, &causes, history, now);
        decision.outstanding.extend(outstanding);
        decision.next = decision.next.or(next);
        decision.again = decision.again.into_iter().chain(again).min();
        decision
    }

    /// Why an active pod will not become ready, if its StatefulSet has a newer template and the class can do without it.
    fn obstruction(self, engine: &Engine, pod: &Pod) -> Option<&'static str> {
        let uid = pod.metadata.uid.as_ref()?;
        let agent = self.view.agents.get(uid)?;
        if pods::is_terminating(pod) || !self.workloads.stateful_pod(pod)?.is_outdated() {
            return None;
        }
        if is_poisoned(agent) {
            return Some("it has halted at a poison command");
        }
        if !has_other_results(agent) || pods::is_ready(pod) {
            return None;
        }
        let resync = self.pending_resync(&agent.class);
        if agent.has_history_mismatch() {
            return resync
                .is_none_or(|resync| resync.uid != *uid)
                .then_some("its replay differs from the history");
        }
        // During a resync, a withdrawn pod becomes ready by itself. In a tie, a handover needs one, and may take this state.
        let hands_over = pods::class(pod, engine)?.hands_over;
        (resync.is_none() && (!hands_over || self.has_sound_agent(&agent.class)))
            .then_some("it is withdrawn because its results differ")
    }

    fn pending_resync(self, class: &str) -> Option<&'a Resync> {
        let request = self.resync?;
        let chosen = self.view.agents.get(&request.uid)?;
        let activation = chosen.rollout().map_or(0, |report| report.active.number);
        (chosen.class == class && activation == request.activation).then_some(request)
    }

    /// Whether an agent of the class serves, and is in no dispute.
    fn has_sound_agent(self, class: &str) -> bool {
        let live = self
            .view
            .agents
            .values()
            .filter(|agent| agent.class == class && agent.liveness == Liveness::Live);
        live.filter_map(|agent| agent.heartbeat.as_ref()).any(|heartbeat| {
            let mut reasons = heartbeat.troubles.iter().map(|trouble| trouble.reason.as_str());
            heartbeat.ready
                && heartbeat.is_active()
                && !reasons.any(|found| [reason::DISPUTED, reason::WITHDRAWN].contains(&found))
        })
    }

    fn blocked_update(self, engine: &Engine, pod: &Pod, stateful: &StatefulPod<'_>) -> Option<Cause> {
        let state = match inactive_agent(self.view, pod) {
            Some(agent) if agent.lasting.iter().any(|trouble| trouble.reason == reason::CODE_CHANGED) => {
                "it has other code than its class"
            }
            Some(agent) => {
                let report = agent.rollout()?;
                // A pod of the active revision is inactive only while it starts.
                let stays_inactive = *report.active.revision.as_ref()? != report.revision;
                stays_inactive.then_some("its revision is not active")?
            }
            None => self.obstruction(engine, pod)?,
        };
        (stateful.is_outdated() && !pods::is_ready(pod)).then(|| Cause {
            why: format!("{state}, and its StatefulSet updates no pod while it is unready"),
            bare: false,
            doubt: None,
            lag: None,
        })
    }

    /// Whether a `Parallel` set's controller has seen its pods as they are and deletes none, although this one is due.
    fn is_next_in_stalled_set(self, stateful: &StatefulPod<'_>) -> bool {
        let all: Option<Vec<&Pod>> = stateful.all_names().map(|name| self.staying_pod(&name)).collect();
        let Some(all) = all else { return false };
        all.iter().filter(|pod| pods::is_ready(pod)).count() == stateful.available_replicas()
            && stateful.higher_names().all(|name| self.staying_pod(&name).is_some_and(pods::is_ready))
            && !stateful.keeps_template()
    }

    /// Names a pod that would keep an `OrderedReady` set from creating this one again.
    fn awaited_predecessor(self, pod: &Pod, stateful: &StatefulPod<'_>) -> Option<String> {
        // After an undo, a retired pod is ready only until it learns that it is wanted again.
        let needs_reset = |other: &Pod| {
            !stateful.is_outdated()
                && inactive_agent(self.view, other).is_some()
                && pods::revision(other) == pods::revision(pod)
        };
        let is_settled =
            |name: &str| self.staying_pod(name).is_some_and(|pod| pods::is_ready(pod) && !needs_reset(pod));
        let awaited = stateful.lower_names().find(|name| !is_settled(name))?;
        Some(format!("waiting for pod {awaited}, because the StatefulSet creates its pods in order"))
    }

    /// The pod of this name, unless it is terminating.
    fn staying_pod(self, name: &str) -> Option<&'a Pod> {
        let pod = self.pods.iter().find(|pod| pod.metadata.name.as_deref() == Some(name))?;
        (!pods::is_terminating(pod)).then_some(pod.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::{State, Trouble};
    use decree_wire::position::Position;
    use serde_json::json;

    use super::*;
    use crate::kubernetes::workloads::fixtures::{
        parallel, partitioned, stateful_pod, stateful_set, with_available,
    };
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
        let rollouts = Rollouts { pods: &pods, view: &view, workloads, resync: None };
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

    /// The next eviction from a `Parallel` set whose controller has seen these pods.
    fn next_in_parallel(update: &str, active: &str, all: [(&str, bool); 3]) -> String {
        let ready = all.iter().filter(|(_, is_ready)| *is_ready).count();
        let decision = decide(&with_available(stateful_set(update, parallel()), ready), active, all, &[]);
        assert!(decision.outstanding.iter().all(|pending| pending.hindrance.is_none()), "{decision:?}");
        decision.next.map(|next| next.pod).unwrap_or_default()
    }

    #[test]
    fn a_stalled_parallel_set_is_updated_from_the_highest_unready_pod() {
        let failed = [("v1", true), ("v1", true), ("v2", false)];
        assert_eq!(
            ["v1", "v2", "v3"].map(|update| next_in_parallel(update, "v1", failed)),
            ["opa-2", "", "opa-2"]
        );
        assert_eq!(next_in_parallel("v2", "v2", RETIRED), "opa-1");
        assert_eq!(next_in_parallel("v2", "v2", [("v1", false), ("v2", false), ("v2", true)]), "");
        assert_eq!(next_in_parallel("v2", "v2", [("v1", false), ("v2", true), ("v2", true)]), "opa-0");
        assert_eq!(next_in_parallel("v3", "v3", [("v2", false), ("v1", true), ("v3", true)]), "opa-0");
    }

    #[test]
    fn the_controller_of_a_parallel_set_has_its_turn_first() {
        let unseen = with_available(stateful_set("v2", parallel()), 0);
        assert_eq!(decide(&unseen, "v2", RETIRED, &[]), Decision::default());
    }

    /// The next eviction from a set of unready pods with these revisions. Those of `v1` are at a poison command.
    fn next_at_poison(workloads: &Workloads, revisions: &[&str]) -> String {
        let numbered = || revisions.iter().enumerate();
        let pods: Vec<_> =
            numbered().map(|(ordinal, revision)| Arc::new(stateful_pod(ordinal, revision, false))).collect();
        let view = example_view(numbered().map(|(ordinal, revision)| {
            let role = if *revision == "v1" { "Active" } else { "Standby" };
            let report = json!({"revision": revision, "role": role, "active": {"revision": "v1"}});
            let mut heartbeat = example_with_rollout(&format!("uid-opa-{ordinal}"), report);
            heartbeat.poisoned = (*revision == "v1").then_some(Position(7));
            heartbeat
        }));
        let rollouts = Rollouts { pods: &pods, view: &view, workloads, resync: None };
        let decision =
            rollouts.decide(&example(), BTreeMap::new(), &EvictionHistory::default(), Instant::now());
        decision.next.map(|next| next.pod).unwrap_or_default()
    }

    #[test]
    fn one_halted_pod_makes_room_for_the_fix_of_a_poison_command() {
        let halted = ["v1", "v1", "v1"];
        assert_eq!(next_at_poison(&stateful_set("v1", parallel()), &halted), "", "there is no fix");

        let in_parallel = stateful_set("v2", parallel());
        assert_eq!(next_at_poison(&in_parallel, &halted), "opa-2");
        assert_eq!(next_at_poison(&in_parallel, &["v1", "v1"]), "");
        assert_eq!(next_at_poison(&in_parallel, &["v1", "v1", "v2"]), "");

        let in_order = stateful_set("v2", partitioned(0));
        assert_eq!(next_at_poison(&in_order, &halted), "opa-0");
        assert_eq!(next_at_poison(&in_order, &["v2", "v1", "v1"]), "");
    }

    /// The next eviction from a class with handovers whose pods of `v1` report these reasons. The last may be missing.
    fn next_with(workloads: &Workloads, reasons: &[&str], chosen: Option<(usize, u32)>) -> String {
        let is_ready = |found: &str| ![reason::WITHDRAWN, reason::HISTORY_MISMATCH].contains(&found);
        let numbered = || reasons.iter().enumerate();
        let pods: Vec<_> = numbered()
            .map(|(ordinal, found)| Arc::new(stateful_pod(ordinal, "v1", is_ready(found))))
            .collect();
        let view = example_view(numbered().map(|(ordinal, found)| {
            let report =
                json!({"revision": "v1", "role": "Active", "active": {"revision": "v1", "number": 1}});
            let mut heartbeat = example_with_rollout(&format!("uid-opa-{ordinal}"), report);
            heartbeat.troubles = vec![Trouble { reason: (*found).into(), message: String::new() }];
            if *found == reason::HISTORY_MISMATCH {
                heartbeat.state = State::Halted;
                heartbeat.ready = false;
            }
            heartbeat
        }));
        let resync = chosen.map(|(ordinal, activation)| Resync {
            uid: format!("uid-opa-{ordinal}"),
            activation,
            ..Resync::default()
        });
        let mut engine = example();
        engine.classes[0].hands_over = true;
        let rollouts = Rollouts { pods: &pods, view: &view, workloads, resync: resync.as_ref() };
        let decision = rollouts.decide(&engine, BTreeMap::new(), &EvictionHistory::default(), Instant::now());
        decision.next.map(|next| next.pod).unwrap_or_default()
    }

    #[test]
    fn a_withdrawn_pod_makes_room_for_a_release_unless_a_resync_may_need_its_state() {
        let released = stateful_set("v2", partitioned(0));
        let outvoted = ["", reason::WITHDRAWN, ""];
        assert_eq!(next_with(&released, &outvoted, None), "opa-1");
        assert_eq!(next_with(&released, &outvoted[..2], None), "opa-1", "the last pod was just deleted");
        assert_eq!(next_with(&with_available(stateful_set("v2", parallel()), 2), &outvoted, None), "opa-1");
        assert_eq!(
            next_with(&stateful_set("v1", partitioned(0)), &outvoted, None),
            "",
            "there is no release"
        );
        assert_eq!(next_with(&released, &outvoted, Some((1, 1))), "");
        assert_eq!(next_with(&released, &outvoted, Some((1, 0))), "opa-1", "that resync is over");
        assert_eq!(next_with(&released, &[reason::DISPUTED, reason::WITHDRAWN], None), "", "a tie");
    }

    #[test]
    fn a_pod_whose_replay_differs_is_evicted_only_for_another_template() {
        let halted = ["", "", reason::HISTORY_MISMATCH];
        assert_eq!(next_with(&stateful_set("v1", partitioned(0)), &halted, None), "");
        let undone = stateful_set("v0", partitioned(0));
        assert_eq!(next_with(&undone, &halted, None), "opa-2");
        assert_eq!(next_with(&undone, &halted, Some((0, 1))), "opa-2");
        assert_eq!(next_with(&undone, &halted, Some((2, 1))), "", "a resync keeps its state");
    }

    #[test]
    fn no_pod_is_evicted_in_vain() {
        let mut canary = parallel();
        canary["updateStrategy"]["rollingUpdate"]["partition"] = json!(2);
        for spec in [canary, json!({"updateStrategy": {"type": "OnDelete"}})] {
            let workloads = with_available(stateful_set("v2", spec), 1);
            assert_eq!(decide(&workloads, "v2", RETIRED, &[]), Decision::default());
        }
        for spec in [partitioned(1), json!({"updateStrategy": {"type": "RollingUpdate"}})] {
            let Decision { next, outstanding, .. } = decide(&stateful_set("v2", spec), "v2", RETIRED, &[]);
            assert_eq!((next, outstanding[0].hindrance.as_deref()), (None, Some(FUTILE)));
        }
    }
}
