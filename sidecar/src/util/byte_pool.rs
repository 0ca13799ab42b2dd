//! Counts the bytes that several buffers hold together.
//!
//! Unlike with a semaphore, each caller states how full the pool may be, and a caller that waits blocks no other.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

#[derive(Clone, Debug, Default)]
pub(crate) struct BytePool(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    used: AtomicUsize,
    released: Notify,
}

impl BytePool {
    /// Returns an empty share.
    pub(crate) fn share(&self) -> Share {
        Share { pool: self.0.clone(), bytes: 0 }
    }
}

/// One buffer's part of a pool. It is released on drop.
#[derive(Debug)]
pub(crate) struct Share {
    pool: Arc<Inner>,
    bytes: usize,
}

impl Share {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds `bytes`, unless the pool already holds more than `max_used`.
    pub(crate) fn try_grow(&mut self, bytes: usize, max_used: usize) -> bool {
        let add = |used| (used <= max_used).then_some(used + bytes);
        let has_grown = self.pool.used.fetch_update(Ordering::SeqCst, Ordering::SeqCst, add).is_ok();
        if has_grown {
            self.bytes += bytes;
        }
        has_grown
    }

    /// Waits until [`Self::try_grow`] succeeds. Cancel safe. The caller limits the time.
    pub(crate) async fn grow(&mut self, bytes: usize, max_used: usize) {
        let pool = self.pool.clone();
        loop {
            let released = pool.released.notified();
            if self.try_grow(bytes, max_used) {
                return;
            }
            released.await;
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.pool.used.fetch_sub(self.bytes, Ordering::SeqCst);
            self.pool.released.notify_waiters();
        }
    }
}
