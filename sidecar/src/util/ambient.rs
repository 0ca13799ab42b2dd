//! The wall clock, random IDs and other threads. The simulation replaces them on its own thread, so that a run depends
//! only on its seed.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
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

/// How long the next background job takes, if this is a simulation. A few outlast the timeout of a vote.
pub(super) fn simulated_job_duration() -> Option<Duration> {
    SIMULATED.get()?;
    let (kind, length) = random_id().as_u64_pair();
    let limit_ms = match kind % 32 {
        0 => 25_000,
        1..16 => 4000,
        _ => 30,
    };
    Some(Duration::from_millis(length % limit_ms))
}

/// Runs blocking `work` on the blocking pool.
pub(crate) async fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if SIMULATED.get().is_some() { Ok(work()) } else { super::task::spawn_blocking(work).await }
}

/// Runs `work` on `runtime`. Dropping the future cancels it.
pub(crate) async fn run_on<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, JoinError> {
    let work = super::task::erase(work);
    if SIMULATED.get().is_some() { Ok(work.await) } else { AbortOnDropHandle::new(runtime.spawn(work)).await }
}

/// Waits for `work` within [`spawn_blocking`]. A simulation cannot wait there, and gets `None` unless `work` is ready.
pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> Option<T> {
    if SIMULATED.get().is_some() { work.now_or_never() } else { Some(Handle::current().block_on(work)) }
}

/// Futures that run concurrently within one task.
pub(crate) enum FutureSet<T> {
    Unordered(FuturesUnordered<BoxFuture<'static, T>>),
    /// Polled in a fixed order, because tokio's watch channel wakes its receivers in a random one.
    Simulated(Vec<BoxFuture<'static, T>>),
}

impl<T> FutureSet<T> {
    pub(crate) fn new() -> Self {
        if SIMULATED.get().is_some() {
            Self::Simulated(Vec::new())
        } else {
            Self::Unordered(FuturesUnordered::new())
        }
    }

    pub(crate) fn push(&mut self, future: BoxFuture<'static, T>) {
        match self {
            Self::Unordered(all) => all.push(future),
            Self::Simulated(all) => all.push(future),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Unordered(all) => all.is_empty(),
            Self::Simulated(all) => all.is_empty(),
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new();
    }

    /// The output of a future that has completed, or `None` if the set is empty. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<T> {
        poll_fn(|context| match self {
            Self::Unordered(all) => all.poll_next_unpin(context),
            Self::Simulated(all) if all.is_empty() => Poll::Ready(None),
            Self::Simulated(all) => {
                for index in 0..all.len() {
                    if let Poll::Ready(output) = all[index].poll_unpin(context) {
                        drop(all.remove(index));
                        return Poll::Ready(Some(output));
                    }
                }
                Poll::Pending
            }
        })
        .await
    }
}
