//! The signals that end a command which has something to clean up, and SIGHUP as a request to reload.

use std::fs::File;
use std::future::pending;
use std::time::Duration;

use anyhow::Result;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::sleep;

const TERMINAL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Installs the handlers now, and completes at the first signal that should end the program.
pub(crate) fn signaled() -> Result<impl Future<Output = ()>> {
    signaled_with(true)
}

/// Like [`signaled`], but SIGHUP counts only if `hangup_stops`.
pub(crate) fn signaled_with(hangup_stops: bool) -> Result<impl Future<Output = ()>> {
    let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate(), SignalKind::quit()];
    // A handler would undo `nohup`.
    kinds.extend((hangup_stops && !is_hangup_ignored()).then(SignalKind::hangup));
    let mut signals = kinds.into_iter().map(signal).collect::<Result<Vec<_>, _>>()?;
    Ok(async move {
        futures::future::select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    })
}

/// The SIGHUPs that ask for a reload. Several that arrive between two calls of [`Self::next`] count as one.
#[derive(Debug)]
pub(crate) struct Reloads(Signal);

impl Reloads {
    /// Installs the handler. The future completes once the terminal is closed, which sends SIGHUP too, unless the
    /// program runs under `nohup`.
    pub(crate) fn listen() -> Result<(Self, impl Future<Output = ()>)> {
        let needs_terminal = has_terminal() && !is_hangup_ignored();
        let mut hangups = signal(SignalKind::hangup())?;
        let closed = async move {
            if !needs_terminal {
                pending::<()>().await;
            }
            hangups.recv().await;
            // A shell passes the signal on before it exits and gives up the terminal.
            while has_terminal() {
                sleep(TERMINAL_POLL_INTERVAL).await;
            }
        };
        Ok((Self(signal(SignalKind::hangup())?), closed))
    }

    pub(crate) async fn next(&mut self) {
        self.0.recv().await;
        // A closing terminal is noticed first.
        sleep(TERMINAL_POLL_INTERVAL * 3).await;
    }
}

fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}

fn is_hangup_ignored() -> bool {
    let status = procfs::process::Process::myself().and_then(|process| process.status());
    // The lowest bit is SIGHUP's.
    status.is_ok_and(|status| status.sigign & 1 == 1)
}
