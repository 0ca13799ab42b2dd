//! Decides when a client stops waiting for a command's outcome.
//!
//! A model can take minutes for one turn, and an unmodified client does not ask to wait that long. The default wait
//! therefore starts again whenever a recorded call makes progress, for the client's command or an earlier one. A
//! command that is ordered also keeps its client while the application is working on it or an earlier one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::position::Position;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

/// Timeout for a proposal if the client specifies none.
pub const DEFAULT_WAIT: Duration = Duration::from_secs(30);
/// The longest timeout that a client may request.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(300);

/// How long an ordered command keeps its client after the last delivery. That covers the gap before the next one.
const DELIVERY_GAP: Duration = Duration::from_secs(3);
const DELIVERY_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// When commands' recorded calls were last claimed or renewed, within the last [`DEFAULT_WAIT`]. Cheap to clone.
///
/// Both the positions and the times ascend, because a renewal also counts for all later commands.
#[derive(Clone, Debug, Default)]
pub(crate) struct Renewals(Arc<Mutex<VecDeque<(Position, Instant)>>>);

impl Renewals {
    pub(crate) fn record(&self, command: Position) {
        let mut renewals = self.0.lock();
        let earlier = renewals.partition_point(|(position, _)| *position < command);
        renewals.truncate(earlier);
        let expired = renewals.partition_point(|(_, time)| time.elapsed() >= DEFAULT_WAIT);
        renewals.drain(..expired);
        renewals.push_back((command, Instant::now()));
    }

    /// The last renewal for `command` or an earlier one.
    pub(crate) fn last(&self, command: Position) -> Option<Instant> {
        let renewals = self.0.lock();
        let count = renewals.partition_point(|(position, _)| *position <= command);
        let (_, time) = renewals.get(count.checked_sub(1)?)?;
        Some(*time)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    earliest: Instant,
    /// How far renewals may extend the wait.
    max_extension: Duration,
    /// How far they had extended it when the command left the queue.
    extension: Duration,
}

impl Deadline {
    /// Only the default wait can be extended. One that the client has chosen is exact.
    pub(super) fn new(at: Instant, is_default: bool) -> Self {
        let max_extension = if is_default { MAX_WAIT - DEFAULT_WAIT } else { Duration::ZERO };
        Self { earliest: at, max_extension, extension: Duration::ZERO }
    }

    /// The deadline of the steps that do not wait for earlier commands, such as the append.
    pub(super) fn instant(self) -> Instant {
        self.earliest + self.extension
    }

    /// Makes the renewals so far count for [`Self::instant`].
    pub(super) fn keep_renewals(&mut self, command: Position, renewals: &Renewals) {
        self.extension = self.current(command, renewals) - self.earliest;
    }

    pub(super) fn postpone(&mut self, time: Duration) {
        self.earliest += time;
    }

    pub(super) fn extend_to(&mut self, instant: Instant) {
        self.earliest = self.earliest.max(instant);
    }

    /// Completes when the client should stop waiting for `command`.
    pub(super) async fn passed(self, command: Position, renewals: &Renewals) {
        sleep_until(self.earliest).await;
        while self.current(command, renewals) > Instant::now() {
            sleep_until(self.current(command, renewals)).await;
        }
    }

    /// Like [`Self::passed`], for a command that is in the log. It will be applied anyway, so a client that gave up and
    /// sent it again without an ID would have it applied twice.
    pub(super) async fn passed_in_log(
        self,
        command: Position,
        renewals: &Renewals,
        is_delivering: impl Fn() -> bool,
    ) {
        if self.max_extension.is_zero() {
            return sleep_until(self.earliest).await;
        }
        sleep_until(self.earliest.checked_sub(DELIVERY_GAP).unwrap_or(self.earliest)).await;
        let latest = self.earliest + self.max_extension;
        let mut kept_until = self.earliest;
        loop {
            let now = Instant::now();
            if is_delivering() {
                kept_until = latest.min(now + DELIVERY_GAP);
            }
            let left = kept_until.max(self.current(command, renewals)).saturating_duration_since(now);
            if left.is_zero() {
                return;
            }
            sleep(left.min(DELIVERY_CHECK_INTERVAL)).await;
        }
    }

    /// The deadline for `command` with the renewals so far.
    fn current(self, command: Position, renewals: &Renewals) -> Instant {
        let extended = renewals.last(command).map(|renewed| renewed + DEFAULT_WAIT);
        let latest = self.earliest + self.max_extension;
        extended.map_or(self.earliest, |extended| extended.clamp(self.earliest, latest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds for which a client waits for position 5, while the `callers` renew their claims for `seconds`.
    async fn waited(is_default: bool, callers: &[u64], seconds: u64) -> u64 {
        let renewals = Renewals::default();
        let started = Instant::now();
        let renewing = async {
            for _ in 0..seconds {
                sleep(Duration::from_secs(1)).await;
                for caller in callers {
                    renewals.record(Position(*caller));
                }
            }
        };
        let waiting = async {
            Deadline::new(started + DEFAULT_WAIT, is_default).passed(Position(5), &renewals).await;
            started.elapsed().as_secs()
        };
        tokio::join!(renewing, waiting).1
    }

    #[tokio::test(start_paused = true)]
    async fn the_default_wait_lasts_while_the_command_or_an_earlier_one_makes_a_call() {
        assert_eq!(waited(true, &[], 0).await, 30);
        assert_eq!(waited(true, &[5], 40).await, 70);
        assert_eq!(waited(true, &[7, 4, 6], 40).await, 70);
        assert_eq!(waited(true, &[6], 40).await, 30, "a later command does not delay this one");
        assert_eq!(waited(true, &[5], 400).await, 300);
    }

    #[tokio::test(start_paused = true)]
    async fn an_ordered_command_keeps_a_client_with_the_default_wait_while_deliveries_last() {
        for (is_default, working, expected) in
            [(true, 0, 30), (true, 40, 42), (true, 400, 300), (false, 400, 30)]
        {
            let started = Instant::now();
            // Every other second is a gap between deliveries.
            let is_delivering =
                || started.elapsed().as_secs() < working && started.elapsed().as_secs() % 2 == 1;
            let deadline = Deadline::new(started + DEFAULT_WAIT, is_default);
            deadline.passed_in_log(Position(5), &Renewals::default(), is_delivering).await;
            assert_eq!(started.elapsed().as_secs(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_explicit_wait_is_exact() {
        assert_eq!(waited(false, &[5], 40).await, 30);
    }
}
