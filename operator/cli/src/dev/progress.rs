//! How far each agent got in this and earlier runs, and whether that permits a `--skip`. No I/O.
//!
//! The operator asks the running agents. A local run starts with empty journals, so it relies on this record instead.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use decree_operator::model::skip::{Refusal, affected, is_stranded};
use decree_wire::position::Position;
use decree_wire::snapshot::SnapshotReport;
use serde::{Deserialize, Serialize};

use crate::client::sidecar::status::Status;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Progress {
    agents: BTreeMap<String, AgentProgress>,
    /// For each command that blocks an agent, the classes that pass it without a delivery.
    pub(super) unaffected: BTreeMap<u64, Vec<String>>,
    /// Those of these commands whose events are in the log.
    #[serde(default)]
    with_events: BTreeSet<u64>,
    /// A class with `startAt: Now` allows a purge before it reports a snapshot.
    #[serde(default)]
    is_purged: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AgentProgress {
    class: String,
    /// The highest position in the latest run, and in any before it.
    reached: Option<u64>,
    reached_earlier: Option<u64>,
    /// The commands that finished beyond each of those positions.
    #[serde(default)]
    beyond: BTreeSet<u64>,
    #[serde(default)]
    beyond_earlier: BTreeSet<u64>,
    /// The command that blocked the agent, until the agent passes it.
    blocked_at: Option<u64>,
    snapshot: Option<SnapshotReport>,
    /// The snapshot from which the active revision of its class started.
    origin: Option<Position>,
}

impl AgentProgress {
    fn has_finished(&self, position: u64) -> bool {
        self.reached >= Some(position) || self.beyond.contains(&position)
    }

    fn finished_in_earlier_run(&self, position: u64) -> bool {
        self.reached_earlier >= Some(position) || self.beyond_earlier.contains(&position)
    }
}

impl Progress {
    pub(super) fn start_run(&mut self) {
        for agent in self.agents.values_mut() {
            agent.reached_earlier = agent.reached_earlier.max(agent.reached.take());
            agent.beyond_earlier.append(&mut agent.beyond);
            agent.beyond_earlier.retain(|at| Some(*at) > agent.reached_earlier);
        }
    }

    pub(super) fn update(&mut self, name: &str, class: &str, status: &Status) {
        let agent = self.agents.entry(name.to_owned()).or_default();
        class.clone_into(&mut agent.class);
        agent.reached = agent.reached.max(status.position());
        agent.beyond.extend(status.finished_early());
        agent.beyond.retain(|at| Some(*at) > agent.reached);
        agent.blocked_at = status.blocked_at().or(agent.blocked_at).filter(|at| !status.has_finished(*at));
        agent.snapshot = status.newest_snapshot().or(agent.snapshot);
        agent.origin = agent.origin.max(status.rollout.as_ref().and_then(|report| report.active.origin));
        if let Some(Position(command)) = status.skip.command {
            self.with_events.extend(status.skip.has_event.then_some(command));
            if status.skip.is_event {
                let others = self.agents.values().map(|agent| &agent.class).filter(|other| *other != class);
                self.unaffected.insert(command, others.cloned().collect());
            }
        }
        self.is_purged |= status.group.as_ref().is_some_and(|group| group.first > 0);
        let blocking = self.blocking();
        self.with_events.retain(|position| blocking.contains(position));
        self.unaffected.retain(|position, _| blocking.contains(position));
    }

    /// The highest position that any agent has finished.
    pub(super) fn furthest(&self) -> Option<u64> {
        let positions = self.agents.values().flat_map(|agent| {
            [
                agent.reached,
                agent.reached_earlier,
                agent.beyond.last().copied(),
                agent.beyond_earlier.last().copied(),
            ]
        });
        positions.max().flatten()
    }

    /// The positions of the commands that block an agent.
    pub(super) fn blocking(&self) -> BTreeSet<u64> {
        self.agents.values().filter_map(|agent| agent.blocked_at).collect()
    }

    /// The classes that do not receive the blocking command at `position`.
    pub(super) fn unaffected_by(&self, position: u64) -> &[String] {
        self.unaffected.get(&position).map_or(&[], Vec::as_slice)
    }

    /// Fails where the operator would refuse to skip the command at `position`, after `skipped` others. Returns a
    /// warning if an earlier run applied it.
    pub(super) fn permit_skip(
        &self,
        position: u64,
        skipped: usize,
        is_imported: bool,
    ) -> Result<Option<String>> {
        let at = Some(position);
        let unaffected = self.unaffected_by(position);
        let mut receivers = self.agents.iter().filter(|(_, agent)| !unaffected.contains(&agent.class));
        // A run may end before its replay does. A class that now fails at the command is like one with replaced pods.
        let applied = receivers.clone().filter(|(_, agent)| {
            let fails_now = self.of_class(&agent.class).any(|peer| peer.blocked_at == at);
            agent.has_finished(position) || agent.finished_in_earlier_run(position) && !fails_now
        });
        let applied: Vec<_> = applied.map(|(name, _)| name.clone()).collect();
        let stranded = affected(self.stranded(Position(position), is_imported), unaffected);
        let unblocked = (!self.blocking().contains(&position)).then_some(Refusal::NotBlocked);
        let past = self.agents.values().filter(|agent| agent.origin >= Some(Position(position)));
        let past = Vec::from_iter(past.map(|agent| agent.class.as_str()).collect::<BTreeSet<_>>());
        let past = affected(past, unaffected);
        let handed_over = (!past.is_empty()).then_some(Refusal::HandedOver(&past));
        let has_event = self.with_events.contains(&position).then_some(Refusal::HasEvent);
        if let Some(refusal) =
            has_event.or(handed_over).or(Refusal::find(skipped, &stranded, &applied)).or(unblocked)
        {
            let remedy = match refusal {
                Refusal::NotBlocked => "Run decree dev without --skip until it names a position to skip.",
                _ => {
                    "Fix the application and run decree dev without --skip, or pass --reset to delete the log."
                }
            };
            bail!("SkipRefused: {} {remedy}", refusal.explain(Position(position)));
        }
        Ok(receivers.any(|(_, agent)| agent.finished_in_earlier_run(position)).then(|| {
            format!("skipping the command at position {position}, which an earlier run applied; its effect is lost")
        }))
    }

    fn of_class(&self, class: &str) -> impl Iterator<Item = &AgentProgress> {
        self.agents.values().filter(move |agent| agent.class == class)
    }

    /// The classes that could not be rebuilt without the command at `position`.
    fn stranded(&self, position: Position, is_imported: bool) -> Vec<&str> {
        let classes: BTreeSet<_> = self.agents.values().map(|agent| agent.class.as_str()).collect();
        let newest = |class: &str| self.snapshots(class).map(|report| report.position).max();
        // A group purges its log once every class has a snapshot, and an export may start at one.
        let may_lack_start =
            is_imported || self.is_purged || classes.iter().all(|class| newest(class).is_some());
        let stranded =
            |class: &&str| may_lack_start && is_stranded(position, newest(class), self.snapshots(class));
        classes.into_iter().filter(stranded).collect()
    }

    fn snapshots(&self, class: &str) -> impl Iterator<Item = SnapshotReport> {
        self.of_class(class).filter_map(|agent| agent.snapshot)
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::document::skips::MAX_SKIPPED;
    use serde_json::{Value, json};

    use super::*;

    fn at(position: u64) -> Value {
        json!({"replica": {"position": position}})
    }

    fn blocked() -> Value {
        json!({"replica": {"position": 6, "refused": {"position": 7, "counted": true}}})
    }

    /// The record after runs in which the only agents of the classes `a` and `b` had these statuses.
    fn after(runs: &[[Value; 2]]) -> Progress {
        let mut progress = Progress::default();
        for statuses in runs {
            progress.start_run();
            for (class, status) in ["a", "b"].into_iter().zip(statuses) {
                progress.update(&format!("{class}-0"), class, &Status::deserialize(status).unwrap());
            }
        }
        progress
    }

    fn refusal(progress: &Progress) -> String {
        progress.permit_skip(7, 0, false).unwrap_err().to_string()
    }

    #[test]
    fn only_a_command_that_blocks_an_agent_is_skipped_up_to_the_limit() {
        assert!(refusal(&after(&[])).contains("no agent is blocked"));
        assert!(refusal(&after(&[[at(3), at(3)]])).contains("no agent is blocked"));
        let progress = after(&[[at(6), blocked()], [at(1), at(1)]]);
        assert_eq!(progress.permit_skip(7, MAX_SKIPPED - 1, false).unwrap(), None);
        assert!(progress.permit_skip(7, MAX_SKIPPED, false).unwrap_err().to_string().contains("limit"));
    }

    #[test]
    fn a_command_that_another_class_applied_stays_even_if_the_last_run_ended_before_it() {
        let runs = [[at(7), blocked()], [at(2), blocked()]];
        for mut progress in [after(&runs[..1]), after(&runs)] {
            assert!(refusal(&progress).contains("a-0 already applied it"));
            progress.unaffected.insert(7, vec!["a".into()]);
            assert_eq!(progress.permit_skip(7, 0, false).unwrap(), None);
        }
    }

    #[test]
    fn a_command_that_finished_out_of_order_stays_but_one_that_was_only_overtaken_does_not() {
        let early = |position: u64| json!({"replica": {"position": 4, "finishedEarly": [position]}});
        let runs = [[early(7), blocked()], [at(2), blocked()]];
        for progress in [after(&runs[..1]), after(&runs)] {
            assert!(refusal(&progress).contains("a-0 already applied it"));
        }
        assert_eq!(after(&[[early(8), blocked()]]).permit_skip(7, 0, false).unwrap(), None);
    }

    #[test]
    fn a_command_before_a_handover_stays_unless_that_class_does_not_receive_it() {
        let handed_over = json!({"replica": {"position": 9}, "rollout": {"active": {"origin": 7}}});
        let mut progress = after(&[[handed_over, blocked()]]);
        assert!(refusal(&progress).contains("the active revision of class a started from"));
        progress.unaffected.insert(7, vec!["a".into()]);
        assert_eq!(progress.permit_skip(7, 0, false).unwrap(), None);
    }

    #[test]
    fn a_command_at_which_every_class_now_fails_is_skipped_with_a_warning_unless_snapshots_need_it() {
        let with_snapshots_from = |oldest: u64| {
            let newest = json!({"position": 9, "bytes": 1, "time": 0, "trimBefore": oldest});
            let status = json!({"replica": {"position": 9}, "snapshots": {"newest": newest}});
            after(&[[status.clone(), status], [blocked(), blocked()]])
        };
        assert!(
            with_snapshots_from(6)
                .permit_skip(7, 0, false)
                .unwrap()
                .unwrap()
                .contains("an earlier run applied")
        );
        assert!(refusal(&with_snapshots_from(7)).contains("the snapshots of class a and class b include it"));
    }

    #[test]
    fn a_poison_event_is_skipped_but_the_cause_of_an_event_is_not() {
        let blocked_with = |fact: &str| {
            let mut status = blocked();
            status["skip"] = json!({"command": 7, fact: true});
            status
        };
        assert_eq!(after(&[[at(9), blocked_with("isEvent")]]).permit_skip(7, 0, false).unwrap(), None);
        let runs = [[at(9), at(9)], [blocked(), blocked_with("hasEvent")], [at(1), at(1)]];
        assert!(refusal(&after(&runs)).contains("a subscription already has its event"));
    }

    #[test]
    fn a_purged_log_needs_an_earlier_snapshot_even_if_a_class_reports_none() {
        let newest = json!({"position": 9, "bytes": 1, "time": 0, "trimBefore": 8});
        let purged = json!({"group": {"first": 3}, "snapshots": {"newest": newest}});
        let mut progress = after(&[[purged, blocked()]]);
        assert!(refusal(&progress).contains("the snapshots of class a include it"));
        progress.unaffected.insert(7, vec!["a".into()]);
        assert_eq!(progress.permit_skip(7, 0, false).unwrap(), None);
    }
}
