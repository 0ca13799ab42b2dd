//! The administrator after the faults, who does only what Decree's messages advise.
//!
//! Poison commands keep failing until they are skipped or fixed. A run that does not end with a ready engine has
//! therefore found a halt whose message gives no way out. Where a message offers a choice, the seed decides.

use std::collections::BTreeSet;
use std::time::Duration;

use decree_sidecar::log::NewEntry;
use decree_wire::command::Command;
use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::Position;

use crate::cluster::Cluster;
use crate::log;
use crate::model::Revision;
use crate::operator::Operator;
use crate::pod::Pod;
use crate::scenario::{CLASSES, ClassId, ROLLING};
use crate::workload::Workload;

mod damage;

const SKIP: &str = "decree.dev/skip";
const ACCEPT_REPLAY: &str = "decree.dev/accept-replay";
const REPLAY: &str = "rollout.strategy: Replay";

/// What the administrator can change.
pub(crate) struct Engine<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) operator: &'a mut Operator,
    pub(crate) workload: Option<&'a mut Workload>,
}

#[derive(Debug, Default)]
pub(crate) struct Administrator {
    /// The revision whose replay was accepted last.
    accepted_for: Option<Revision>,
    /// The commands whose skip was refused.
    refused: BTreeSet<Position>,
    /// Since when each class has reported a divergence that no remedy is under way for.
    diverged_since: [Option<Duration>; 2],
    /// Each remedy that was applied, with its position.
    remedies: BTreeSet<(&'static str, Position)>,
}

/// The position that follows `prefix` in a message.
fn position_after(message: &str, prefix: &str) -> Option<Position> {
    let (_, rest) = message.split_once(prefix)?;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok().map(Position)
}

/// The position that a message tells the administrator to put into an annotation.
fn advised(message: &str, annotation: &str) -> Option<Position> {
    position_after(message, &format!("{annotation}="))
}

fn is_blocked_at(pod: &Pod, position: Position) -> bool {
    let heartbeat = pod.heartbeat.as_ref().map(|(heartbeat, _)| heartbeat);
    heartbeat.is_some_and(|heartbeat| [heartbeat.poisoned, heartbeat.in_doubt].contains(&Some(position)))
}

/// Whether the operator advises a release without a handover, or no revision is active that could hand over.
fn needs_replay(engine: &Engine<'_>, position: Position) -> bool {
    let is_advice = |warning: &Trouble| {
        warning.message.contains(REPLAY) && advised(&warning.message, SKIP) == Some(position)
    };
    let is_claimed = engine.cluster.world.lock().releases.is_claimed;
    engine.workload.is_some() && (!is_claimed || engine.operator.planner.warnings().iter().any(is_advice))
}

impl Administrator {
    /// The number of different remedies so far. Repeating one does not count.
    pub(crate) fn remedies(&self) -> usize {
        self.remedies.len()
    }

    pub(crate) fn tick(&mut self, mut engine: Engine<'_>) {
        self.wait_for_next_attempt(&engine);
        if !engine.cluster.once_in(4) {
            return;
        }
        match engine.operator.annotation {
            Some(position) => self.follow_skip(&mut engine, position),
            None => self.remedy_poison(&mut engine),
        }
        self.remedy_damage(&mut engine);
        self.remedy_failed_restore(engine.cluster);
        self.remedy_mismatch(&mut engine);
        self.remedy_blocked_handover(&mut engine);
    }

    fn record(&mut self, cluster: &Cluster, remedy: &'static str, position: Position) {
        tracing::info!(%position, "the administrator follows the advice: {remedy}");
        cluster.world.lock().count(remedy);
        self.remedies.insert((remedy, position));
    }

    /// `AgentHalted` and `Poisoned` advise a fix, or else a skip.
    fn remedy_poison(&mut self, engine: &mut Engine<'_>) {
        let warnings = engine.operator.planner.warnings().iter();
        let positions: BTreeSet<_> = warnings.filter_map(|warning| advised(&warning.message, SKIP)).collect();
        for position in positions {
            let is_fixed = engine.cluster.world.lock().fixes.keys().any(|(_, at)| *at == position);
            if is_fixed || self.refused.contains(&position) || engine.cluster.once_in(3) {
                self.fix(engine, position);
            } else {
                return self.request_skip(engine, position);
            }
        }
    }

    fn request_skip(&mut self, engine: &mut Engine<'_>, position: Position) {
        self.record(engine.cluster, "remedies by a skip", position);
        engine.operator.annotation = Some(position);
    }

