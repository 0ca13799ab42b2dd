//! Runs commands with a timeout. A command that hangs is killed, and the error includes its output.

use std::io::{Read, Write};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use parking_lot::Mutex;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Trailing bytes of output shown for a killed command.
const MAX_SHOWN_BYTES: usize = 4000;

/// Runs `command` with `input` on stdin and returns its output.
pub(crate) fn finish(what: &str, command: &mut Command, input: &str, timeout: Duration) -> Result<Output> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("start {what}"))?;
    // Use a thread per pipe, or a program that writes while it reads would deadlock.
    let mut stdin = child.stdin.take().with_context(|| format!("open the input of {what}"))?;
    let input = input.as_bytes().to_vec();
    let writer = std::thread::spawn(move || stdin.write_all(&input));
    let stdout = PipeReader::of(child.stdout.take().with_context(|| format!("open the output of {what}"))?);
    let stderr = PipeReader::of(child.stderr.take().with_context(|| format!("open the errors of {what}"))?);
    let Some(status) = wait_or_kill(what, &mut child, timeout)? else {
        bail!("{what} timed out after {} s; output: {}{}", timeout.as_secs(), stdout.end(), stderr.end());
    };
    let written = writer.join().map_err(|_| anyhow!("the thread that feeds {what} panicked"))?;
    // A program that fails early may not read all of its input.
    if status.success() {
        written.with_context(|| format!("write to {what}"))?;
    }
    Ok(Output { status, stdout: stdout.all(what)?, stderr: stderr.all(what)? })
}

/// Runs `command` without capturing its output.
pub(crate) fn run_uncaptured(what: &str, command: &mut Command, timeout: Duration) -> Result<ExitStatus> {
    let mut child = command.stdin(Stdio::null()).spawn().with_context(|| format!("start {what}"))?;
    match wait_or_kill(what, &mut child, timeout)? {
        Some(status) => Ok(status),
        None => bail!("{what} timed out after {} s", timeout.as_secs()),
    }
}

/// Waits for the exit status. Returns `None` if the child was killed on timeout.
fn wait_or_kill(what: &str, child: &mut Child, timeout: Duration) -> Result<Option<ExitStatus>> {
    wait_or_kill_with(what, child, timeout, |child| child.kill().and_then(|()| child.wait()).map(drop))
}

/// Waits for the exit status. On timeout, calls `kill` and returns `None`.
pub(crate) fn wait_or_kill_with(
    what: &str,
    child: &mut Child,
    timeout: Duration,
    kill: impl FnOnce(&mut Child) -> std::io::Result<()>,
) -> Result<Option<ExitStatus>> {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(status) = child.try_wait().with_context(|| format!("wait for {what}"))? {
            return Ok(Some(status));
        }
        if Instant::now() >= deadline {
            kill(child).with_context(|| format!("kill {what}"))?;
            return Ok(None);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Output read from a pipe so far.
struct PipeReader {
    bytes: Arc<Mutex<Vec<u8>>>,
    reader: JoinHandle<std::io::Result<()>>,
}

impl PipeReader {
    fn of(mut pipe: impl Read + Send + 'static) -> Self {
        let bytes = Arc::new(Mutex::new(Vec::new()));
        let read = Arc::clone(&bytes);
        let reader = std::thread::spawn(move || {
            let mut buffer = [0; 8192];
            loop {
                match pipe.read(&mut buffer)? {
                    0 => return Ok(()),
                    n => read.lock().extend_from_slice(&buffer[..n]),
                }
            }
        });
        Self { bytes, reader }
    }

    fn all(self, what: &str) -> Result<Vec<u8>> {
        let read = self.reader.join().map_err(|_| anyhow!("the thread that reads from {what} panicked"))?;
        read.with_context(|| format!("read from {what}"))?;
        Ok(std::mem::take(&mut *self.bytes.lock()))
    }

    fn end(&self) -> String {
        let bytes = self.bytes.lock();
        String::from_utf8_lossy(&bytes[bytes.len().saturating_sub(MAX_SHOWN_BYTES)..]).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_read_completely_and_a_hung_command_is_killed() {
        let input = "x".repeat(1 << 20);
        let copied = finish("cat", &mut Command::new("cat"), &input, Duration::from_secs(60)).unwrap();
        assert_eq!((copied.status.success(), copied.stdout.len()), (true, input.len()));
        let mut command = Command::new("sh");
        command.args(["-c", "echo so far; exec sleep 600"]);
        let error = finish("sh", &mut command, "", Duration::from_secs(5)).unwrap_err().to_string();
        assert!(error.contains("timed out after 5 s") && error.contains("so far"), "{error}");
    }
}
