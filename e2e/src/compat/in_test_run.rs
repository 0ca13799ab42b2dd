//! Runs a test binary and forwards its output. On timeout, kills it and names the tests that hung.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};

use crate::util::command::wait_or_kill_with;

mod report;

use report::Report;

/// When test output is displayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputMode {
    /// Streamed as it arrives.
    Streamed,
    /// Buffered until the end, because other output is being displayed.
    Buffered,
}

/// Numbers of passed, failed and skipped tests, summed over test binaries.
#[derive(Debug, Default)]
pub struct Tally {
    passed: AtomicUsize,
    failed: AtomicUsize,
    skipped: AtomicUsize,
}

impl Tally {
    pub fn passed(&self) -> usize {
        self.passed.load(Ordering::Relaxed)
    }

    pub fn failed(&self) -> usize {
        self.failed.load(Ordering::Relaxed)
    }

    pub fn skipped(&self) -> usize {
        self.skipped.load(Ordering::Relaxed)
    }

    /// Counts a selected test that cannot run on this machine or cluster.
    pub fn count_skipped(&self) {
        self.skipped.fetch_add(1, Ordering::Relaxed);
    }
}

/// Runs one test binary to completion and adds its results to `tally`. A crash or a timeout counts as one failure.
///
/// # Errors
/// If a test fails, with its output. On timeout, after killing the binary and all of its descendants.
pub fn check(
    what: &str,
    command: &mut Command,
    timeout: Duration,
    mode: OutputMode,
    tally: &Tally,
) -> Result<()> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("start {what}"))?;
    let mut output = child.stdout.take().with_context(|| format!("open the output of {what}"))?;
    let captured = Arc::<Mutex<Captured>>::default();
    let shared = Arc::clone(&captured);
    let forwarder = std::thread::spawn(move || -> std::io::Result<()> {
        let mut buffer = [0; 8192];
        loop {
            let read = output.read(&mut buffer)?;
            if read == 0 {
                return Ok(());
            }
            let mut captured = shared.lock();
            captured.report.feed(&buffer[..read]);
            captured.pending.extend(&buffer[..read]);
            if mode == OutputMode::Streamed {
                captured.flush()?;
            }
        }
    });
    let status = wait_or_kill_with(what, &mut child, timeout, kill_tree)?;
    let passed = status.map(|_| forwarder.join());
    let mut captured = captured.lock();
    let (passed_tests, failed_tests) = captured.report.counts();
    let succeeded = status.is_some_and(|status| status.success());
    tally.passed.fetch_add(passed_tests, Ordering::Relaxed);
    tally.failed.fetch_add(failed_tests.max((!succeeded).into()), Ordering::Relaxed);
    captured.flush().with_context(|| format!("forward the output of {what}"))?;
    let Some((status, passed)) = status.zip(passed) else {
        let hung = captured.report.running();
        bail!("{what} timed out after {} s; tests still running: {hung}", timeout.as_secs());
    };
    passed
        .map_err(|_| anyhow!("the thread that forwards the output of {what} panicked"))?
        .with_context(|| format!("forward the output of {what}"))?;
    ensure!(status.success(), "{what} failed ({status}){}", captured.report.failures());
    Ok(())
}

/// Captured test output.
#[derive(Debug, Default)]
struct Captured {
    report: Report,
    pending: Vec<u8>,
}

impl Captured {
    fn flush(&mut self) -> std::io::Result<()> {
        let mut stdout = std::io::stdout().lock();
        stdout.write_all(&std::mem::take(&mut self.pending))?;
        stdout.flush()
    }
}

/// Kills a process and its descendants, deepest first.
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
        // The process may have exited already.
        let _ = Pid::from_raw(child.cast_signed()).map(|pid| kill_process(pid, Signal::KILL));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_hung_test_binary_is_killed_with_its_descendants() {
        let started = Instant::now();
        let mut command = Command::new("sh");
        command.args(["-c", "echo 'test hung ... '; sleep 600; echo never"]);
        let tally = Tally::default();
        let error = check("tests", &mut command, Duration::from_secs(2), OutputMode::Buffered, &tally)
            .unwrap_err()
            .to_string();
        assert!(error.contains("timed out after 2 s") && error.contains("hung"), "{error}");
        assert!(started.elapsed() < Duration::from_secs(60), "a descendant kept the output pipe open");
        assert_eq!((tally.passed(), tally.failed()), (0, 1));
    }
}
