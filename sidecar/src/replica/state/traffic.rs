//! Tracks the application's requests other than deliveries, so that a busy application is not reported unhealthy.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// When the application last responded. Each request that awaits a response holds a reference.
#[derive(Debug, Default)]
pub(crate) struct Traffic(Arc<Mutex<Option<Instant>>>);

impl Traffic {
    pub(crate) fn track(&self) -> PassThroughGuard {
        PassThroughGuard(Arc::clone(&self.0))
    }

    /// Whether the application has responded since `then`, or is busy. It counts as busy only if its last response is
    /// more recent than `overdue`.
    pub(crate) fn responded_since(&self, then: Instant, overdue: Duration) -> bool {
        let is_pending = Arc::strong_count(&self.0) > 1;
        self.0.lock().is_some_and(|last| last >= then || is_pending && last.elapsed() < overdue)
    }
}

/// Guard for a pass-through request that awaits the application's response.
#[derive(Debug)]
pub struct PassThroughGuard(Arc<Mutex<Option<Instant>>>);

impl PassThroughGuard {
    /// Records that the application responded.
    pub fn responded(self) {
        *self.0.lock() = Some(Instant::now());
    }
}
