//! When a snapshot or a handover may stop the keys of a class.
//!
//! Both need a quiet point. From their entry in the log, no command starts until the running ones have ended, so one long
//! command would stall every key. That entry is therefore appended at a moment without a long command. Steady traffic may
//! have no such moment, so the wait is limited.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// A command is long once it has run for this time.
const LONG: Duration = Duration::from_secs(1);
/// How long a snapshot or a handover waits for long commands.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether a command that has been running `since` then is long.
pub(crate) fn is_long(since: Instant) -> bool {
    since.elapsed() >= LONG
}

/// Waits for a moment without a long command, for at most [`MAX_WAIT`]. `oldest` returns when the oldest running one began.
///
/// A command that has only just begun may turn out to be long. The wait therefore also covers all that are running at
/// its start, or at the end of a long command, which the next one with its key may follow.
pub(crate) async fn wait(oldest: impl Fn() -> Option<Instant>) {
    let started = Instant::now();
    let mut watched_since = None;
    while let Some(since) = oldest()
        && started.elapsed() < MAX_WAIT
    {
        if is_long(since) {
            watched_since = None;
        } else if since > *watched_since.get_or_insert_with(Instant::now) {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How long the wait lasts beside commands with these starts and durations. All times are in milliseconds.
    async fn waited(commands: impl IntoIterator<Item = (u64, u64)>) -> u128 {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let spans: Vec<_> = commands.into_iter().map(|(from, length)| at(from)..at(from + length)).collect();
        wait(|| spans.iter().filter(|span| span.contains(&Instant::now())).map(|span| span.start).min())
            .await;
        start.elapsed().as_millis()
    }

    /// Commands of this length, two each second.
    fn steady(length: u64) -> impl Iterator<Item = (u64, u64)> {
        (0..200).map(move |count| (count * 500, length))
    }

    #[tokio::test(start_paused = true)]
    async fn short_commands_delay_a_pause_only_by_their_own_length() {
        assert_eq!(waited([]).await, 0);
        assert_eq!(waited(steady(800)).await, 800);
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_that_has_only_just_begun_is_awaited_and_so_is_the_next_with_its_key() {
        assert_eq!(waited([(0, 25_000)]).await, 25_000);
        assert_eq!(waited([(0, 25_000), (25_000, 10_000)]).await, 35_000);
        assert_eq!(waited(steady(800).chain([(0, 25_000)])).await, 25_800);
    }

    #[tokio::test(start_paused = true)]
    async fn long_commands_cannot_starve_a_pause() {
        assert_eq!(waited(steady(5000)).await, 60_000);
        assert_eq!(waited([(0, 3_600_000)]).await, 60_000);
    }
}
