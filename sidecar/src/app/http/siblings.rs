//! Coordinates the connections of commands that overlap.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::connection::{Connection, IDLE_TIMEOUT};
use crate::app::{Connected, HealthError};

/// A connection that is unused for this long counts as idle.
pub(super) const IDLE_THRESHOLD: Duration = Duration::from_millis(20);
/// Minimum time between two connections that are closed for their age.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(50);
/// How long a failed health check is reused.
const FAILURE_TTL: Duration = Duration::from_millis(100);

/// A client's keep-alive connection. It is locked while in use.
pub(super) type Slot = Mutex<Option<Connection>>;
type Health = Result<Connected, HealthError>;

/// All clients of one application, including the first.
#[derive(Debug, Default)]
pub(super) struct Siblings {
    slots: parking_lot::Mutex<Vec<Weak<Slot>>>,
    /// Held by the one caller of [`Self::unblock`] that does the work.
    unblocking: Mutex<()>,
    /// When a connection was last closed for its age.
    last_expiry: parking_lot::Mutex<Option<Instant>>,
    /// The latest shared health check, and when it expires.
    health: Mutex<Option<(Health, Instant)>>,
}

impl Siblings {
    pub(super) fn add(&self) -> Arc<Slot> {
        let slot = Arc::new(Mutex::new(None));
        let mut slots = self.slots.lock();
        slots.retain(|slot| slot.strong_count() > 0);
        slots.push(Arc::downgrade(&slot));
        slot
    }

    /// Closes the connections that have been idle for `idle_for`. Does not wait for a delivery in flight.
    pub(super) fn close_idle(&self, idle_for: Duration) {
        for slot in self.slots.lock().iter().filter_map(Weak::upgrade) {
            if let Ok(mut slot) = slot.try_lock() {
                slot.take_if(|connection| connection.idle_time() >= idle_for);
            }
        }
    }

    /// Whether the caller should close its expired connection now. Closing any one lets another client in, so the
    /// siblings take turns, and the cost of reconnecting does not grow with their number.
    pub(super) fn take_turn_to_expire(&self) -> bool {
        let mut last = self.last_expiry.lock();
        let is_due = last.is_none_or(|last| last.elapsed() >= EXPIRY_INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }

    /// Keeps closing idle connections, and never completes. Run it while waiting for a new connection's first response: a
    /// server with few workers may accept that connection only when another closes.
    pub(super) async fn unblock<T>(&self) -> T {
        if self.slots.lock().len() == 1 {
            return std::future::pending().await;
        }
        let _turn = self.unblocking.lock().await;
        loop {
            sleep(IDLE_THRESHOLD).await;
            self.close_idle(IDLE_THRESHOLD);
        }
    }

    /// Runs `check`, unless another sibling is running it or just has.
    pub(super) async fn share_check(&self, check: impl Future<Output = Health>) -> Health {
        let asked = Instant::now();
        let mut latest = self.health.lock().await;
        if let Some((health, _)) = latest.as_ref().filter(|(_, expires)| asked < *expires) {
            return health.clone();
        }
        let health = check.await;
        let ttl = if health.is_ok() { IDLE_TIMEOUT } else { FAILURE_TTL };
        *latest = Some((health.clone(), Instant::now() + ttl));
        health
    }
}
