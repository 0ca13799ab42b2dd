//! Reports the progress and duration of long-running steps on stderr.

use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use parking_lot::Mutex;

mod forecast;

use forecast::Forecast;

/// Interval between progress lines. The slower interval applies once a step has run for a long time.
const HEARTBEAT: Duration = Duration::from_secs(15);
const SLOW_HEARTBEAT: Duration = Duration::from_secs(60);
const LONG: Duration = Duration::from_secs(120);

/// Progress reporter for a sequence of steps.
#[derive(Debug)]
pub struct Progress {
    start: Instant,
    /// One line per finished step, for the summary.
    finished: Mutex<Vec<String>>,
    forecast: Mutex<Forecast>,
}

impl Progress {
    #[expect(clippy::new_without_default, reason = "it starts a clock")]
    pub fn new() -> Self {
        Self { start: Instant::now(), finished: Mutex::default(), forecast: Mutex::default() }
    }

    /// Names the long steps and their typical durations. Their lines then say about how long the whole run still takes.
    pub fn set_estimates(&self, steps: Vec<(&'static str, Duration)>) {
        *self.forecast.lock() = Forecast::new(steps);
    }

    fn remaining(&self, step: &str, elapsed: Duration) -> String {
        match self.forecast.lock().remaining(step, elapsed) {
            Some(left) => format!(" (about {} min left in all)", left.as_secs().div_ceil(60).max(1)),
            None => String::new(),
        }
    }

    /// Time since this reporter was created.
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Prints a line outside any step.
    pub fn print_line(&self, line: &str) {
        eprintln!("[{:>7}] {line}", pretty(self.start.elapsed()));
    }

    /// Runs a step, and prints a line at its start, at its end, and periodically in between.
    pub fn step<T>(&self, what: &str, log: Option<&Path>, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let start = Instant::now();
        self.print_line(&format!("{what}{}", self.remaining(what, Duration::ZERO)));
        let (done, wait) = channel::<()>();
        let result = std::thread::scope(|scope| {
            let ticker = scope.spawn(move || {
                let next = || if start.elapsed() < LONG { HEARTBEAT } else { SLOW_HEARTBEAT };
                while wait.recv_timeout(next()) == Err(RecvTimeoutError::Timeout) {
                    let lines = log.map(lines_of).unwrap_or_default();
                    let left = self.remaining(what, start.elapsed());
                    self.print_line(&format!("{what}: {} so far{lines}{left}", pretty(start.elapsed())));
                }
            });
            let result = work();
            drop(done);
            ticker.join().map_err(|_| anyhow!("the progress thread panicked"))?;
            result
        });
        self.forecast.lock().finish(what);
        let end = if result.is_ok() { "done" } else { "failed" };
        self.print_line(&format!("{what}: {end} after {}", pretty(start.elapsed())));
        let line = format!(
            "{:>8}  {what}{}",
            pretty(start.elapsed()),
            if result.is_ok() { "" } else { " (FAILED)" }
        );
        self.finished.lock().push(line);
        result
    }

    /// The duration of every finished step, and the total. Steps may overlap, so the total can be less than their sum.
    pub fn summary(&self) -> String {
        let mut lines = self.finished.lock().clone();
        lines.push(format!("{:>8}  total", pretty(self.elapsed())));
        lines.join("\n")
    }
}

/// A build logs one line per package, which is the compiler's only sign of progress.
fn lines_of(log: &Path) -> String {
    let lines =
        std::fs::read(log).map(|text| text.iter().filter(|byte| **byte == b'\n').count()).unwrap_or(0);
    format!(", {lines} lines of log")
}

fn pretty(time: Duration) -> String {
    match time.as_secs() {
        ..60 => format!("{:.1} s", time.as_secs_f64()),
        seconds => format!("{}m {:02}s", seconds / 60, seconds % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seconds_after_a_minute_stay_below_sixty() {
        let printed = [7_840, 60_000, 119_900].map(|ms| pretty(Duration::from_millis(ms)));
        assert_eq!(printed, ["7.8 s", "1m 00s", "1m 59s"]);
    }
}
