//! The reasons for which the apply loop stops, and its backoff policies.

use std::time::Duration;

use decree_wire::heartbeat::Trouble;
use decree_wire::position::Position;
use tokio_util::sync::CancellationToken;

use super::journal;

/// Why the apply loop stopped, temporarily or permanently.
#[derive(Debug)]
pub(super) enum Halt {
    /// Shutdown was requested.
    Stopped,
    /// A transient problem. Retry after a delay.
    Wait(Trouble),
    /// This agent needs an administrator or a new pod. Other agents may continue.
    For(Trouble),
    /// The log ends before the last applied entry. It is checked again, because a lagging broker looks the
    /// same.
    Short(Trouble),
    /// The log no longer has the next entry. Only a snapshot can take the replica further.
    Trimmed(Trouble),
    /// A problem with the log itself. Every agent halts until an administrator fixes it.
    ForAll(Trouble),
    /// A command has used up its attempts. The application stays at the state before it.
    Poisoned(Trouble),
    /// The next command is held pending a skip decision.
    Withheld(Trouble),
    /// The application lacks a write that succeeded originally. An administrator can accept that.
    Contradicted(Trouble),
    /// The log entered a new epoch and lost entries that this replica had applied.
    Beyond(LostEntries),
    /// The application's state is unknown.
    Unknown,
    /// The store failed.
    Failed(journal::Error),
}

/// Applied entries that were lost when the log forked.
#[derive(Debug)]
pub(super) struct LostEntries {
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

const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Maximum backoff while the application is not listening, so that its startup is noticed quickly.
const MAX_CONNECT_BACKOFF: Duration = Duration::from_millis(500);
/// Backoff after the first counted rejection. It quadruples with each further one.
const INITIAL_REJECTION_BACKOFF: Duration = Duration::from_millis(250);
/// Maximum backoff after a rejection.
const MAX_REJECTION_BACKOFF: Duration = Duration::from_secs(30);

/// The backoff after `times` counted rejections. The allowed attempts must outlast an outage of the
/// application's own dependencies.
pub(super) fn rejection_backoff(times: u32) -> Duration {
    let longer = 4_u32.saturating_pow(times.saturating_sub(1));
    INITIAL_REJECTION_BACKOFF.saturating_mul(longer).min(MAX_REJECTION_BACKOFF)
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
pub(super) struct Backoff(Duration);

impl Default for Backoff {
    fn default() -> Self {
        Self(INITIAL_BACKOFF)
    }
}

impl Backoff {
    /// Sleeps for the next backoff interval, or fails if `stop` is canceled.
    pub(super) async fn pause(&mut self, stop: &CancellationToken) -> Result<(), Halt> {
        self.pause_until(stop, MAX_BACKOFF).await
    }

    /// Like [`Backoff::pause`], with the lower cap for an application that is not listening.
    pub(super) async fn absent(&mut self, stop: &CancellationToken) -> Result<(), Halt> {
        self.pause_until(stop, MAX_CONNECT_BACKOFF).await
    }

    async fn pause_until(&mut self, stop: &CancellationToken, last: Duration) -> Result<(), Halt> {
        let wait = self.0.min(last);
        self.0 = (wait * 2).min(last);
        sleep_or_stop(stop, wait).await
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::settings::ClassSettings;

    use super::*;

    #[test]
    fn the_attempts_that_are_allowed_by_default_last_for_two_minutes() {
        assert_eq!(rejection_backoff(1), Duration::from_millis(250), "a brief failure is retried quickly");
        let pauses = 1..ClassSettings::default().max_attempts;
        let all: Duration = pauses.map(rejection_backoff).sum();
        assert!((100..=120).contains(&all.as_secs()), "{all:?}");
        assert_eq!(rejection_backoff(u32::MAX), MAX_REJECTION_BACKOFF);
    }
}
