//! Decides when a 409 has lasted long enough to count as a refusal. No I/O.
//!
//! A 409 never proves delivery. It can mean that the endpoint has seen the idempotency key, but also that a lock is held.

use std::time::Duration;

use tokio::time::Instant;

/// How long an event is retried after its first 409.
const RETRY_PERIOD: Duration = Duration::from_secs(60);

/// The retry period of the newest event with a conflict.
///
/// Earlier events share that period. Otherwise each event that a failover repeats would delay the backlog by its own.
#[derive(Debug, Default)]
pub(super) struct Conflicts {
    /// That event's number, and the time of its first 409.
    newest: Option<(u64, Instant)>,
    /// The period is over for the events up to this number.
    expired: u64,
}

impl Conflicts {
    /// Records a 409 for an event. Returns whether its retry period is over.
    pub(super) fn observe(&mut self, number: u64) -> bool {
        self.newest.take_if(|(newest, _)| *newest < number);
        let (newest, since) = *self.newest.get_or_insert_with(|| (number, Instant::now()));
        if since.elapsed() >= RETRY_PERIOD {
            self.expired = newest;
        }
        number <= self.expired
    }
}
