//! Polls a condition until a deadline, and reports the last observation on timeout.

use std::fmt::Display;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

const INTERVAL: Duration = Duration::from_millis(250);
/// Maximum poll interval. Long waits poll less often, because polling competes with the system under test.
const MAX_INTERVAL: Duration = Duration::from_millis(500);
/// Waits longer than this are logged with their last observation.
const SLOW_WAIT: Duration = Duration::from_secs(60);

/// Polls until `condition` returns a value. Errors are retried, and the last one is reported on timeout.
pub fn until<T>(
    what: impl Display,
    timeout: Duration,
    condition: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    poll(|waited| (waited / 16).clamp(INTERVAL, MAX_INTERVAL), what, timeout, condition)
}

/// Like [`until`], with a fixed interval, for conditions that are cheap to check.
pub fn until_every<T>(
    interval: Duration,
    what: impl Display,
    timeout: Duration,
    condition: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    poll(|_| interval, what, timeout, condition)
}

/// Like [`until`], but fails at the first error. `Continue` holds the observation to report on timeout.
pub fn until_or_fail<T>(
    what: impl Display,
    timeout: Duration,
    mut condition: impl FnMut() -> Result<ControlFlow<T, String>>,
) -> Result<T> {
    until(what, timeout, || match condition() {
        Ok(ControlFlow::Break(value)) => Ok(Some(Ok(value))),
        Ok(ControlFlow::Continue(seen)) => bail!("{seen}"),
        Err(error) => Ok(Some(Err(error))),
    })?
}

fn poll<T>(
    pause: impl Fn(Duration) -> Duration,
    what: impl Display,
    timeout: Duration,
    mut condition: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let start = Instant::now();
    let mut seen = String::new();
    loop {
        seen = match condition() {
            Ok(Some(value)) => {
                if start.elapsed() > SLOW_WAIT {
                    eprintln!("{what} took {:.0?}; seen before: {seen}", start.elapsed());
                }
                return Ok(value);
            }
            Ok(None) => "not yet".to_owned(),
            Err(error) => format!("{error:#}"),
        };
        if start.elapsed() >= timeout {
            bail!("waited {} s for {what}; last seen: {seen}", timeout.as_secs());
        }
        std::thread::sleep(pause(start.elapsed()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_reports_the_last_observation() {
        let mut seen = 0;
        let error =
            until_every(Duration::ZERO, "a third", Duration::from_millis(5), || -> Result<Option<()>> {
                seen += 1;
                bail!("number {seen}")
            })
            .unwrap_err();
        assert_eq!(error.to_string(), format!("waited 0 s for a third; last seen: number {seen}"));
    }
}
