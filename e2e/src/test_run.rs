//! A run of tests, whose output is passed on: one that hangs is ended, and said to have hung by its name.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::util::command::until_ended_or;

mod report;

use report::Report;

/// When people see what tests print.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    /// As it comes.
    AtOnce,
    /// In one piece: something else is told meanwhile.
    AtTheEnd,
}

/// Numbers of passed and failed tests, summed over test binaries.
#[derive(Debug, Default)]
pub struct Tally {
    passed: AtomicUsize,
    failed: AtomicUsize,
}

impl Tally {
    pub fn passed(&self) -> usize {
        self.passed.load(Ordering::Relaxed)
    }

    pub fn failed(&self) -> usize {
        self.failed.load(Ordering::Relaxed)
    }
}

/// Runs one test binary to completion and adds its results to `tally`. A crash or a timeout counts as one failure.
///
/// # Errors
/// If a test fails, with what it said; or if not all have ended within the limit: they are killed then, with all that they
/// started.
pub fn check(what: &str, command: &mut Command, limit: Duration, shown: Shown, tally: &Tally) -> Result<()> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("start {what}"))?;
    let mut output = child.stdout.take().with_context(|| format!("open the output of {what}"))?;
    let heard = Arc::<Mutex<Heard>>::default();
    let hears = Arc::clone(&heard);
    let passing = std::thread::spawn(move || -> std::io::Result<()> {
        let mut buffer = [0; 8192];
        loop {
            let read = output.read(&mut buffer)?;
            if read == 0 {
                return Ok(());
            }
            let mut heard = hears.lock().unwrap_or_else(PoisonError::into_inner);
            heard.report.see(&buffer[..read]);
            heard.untold.extend(&buffer[..read]);
            if shown == Shown::AtOnce {
                heard.tell()?;
            }
        }
    });
    let status = until_ended_or(what, &mut child, limit, kill_tree)?;
    let passed = status.map(|_| passing.join());
    let mut heard = heard.lock().unwrap_or_else(PoisonError::into_inner);
    let (passed_tests, failed_tests) = heard.report.counts();
    let succeeded = status.is_some_and(|status| status.success());
    tally.passed.fetch_add(passed_tests, Ordering::Relaxed);
    tally.failed.fetch_add(failed_tests.max((!succeeded).into()), Ordering::Relaxed);
    heard.tell().with_context(|| format!("pass on what {what} say"))?;
    let Some((status, passed)) = status.zip(passed) else {
        let hung = heard.report.under_way();
        bail!("{what} did not end within {} s, and were killed; under way: {hung}", limit.as_secs());
    };
    passed
        .map_err(|_| anyhow!("the thread that passes on what {what} say panicked"))?
        .with_context(|| format!("pass on what {what} say"))?;
    ensure!(status.success(), "{what} failed ({status}){}", heard.report.failures());
    Ok(())
}

/// What tests have printed.
#[derive(Debug, Default)]
struct Heard {
    report: Report,
    untold: Vec<u8>,
}

impl Heard {
    fn tell(&mut self) -> std::io::Result<()> {
        let mut own = std::io::stdout().lock();
        own.write_all(&std::mem::take(&mut self.untold))?;
        own.flush()
    }
}

/// With all that it started, the youngest first, so that nobody starts another.
fn kill_tree(child: &mut Child) -> std::io::Result<()> {
    kill_below(child.id());
    child.kill()?;
    child.wait().map(drop)
}

fn kill_below(pid: u32) {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let children = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok());
    let children: Vec<u32> = children
        .flat_map(|children| children.split_whitespace().map(str::parse).collect::<Vec<_>>())
        .flatten()
        .collect();
    for child in children {
        kill_below(child);
        // It may have ended by itself.
        let _ = Pid::from_raw(child.cast_signed()).map(|pid| kill_process(pid, Signal::KILL));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn what_hangs_is_killed_with_what_it_started() {
        let begun = Instant::now();
        let mut hangs = Command::new("sh");
        hangs.args(["-c", "echo 'test hung ... '; sleep 600; echo never"]);
        let tally = Tally::default();
        let error = check("tests", &mut hangs, Duration::from_secs(2), Shown::AtTheEnd, &tally)
            .unwrap_err()
            .to_string();
        assert!(error.contains("did not end within 2 s") && error.contains("hung"), "{error}");
        assert!(begun.elapsed() < Duration::from_secs(60), "what it started holds its output open");
        assert_eq!((tally.passed(), tally.failed()), (0, 1));
    }
}
