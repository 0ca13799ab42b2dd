//! Stores and awaits the snapshot of a handover, which has its own vote instead of a round.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::{sleep, timeout};

use super::Snapshots;
use super::capture::Capture;
use super::error::Error;
use super::publish::Published;
use super::save::wait_for_events;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// These methods may be called from any runtime. Their callers apply the timeouts.
impl Snapshots {
    pub(crate) async fn store_confirmed(&self, capture: Capture) -> Result<(), Error> {
        let snapshots = self.clone();
        let stored = self.on_main_runtime(async move {
            wait_for_events(&capture).await?;
            Box::pin(snapshots.publish(Arc::new(capture), None)).await
        });
        match stored.await? {
            Published::Stored => Ok(()),
            Published::Lost => Err(Error::failed("another snapshot was stored at the same time")),
        }
    }

    /// Whether the last listing had a trusted snapshot of this class at `position`.
    pub(crate) fn has(&self, position: Position) -> bool {
        self.active().zip(self.catalog()).is_some_and(|(active, catalog)| {
            catalog.trusted_of(&active.settings.class).any(|manifest| manifest.id.position == position)
        })
    }

    /// Records that some agent has stored a snapshot at `position`.
    pub(crate) fn announce(&self, position: Position) {
        self.0.saved.send_replace(Some(position));
        self.0.stale.notify_one();
    }

    pub(crate) async fn wait_until_stored(&self, position: Position) {
        let mut catalog = self.0.catalog.subscribe();
        while !self.has(position) {
            if timeout(POLL_INTERVAL, catalog.changed()).await.is_err() {
                self.announce(position);
            }
        }
    }

    /// Records the newest snapshot of this class that every reachable member has.
    pub(crate) fn set_shared(&self, position: Option<Position>) {
        *self.0.shared.lock() = position;
    }

    /// Waits until the snapshot at `position` can outlive this member's volume.
    pub(crate) async fn wait_until_shared(&self, position: Position) {
        let is_local = self.settings().is_some_and(|settings| settings.stores_log && !settings.has_bucket());
        while is_local && *self.0.shared.lock() < Some(position) {
            self.announce(position);
            sleep(POLL_INTERVAL).await;
        }
    }
}