    /// Waits for the skip, and follows the advice of `SkipRefused`.
    fn follow_skip(&mut self, engine: &mut Engine<'_>, position: Position) {
        if engine.cluster.secret.skipped.iter().any(|place| place.position == position) {
            engine.operator.annotation = None;
            return;
        }
        let is_refusal = |warning: &&Trouble| {
            warning.reason == "SkipRefused" && position_after(&warning.message, "position ") == Some(position)
        };
        let Some(Trouble { message, .. }) =
            engine.operator.planner.warnings().iter().find(is_refusal).cloned()
        else {
            return;
        };
        // A class that does not receive the command must not stand in the way for long.
        let named: Vec<ClassId> =
            (0..CLASSES.len()).filter(|class| message.contains(CLASSES[*class])).collect();
        let is_blocked = engine.cluster.pods.iter().any(|pod| is_blocked_at(pod, position));
        let receives = |class: &ClassId| engine.cluster.world.lock().models[*class].receives(position);
        if is_blocked && !named.is_empty() && !named.iter().any(receives) {
            return;
        }
        if let Some((_, pods)) = message.split_once("delete pod ")
            && engine.cluster.once_in(2)
        {
            self.record(engine.cluster, "remedies by deleting the pods that applied a command", position);
            engine.cluster.replace_pods(|pod| pods.split(' ').any(|name| name == pod.name()));
        } else if message.contains(&format!("remove the annotation {SKIP}")) {
            engine.operator.annotation = None;
            if message.contains("Fix the application") {
                self.refused.insert(position);
            }
        }
    }

    /// Releases a build with the fix to each class that is blocked at `position`, and deletes the halted pods that have it.
    fn fix(&mut self, engine: &mut Engine<'_>, position: Position) {
        for class in 0..CLASSES.len() {
            let is_halted = |pod: &Pod| pod.class() == class && is_blocked_at(pod, position);
            if !engine.cluster.pods.iter().any(is_halted) {
                continue;
            }
            let fixed = engine.cluster.world.lock().fixes.get(&(class, position)).copied();
            let lacks_fix =
                |pod: &Pod| is_halted(pod) && fixed.is_none_or(|first| pod.application.build < first);
            if class == ROLLING && engine.cluster.pods.iter().any(lacks_fix) && needs_replay(engine, position)
            {
                self.fix_without_handover(engine, position);
                continue;
            }
            let workload = if class == ROLLING { engine.workload.as_deref_mut() } else { None };
            match (fixed, workload) {
                (Some(first), Some(workload)) if workload.wanted().number < first => {
                    workload.release_fix(engine.cluster);
                }
                (Some(first), _) => {
                    engine.cluster.replace_pods(|pod| is_halted(pod) && pod.application.build >= first)
                }
                (None, Some(workload)) => {
                    self.record(engine.cluster, "remedies by a fix with a handover", position);
                    let build = workload.release_fix(engine.cluster).number;
                    engine.cluster.world.lock().fixes.insert((class, position), build);
                }
                (None, None) => {
                    self.record(engine.cluster, "remedies by a fix", position);
                    let build = engine.cluster.world.lock().build(class, Default::default()) + 1;
                    engine.cluster.world.lock().fixes.insert((class, position), build);
                    engine.cluster.replace_pods(|pod| pod.class() == class);
                }
            }
        }
    }

    /// `HandoverFailed` advises waiting after the new pod's application restarted. A replay needs one attempt for each
    /// response that the application aborts, so waiting is a new remedy whenever another command is in doubt.
    fn wait_for_next_attempt(&mut self, engine: &Engine<'_>) {
        const REMEDY: &str = "remedies by waiting for the next attempt";
        let active = engine.cluster.world.lock().models[ROLLING].active();
        let new_pods =
            engine.cluster.pods.iter().filter(|pod| pod.class() == ROLLING && pod.revision() != active);
        for position in new_pods.filter_map(|pod| pod.heartbeat.as_ref()?.0.in_doubt) {
            if !self.remedies.contains(&(REMEDY, position)) {
                self.record(engine.cluster, REMEDY, position);
            }
        }
    }

