//! Freezes a member for quorum recovery.
//!
//! A frozen member sends no RPCs, serves none and appends nothing. Its log stays unchanged, so that the group
//! can be recovered from it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{RwLock, RwLockReadGuard};

/// A member's freeze state. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Freeze(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    frozen: AtomicBool,
    /// Read-locked by every operation in progress.
    operations: RwLock<()>,
}

/// A guard that keeps [`Freeze::freeze`] from completing until it is dropped.
#[derive(Debug)]
pub struct FreezeGuard<'a>(#[allow(dead_code)] RwLockReadGuard<'a, ()>);

impl Freeze {
    /// Acquires a guard for one Raft operation. Returns `None` if the member is frozen.
    pub async fn guard(&self) -> Option<FreezeGuard<'_>> {
        let guard = FreezeGuard(self.0.operations.read().await);
        (!self.is_frozen()).then_some(guard)
    }

    /// Whether the member is frozen.
    pub(crate) fn is_frozen(&self) -> bool {
        self.0.frozen.load(Ordering::SeqCst)
    }

    /// Freezes the member permanently and waits for operations in progress to finish.
    pub async fn freeze(&self) {
        // Reject new operations immediately, then drain the running ones.
        self.0.frozen.store(true, Ordering::SeqCst);
        drop(self.0.operations.write().await);
    }
}
