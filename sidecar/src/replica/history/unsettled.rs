//! The recent server errors that may turn out to be [missing writes](super::missing).
//!
//! The log shows a missing write only a second or two later. Until then, the digest keeps it out of snapshots and
//! subscriptions, but it omits the response to an idempotent command. Those commands are tracked here instead.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::Instant;

use super::limits::MAX_COMMANDS;

/// How long an error waits for its record. A blocked replica reads none.
const RECORD_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a recorded error waits for a correction by the agent that responded to the client.
const CORRECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// When each error counts as the class's result.
#[derive(Debug, Default)]
pub(crate) struct UnsettledErrors(BTreeMap<Position, Instant>);

impl UnsettledErrors {
    pub(crate) fn push(&mut self, command: Position) {
        self.expire();
        if self.0.len() < MAX_COMMANDS {
            self.0.insert(command, Instant::now() + RECORD_TIMEOUT);
        }
    }

    /// Takes whether the log's newest record of a command `is_success`, in which case it is a missing write.
    pub(super) fn compare(&mut self, command: Position, is_success: bool) {
        if is_success {
            self.settle(command);
        } else if let Some(deadline) = self.0.get_mut(&command) {
            *deadline = Instant::now() + CORRECTION_TIMEOUT;
        }
    }

    pub(super) fn settle(&mut self, command: Position) {
        self.0.remove(&command);
    }

    pub(super) fn first(&mut self) -> Option<Position> {
        self.expire();
        self.0.keys().next().copied()
    }

    /// In log order.
    pub(crate) fn all(&self) -> Vec<Position> {
        let now = Instant::now();
        self.0.iter().filter(|(_, deadline)| now < **deadline).map(|(command, _)| *command).collect()
    }

    fn expire(&mut self) {
        while self.0.first_key_value().is_some_and(|(_, deadline)| *deadline <= Instant::now()) {
            self.0.pop_first();
        }
    }
}