    /// `SnapshotFailed` advises deleting a pod that has used up its attempts at one of a snapshot's commands. It also
    /// advises restarting one whose journal lacks the commands of a damaged snapshot.
    fn remedy_failed_restore(&mut self, cluster: &mut Cluster) {
        let is_advice = |trouble: &Trouble| {
            trouble.reason == reason::SNAPSHOT_FAILED
                && ["delete the halted pods", "restart one pod"]
                    .iter()
                    .any(|advice| trouble.message.contains(advice))
        };
        if let Some(index) = cluster.pods.iter().position(|pod| pod.troubles().iter().any(is_advice)) {
            self.record(cluster, "remedies by deleting a pod that cannot restore", Position(0));
            cluster.replace_pod(index);
        }
    }

    /// `HistoryMismatch` in a handover advises bringing the old revision back, or accepting the replay.
    fn remedy_mismatch(&mut self, engine: &mut Engine<'_>) {
        let Engine { cluster, workload: Some(workload), .. } = engine else { return };
        let active = cluster.world.lock().models[ROLLING].active();
        let wanted = workload.wanted();
        if wanted == active {
            return;
        }
        let is_wanted = |pod: &Pod| pod.class() == ROLLING && pod.revision() == wanted;
        let reports = cluster.pods.iter().filter(|pod| is_wanted(pod)).flat_map(Pod::troubles);
        let mut mismatches = reports.filter(|trouble| trouble.reason == reason::HISTORY_MISMATCH);
        let Some(position) = mismatches.find_map(|trouble| advised(&trouble.message, ACCEPT_REPLAY)) else {
            return;
        };
        let is_old_pod_left =
            cluster.pods.iter().any(|pod| pod.class() == ROLLING && pod.revision() == active);
        if let Some(accepted) = cluster.document.accept_replay
            && self.accepted_for == Some(wanted)
        {
            let message =
                format!("the replay was accepted up to {accepted} as advised, and now needs {position}");
            return cluster.world.lock().fail(&message);
        }
        if is_old_pod_left || cluster.once_in(3) {
            self.record(cluster, "remedies by bringing the old revision back", Position(0));
            return workload.bring_back(cluster);
        }
        self.record(cluster, "remedies by accepting a replay", position);
        cluster.accept_replay(position);
        self.accepted_for = Some(wanted);
        // As in `decree dev` with a schedule, the pods start again with the acceptance, and the log has grown by then.
        let command = Command { id: Some(format!("after {position}")), ..Command::default() };
        log::append(&mut cluster.world.lock(), &NewEntry::Command(command));
        cluster.replace_pods(is_wanted);
    }

    /// `HandoverFailed` in a class with keys advises a skip of the blocking command, or a release without a handover.
    fn remedy_blocked_handover(&mut self, engine: &mut Engine<'_>) {
        let Some(wanted) = engine.workload.as_ref().map(|workload| workload.wanted()) else { return };
        let pods =
            || engine.cluster.pods.iter().filter(|pod| pod.class() == ROLLING && pod.revision() == wanted);
        if engine.cluster.world.lock().scenario.are_handovers_off {
            let is_ready = |pod: &Pod| pod.heartbeat.as_ref().is_some_and(|(heartbeat, _)| heartbeat.ready);
            if pods().any(is_ready) {
                engine.operator.set_handovers(&mut engine.cluster.world.lock(), true);
            }
            return;
        }
        let is_advice = |trouble: &&Trouble| {
            trouble.reason == reason::HANDOVER_FAILED && trouble.message.contains(REPLAY)
        };
        let advice = pods().flat_map(Pod::troubles).find(is_advice);
        let Some(position) =
            advice.and_then(|trouble| position_after(&trouble.message, "blocked at position "))
        else {
            return;
        };
        let is_blocked =
            engine.cluster.pods.iter().any(|pod| pod.class() == ROLLING && is_blocked_at(pod, position));
        if !is_blocked
            || engine.operator.annotation.is_some()
            || engine.cluster.secret.withheld.as_ref().is_some_and(|held| !held.released)
        {
            return;
        }
        if !self.refused.contains(&position) && engine.cluster.once_in(2) {
            return self.request_skip(engine, position);
        }
        self.fix_without_handover(engine, position);
    }

    fn fix_without_handover(&mut self, engine: &mut Engine<'_>, position: Position) {
        self.record(engine.cluster, "remedies by a fix without a handover", position);
        engine.operator.set_handovers(&mut engine.cluster.world.lock(), false);
        if let Some(workload) = &mut engine.workload {
            workload.replay_fix(engine.cluster);
            engine.cluster.world.lock().fixes.entry((ROLLING, position)).or_insert(workload.wanted().number);
        }
    }
}
