//! How well the replica keeps up with the log.

use std::time::Duration;

use decree_wire::heartbeat::State;
use decree_wire::position::Position;
use tokio::time::Instant;

use crate::replica::state::ReplicaState;
use crate::replica::state::handlers::ANY_KEY;

/// A replica with more delay than this tells its class that it is behind.
const VOTE_DELAY: Duration = Duration::from_millis(750);

/// The replica's lag and its current deliveries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace<'a> {
    pub(super) state: &'a ReplicaState,
}

impl Pace<'_> {
    /// Whether the replica is at work, but would be late for a snapshot round that began now.
    pub(crate) fn is_behind(&self) -> bool {
        let is_delayed = self.delivering_for() > Some(VOTE_DELAY);
        let progress = self.state.status.progress();
        match progress.state {
            State::Running => is_delayed || progress.lag_ms.map(Duration::from_millis) > Some(VOTE_DELAY),
            State::CatchingUp | State::Rebuilding => {
                progress.start_head.is_some() && progress.unknown.is_none()
            }
            State::Waiting | State::Halted | State::Draining => false,
        }
    }

    /// The lag at this moment, even during a delivery. `None` unless the replica is running and knows the log's end.
    pub(crate) fn running_lag(&self) -> Option<Duration> {
        self.state.status.refresh();
        let progress = self.state.status.progress();
        if progress.state == State::Running { progress.lag_ms.map(Duration::from_millis) } else { None }
    }

    /// When the replica last passed the note of a lagging agent of its class.
    pub(crate) fn lag_note_passed(&self) -> Option<Instant> {
        self.state.status.read().log.lag_note_passed
    }

    /// How long the oldest current command has been in delivery, including retries.
    pub(crate) fn delivering_for(&self) -> Option<Duration> {
        self.state.status.read().delivery.since().map(|since| since.elapsed())
    }

    /// When the oldest command began that lets other keys continue, if one is running. A handler that outlasts its
    /// response counts from that response.
    pub(crate) fn overlapping_since(&self) -> Option<Instant> {
        let delivery = self.state.status.read().delivery.lanes.values().map(|lane| lane.since).min();
        let handler = self.state.worker.get().and_then(|worker| {
            let lingering = worker.lingering.lock();
            let age = lingering.find(|handler| handler.record.key != ANY_KEY)?.age();
            Instant::now().checked_sub(age)
        });
        delivery.into_iter().chain(handler).min()
    }

    /// Whether the application is working on this command or an earlier one, which it has not refused before.
    pub(crate) fn is_delivering_up_to(&self, command: Position) -> bool {
        self.state.status.read().delivery.is_working_up_to(command)
    }

    /// The number of commands in delivery, including those between attempts. A batch counts as one.
    pub(crate) fn commands_in_flight(&self) -> usize {
        let delivery = &self.state.status.read().delivery;
        delivery.lanes.len() + usize::from(delivery.since.is_some())
    }
}
