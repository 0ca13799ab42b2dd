//! The signals that end a command which has something to clean up.

use anyhow::Result;
use tokio::signal::unix::{SignalKind, signal};

/// Installs the handlers now, and completes at the first signal that should end the program.
pub(crate) fn signaled() -> Result<impl Future<Output = ()>> {
    let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate(), SignalKind::quit()];
    // A handler would undo `nohup`. The lowest bit is SIGHUP's.
    let status = procfs::process::Process::myself().and_then(|process| process.status());
    kinds.extend((!status.is_ok_and(|status| status.sigign & 1 == 1)).then(SignalKind::hangup));
    let mut signals = kinds.into_iter().map(signal).collect::<Result<Vec<_>, _>>()?;
    Ok(async move {
        futures::future::select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    })
}
