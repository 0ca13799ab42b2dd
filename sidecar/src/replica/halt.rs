//! The reasons for which the apply loop stops, and its backoff policies.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use decree_wire::heartbeat::Trouble;
use decree_wire::position::Position;
use tokio_util::sync::CancellationToken;

use super::journal;

/// Why the apply loop stopped, temporarily or permanently.
#[derive(Debug)]
pub(crate) enum Halt {
    /// Shutdown was requested.
    Stopped,
    /// A transient problem. Retry after a delay.
    Wait(Trouble),
    /// This agent needs an administrator or a new pod. Other agents may continue.
    Local(Trouble),
    /// The log ends before the last applied entry. It is checked again, because a lagging broker looks the
    /// same.
    LogShortened(Trouble),
    /// The log no longer has the next entry. Only a snapshot can take the replica further.
    Trimmed(Trouble),
    /// A problem with the log itself. Every agent halts until an administrator fixes it.
    Shared(Trouble),
    /// A command has used up its attempts. The application stays at the state before it.
    Poisoned(Trouble),
    /// The next command is held pending a skip decision.
    Held(Trouble),
    /// A handover keeps this agent from applying the next entry.
    Handover,
    /// A command that was delivered alone blocks its key. The next pass delivers it beside the other keys.
    KeyBlocked,
    /// The application lacks a write that succeeded originally. An administrator can accept that.
    Contradicted(Trouble),
    /// The log entered a new epoch and lost entries that this replica had applied.
    LostEntries(LostEntries),
    /// The application's state is unknown.
    StateUnknown,
    /// The journal failed.
    Failed(journal::Error),
}

/// Applied entries that were lost when the log forked.
#[derive(Debug)]
pub(crate) struct LostEntries {
    /// The last surviving position, or `None` if nothing survived.
    pub(super) fork: Option<Position>,
    /// A human-readable description.
    pub(super) why: String,
}

impl From<journal::Error> for Halt {
    fn from(error: journal::Error) -> Self {
        Self::Failed(error)
    }
}

/// Interval between checks of the application instance, and the timeout of one log read.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);

const MAX_BACKOFF: Duration = Duration::from_secs(5);
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_max_delay(MAX_BACKOFF)
    .without_max_times();
/// Maximum backoff while the application starts or an import runs, so that the end is noticed quickly.
const MAX_BRIEF_BACKOFF: Duration = Duration::from_millis(500);
const MAX_REJECTION_BACKOFF: Duration = Duration::from_secs(30);
/// The backoff after counted rejections. The allowed attempts must outlast an outage of the application's own
/// dependencies.
const REJECTION_BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(250))
    .with_factor(4.0)
    .with_max_delay(MAX_REJECTION_BACKOFF)
    .with_max_times(8);

/// The backoff after `times` counted rejections.
pub(super) fn rejection_backoff(times: u32) -> Duration {
    REJECTION_BACKOFF.build().nth(times.saturating_sub(1) as usize).unwrap_or(MAX_REJECTION_BACKOFF)
}

/// Sleeps for `time`, or fails if `stop` is canceled.
pub(super) async fn sleep_or_stop(stop: &CancellationToken, time: Duration) -> Result<(), Halt> {
    tokio::select! {
        biased;
        () = stop.cancelled() => Err(Halt::Stopped),
        () = tokio::time::sleep(time) => Ok(()),
    }
}

/// Exponential backoff from 50 ms to 5 s.
#[derive(Debug)]
pub(super) struct Backoff(ExponentialBackoff);

impl Default for Backoff {
    fn default() -> Self {
        Self(BACKOFF.build())
    }
}

impl Backoff {
    /// Sleeps for the next backoff interval, or fails if `stop` is canceled.
    pub(super) async fn pause(&mut self, stop: &CancellationToken) -> Result<(), Halt> {
        sleep_or_stop(stop, self.0.next().unwrap_or(MAX_BACKOFF)).await
    }

    /// Like [`Backoff::pause`], with a lower cap. Later pauses grow from that cap.
    pub(super) async fn pause_briefly(&mut self, stop: &CancellationToken) -> Result<(), Halt> {
        let delay = self.0.next().unwrap_or(MAX_BACKOFF).min(MAX_BRIEF_BACKOFF);
        self.0 = BACKOFF.with_min_delay((delay * 2).min(MAX_BRIEF_BACKOFF)).build();
        sleep_or_stop(stop, delay).await
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::settings::ClassSettings;

    use super::*;

    #[test]
    fn the_default_attempts_last_about_two_minutes() {
        assert_eq!(rejection_backoff(1), Duration::from_millis(250), "a brief failure is retried quickly");
        let pauses = 1..ClassSettings::default().max_attempts;
        let all: Duration = pauses.map(rejection_backoff).sum();
        assert!((100..=120).contains(&all.as_secs()), "{all:?}");
        assert_eq!(rejection_backoff(u32::MAX), MAX_REJECTION_BACKOFF);
    }
}
