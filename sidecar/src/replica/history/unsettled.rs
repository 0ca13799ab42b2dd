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

#[derive(Debug, Default)]
pub(crate) struct UnsettledErrors(BTreeMap<Position, Unsettled>);

#[derive(Debug)]
struct Unsettled {
    /// When the error counts as the class's result.
    deadline: Instant,
    is_recorded: bool,
}

impl UnsettledErrors {
    pub(crate) fn push(&mut self, command: Position) {
        self.expire(false);
        if self.0.len() < MAX_COMMANDS {
            self.0
                .insert(command, Unsettled { deadline: Instant::now() + RECORD_TIMEOUT, is_recorded: false });
        }
    }

    /// Takes whether the log's newest record of a command `is_success`, in which case it is a missing write.
    pub(super) fn compare(&mut self, command: Position, is_success: bool) {
        if is_success {
            self.settle(command);
        } else if let Some(error) = self.0.get_mut(&command) {
            *error = Unsettled { deadline: Instant::now() + CORRECTION_TIMEOUT, is_recorded: true };
        }
    }

    pub(super) fn settle(&mut self, command: Position) {
        self.0.remove(&command);
    }

    /// A replica that `is_paused` reads its records later, so the time does not count.
    pub(super) fn first(&mut self, is_paused: bool) -> Option<Position> {
        self.expire(is_paused);
        self.0.keys().next().copied()
    }

    /// In log order.
    pub(crate) fn all(&self) -> Vec<Position> {
        self.current().map(|(command, _)| *command).collect()
    }

    /// The last one whose record the replica has not read.
    pub(crate) fn last_unrecorded(&self) -> Option<Position> {
        self.current().rfind(|(_, error)| !error.is_recorded).map(|(command, _)| *command)
    }

    fn current(&self) -> impl DoubleEndedIterator<Item = (&Position, &Unsettled)> {
        let now = Instant::now();
        self.0.iter().filter(move |(_, error)| now < error.deadline)
    }

    fn expire(&mut self, is_paused: bool) {
        let now = Instant::now();
        while let Some(mut first) = self.0.first_entry() {
            if is_paused && !first.get().is_recorded {
                first.get_mut().deadline = now + RECORD_TIMEOUT;
            }
            if now < first.get().deadline {
                break;
            }
            first.remove();
        }
    }
}
