//! A child process in a process group of its own, whose output goes to the console.

use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{child, console};

/// How long a user's program may take to exit after SIGTERM.
pub(super) const TERMINATION_GRACE: Duration = Duration::from_secs(3);
/// Longer lines are split.
const MAX_LINE_BYTES: u64 = 64 << 10;
/// How long to wait for killed processes and their last output.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A command that runs a [`child::Command`] of this program.
pub(super) fn child_command(subcommand: &str) -> Command {
    // Unlike the program's path, this stays valid if the file is replaced.
    let mut command = Command::new("/proc/self/exe");
    command.arg0("decree").args([child::SUBCOMMAND, subcommand]);
    command
}

#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    group: Pid,
    readers: JoinSet<()>,
}

impl Process {
    /// `format` rewrites each line of output, which is then printed under `source`.
    pub(super) fn spawn(command: &mut Command, source: &str, format: fn(&str) -> String) -> Result<Self> {
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().context("cannot start a process")?;
        let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).context("no process ID")?;
        let mut readers = JoinSet::new();
        readers.spawn(print_lines(child.stdout.take(), source.to_owned(), format));
        readers.spawn(print_lines(child.stderr.take(), source.to_owned(), format));
        Ok(Self { child, group, readers })
    }

    pub(super) fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Waits for the process itself to exit. Cancel safe.
    pub(super) async fn exited(&mut self) -> Result<ExitStatus> {
        Ok(self.child.wait().await?)
    }

    /// Ends the process and its descendants: with SIGTERM, and with SIGKILL after `grace`.
    pub(super) async fn stop(mut self, grace: Duration) {
        for (signal, limit) in [(Signal::TERM, grace), (Signal::KILL, EXIT_TIMEOUT)] {
            // This fails once the group is empty.
            if !limit.is_zero() && kill_process_group(self.group, signal).is_ok() {
                let _ = timeout(limit, self.group_exited()).await;
            }
        }
        let _ = timeout(EXIT_TIMEOUT, async { while self.readers.join_next().await.is_some() {} }).await;
    }

    async fn group_exited(&mut self) {
        let _ = self.child.wait().await;
        while test_kill_process_group(self.group).is_ok() {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Describes an exit, such as "exited with status 1".
pub(super) fn describe(status: ExitStatus) -> String {
    match status.signal() {
        Some(signal) => format!("was killed by signal {signal}"),
        None => format!("exited with status {}", status.code().unwrap_or_default()),
    }
}

async fn print_lines(pipe: Option<impl AsyncRead + Unpin>, source: String, format: fn(&str) -> String) {
    let Some(mut reader) = pipe.map(BufReader::new) else { return };
    let mut line = Vec::new();
    while (&mut reader).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await.is_ok_and(|bytes| bytes > 0) {
        console::print(&source, &format(String::from_utf8_lossy(&line).trim_end()));
        line.clear();
    }
}
