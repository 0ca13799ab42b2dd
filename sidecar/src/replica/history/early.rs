//! The statuses of commands that finished before an earlier one, until the log has those that clients received.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::Instant;

use super::limits::{MAX_COMMANDS, MAX_ITEMS};
use crate::protocol::note::HistoryRecord;

/// How long statuses are collected. The rest of a second is for the writer's poll and the append.
const INTERVAL: Duration = Duration::from_millis(800);
/// A command that the checkpoint reaches this soon is left to the next ordinary record. Under load, most are.
const GRACE_PERIOD: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct EarlyStatuses {
    /// The status of each command beyond the checkpoint, and whether a client has it.
    finished: BTreeMap<Position, (u16, bool)>,
    /// The statuses that the log lacks, and when a client got them.
    unrecorded: BTreeMap<Position, (u16, Instant)>,
}

impl EarlyStatuses {
    pub(super) fn push(&mut self, position: Position, status: u16) {
        self.finished.insert(position, (status, false));
    }

    /// Returns whether the command is one of these.
    pub(super) fn acknowledge(&mut self, position: Position) -> bool {
        let Some((status, is_acknowledged)) = self.finished.get_mut(&position) else { return false };
        if !std::mem::replace(is_acknowledged, true) && self.unrecorded.len() < MAX_COMMANDS {
            self.unrecorded.insert(position, (*status, Instant::now()));
        }
        true
    }

    /// Notes that the checkpoint has reached a command. Returns whether it was acknowledged early.
    pub(super) fn pass(&mut self, position: Position) -> bool {
        if self.unrecorded.get(&position).is_some_and(|(_, since)| since.elapsed() < GRACE_PERIOD) {
            self.unrecorded.remove(&position);
        }
        self.finished.remove(&position).is_some_and(|(_, is_acknowledged)| is_acknowledged)
    }

    pub(super) fn cover(&mut self, record: &HistoryRecord) {
        self.unrecorded.retain(|position, _| !record.covers(*position));
    }

    pub(super) fn due(&self, is_draining: bool) -> Option<HistoryRecord> {
        let is_due = self.unrecorded.values().any(|(_, since)| is_draining || since.elapsed() >= INTERVAL);
        let statuses = self.unrecorded.iter().take(MAX_ITEMS).map(|(at, (status, _))| (*at, *status));
        is_due.then(|| HistoryRecord { corrections: statuses.collect(), ..HistoryRecord::default() })
    }

    pub(super) fn appended(&mut self, position: Position) {
        self.unrecorded.remove(&position);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.unrecorded.is_empty()
    }
}
