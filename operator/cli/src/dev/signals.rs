//! The signals that end a run.

use anyhow::Result;
use tokio::signal::unix::{SignalKind, signal};

/// Installs the handlers now, and completes at the first signal that should end the program.
pub(super) fn signaled() -> Result<impl Future<Output = ()>> {
    let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup(), SignalKind::quit()];
    let mut signals = kinds.into_iter().map(signal).collect::<Result<Vec<_>, _>>()?;
    Ok(async move {
        futures::future::select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    })
}
