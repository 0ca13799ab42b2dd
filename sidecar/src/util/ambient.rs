//! The wall clock, random IDs and other threads. The simulation replaces them on its own thread, so that a run depends
//! only on its seed.

use std::cell::Cell;
use std::time::{SystemTime, UNIX_EPOCH};

use futures::FutureExt;
use tokio::runtime::Handle;
use tokio::task::JoinError;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

thread_local! {
    /// Set on a thread that runs a simulation: when it began, and the last random ID.
    static SIMULATED: Cell<Option<(Instant, u128)>> = const { Cell::new(None) };
}

/// Makes this thread's wall clock follow tokio's from the Unix epoch on, derives its IDs from `seed`, and keeps its
/// work off other threads.
pub(crate) fn simulate(seed: u64) {
    SIMULATED.set(Some((Instant::now(), seed.into())));
}

/// Wall-clock time in milliseconds since the Unix epoch, as used for log time.
pub(crate) fn now_ms() -> i64 {
    let now = match SIMULATED.get() {
        Some((start, _)) => start.elapsed(),
        None => SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
    };
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}

pub(crate) fn random_id() -> Uuid {
    let Some((start, last)) = SIMULATED.get() else { return Uuid::new_v4() };
    let next = xxh3_128(&last.to_le_bytes());
    SIMULATED.set(Some((start, next)));
    Uuid::from_u128(next)
}

/// Runs blocking `work` on the blocking pool.
pub(crate) async fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if SIMULATED.get().is_some() { Ok(work()) } else { tokio::task::spawn_blocking(work).await }
}

/// Runs `work` on `runtime`. Dropping the future cancels it.
pub(crate) async fn run_on<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, JoinError> {
    let work = Box::pin(work);
    if SIMULATED.get().is_some() { Ok(work.await) } else { AbortOnDropHandle::new(runtime.spawn(work)).await }
}

/// Waits for `work` within [`spawn_blocking`]. A simulation cannot wait there, and gets `None` unless `work` is ready.
pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> Option<T> {
    if SIMULATED.get().is_some() { work.now_or_never() } else { Some(Handle::current().block_on(work)) }
}
