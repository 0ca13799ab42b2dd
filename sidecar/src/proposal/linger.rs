//! Groups proposals while the local replica has a backlog.
//!
//! The replica responds to waiting clients one by one, so their next proposals also arrive one by one, and each would
//! pay for a round of replication and an fsync. A new command has to wait for the backlog anyway. It can spend
//! part of that time here, and share a round with others.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// With fewer pending proposals, there is little to group, and the replica could run out of work.
const MIN_PENDING: usize = 8;
/// Timers are not precise enough for a shorter delay.
const MIN_DELAY: Duration = Duration::from_millis(1);
const MAX_DELAY: Duration = Duration::from_millis(16);

#[derive(Debug, Default)]
pub(super) struct Linger(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The time from commit to outcome for the latest command.
    apply_wait: Duration,
    /// When the current group is released.
    release: Option<Instant>,
}

impl Linger {
    /// Records how long a committed command waited for its outcome.
    pub(super) fn observe(&self, apply_wait: Duration) {
        self.0.lock().apply_wait = apply_wait;
    }

    /// Until when to hold a new proposal, given how many are pending.
    pub(super) fn release_time(&self, pending: usize) -> Option<Instant> {
        if pending < MIN_PENDING {
            return None;
        }
        let mut state = self.0.lock();
        let now = Instant::now();
        if state.release <= Some(now) {
            let delay = (state.apply_wait / 2).min(MAX_DELAY);
            state.release = (delay >= MIN_DELAY).then_some(now + delay);
        }
        state.release
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn proposals_are_delayed_as_a_group_for_half_the_apply_backlog() {
        let linger = Linger::default();
        let ms = Duration::from_millis;
        let delay = |pending| linger.release_time(pending).map(|release| release - Instant::now());
        assert_eq!(delay(100), None, "no command has had to wait");
        linger.observe(ms(8));
        assert_eq!((delay(7), delay(8)), (None, Some(ms(4))));
        tokio::time::advance(ms(3)).await;
        linger.observe(ms(5000));
        assert_eq!(delay(8), Some(ms(1)), "joins the waiting group");
        tokio::time::advance(ms(1)).await;
        assert_eq!(delay(8), Some(MAX_DELAY));
    }
}
