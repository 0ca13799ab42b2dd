//! Limits what a leader has in flight to all lagging followers together.
//!
//! Followers that keep up are sent the same entries, and share their buffers. Each lagging one needs other entries from
//! the disk, so they take turns.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};

/// The budget of all lagging followers, in MiB.
pub(super) const BUDGET_MIB: u32 = 8;
/// A larger batch counts as this size, so that one follower never takes the whole budget with it.
const MAX_BATCH_MIB: u32 = BUDGET_MIB / 2;
/// How long a batch without a response counts, so that stalled followers do not stop the others.
pub(super) const HOLD_TIMEOUT: Duration = Duration::from_secs(1);

/// The budget that a leader's replication sessions share.
#[derive(Clone, Debug)]
pub(super) struct CatchUpBudget(Arc<Semaphore>);

impl Default for CatchUpBudget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BUDGET_MIB as usize)))
    }
}

/// One batch's part of the budget.
#[derive(Debug)]
pub(super) struct Turn {
    _permit: OwnedSemaphorePermit,
    expires: Instant,
}

impl CatchUpBudget {
    /// Waits in line for a batch of about `bytes`.
    pub(super) async fn turn(&self, bytes: usize) -> Option<Turn> {
        let mib = u32::try_from(bytes.div_ceil(1 << 20)).unwrap_or(u32::MAX).clamp(1, MAX_BATCH_MIB);
        let permit = self.0.clone().acquire_many_owned(mib).await.ok()?;
        Some(Turn { _permit: permit, expires: Instant::now() + HOLD_TIMEOUT })
    }
}

impl Turn {
    pub(super) fn expires(&self) -> Instant {
        self.expires
    }
}

/// Completes at `expiry`, if there is one.
pub(super) async fn expired(expiry: Option<Instant>) {
    match expiry {
        Some(expiry) => sleep_until(expiry).await,
        None => pending().await,
    }
}
