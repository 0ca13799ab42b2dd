//! Stores and awaits the snapshots of a handover, which has its own vote instead of a round.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::Snapshots;
use super::capture::Capture;
use super::copies::Copies;
use super::error::Error;
use super::publish::Published;
use super::save::wait_for_events;
use super::volume_state::Priority;
use crate::protocol::snapshot_key::SnapshotKey;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// These methods may be called from any runtime. Their callers apply the timeouts.
impl Snapshots {
    pub(crate) async fn store_confirmed(&self, capture: Capture) -> Result<(), Error> {
        let snapshots = self.clone();
        let stored = self.on_main_runtime(async move {
            // An origin has no commands beyond the snapshot that it was made from, and a resync's holds its events.
            if capture.id.origin_of.is_none() {
                wait_for_events(&capture).await?;
            }
            Box::pin(snapshots.publish_with(Arc::new(capture), None, Priority::Urgent)).await
        });
        match stored.await? {
            Published::Stored => Ok(()),
            Published::Lost => Err(Error::failed("another snapshot was stored at the same time")),
        }
    }

    /// Whether the last listing had this snapshot of this class, and it is sound.
    pub(crate) fn has(&self, key: SnapshotKey) -> bool {
        self.active().zip(self.catalog()).is_some_and(|(active, catalog)| {
            catalog
                .of(&active.settings.class)
                .any(|manifest| manifest.key() == key && catalog.is_sound(manifest))
        })
    }

    /// Records that some agent has stored a snapshot.
    pub(crate) fn announce(&self, key: SnapshotKey) {
        self.0.saved.send_replace(Some(key));
        self.0.stale.notify_one();
    }

    pub(crate) async fn wait_until_stored(&self, key: SnapshotKey) {
        let mut catalog = self.0.catalog.subscribe();
        while !self.has(key) {
            if timeout(POLL_INTERVAL, catalog.changed()).await.is_err() {
                self.announce(key);
            }
        }
    }

    /// Waits until a member without a bucket has tried to copy all of the group's snapshots.
    pub(crate) async fn wait_for_imports(&self) {
        while self.is_on_members() && !self.0.copies.borrow().has_asked_leader {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn is_on_members(&self) -> bool {
        self.settings().is_some_and(|settings| settings.stores_log && !settings.has_bucket())
    }

    pub(crate) fn set_copies(&self, copies: Copies) {
        self.0.copies.send_replace(copies);
    }

    /// Whether a handover is waiting for [`Self::set_copies`].
    pub(crate) fn awaits_copies(&self) -> bool {
        self.0.copies.receiver_count() > 0
    }

    /// Waits until a snapshot can outlive this member's volume, even if all members of its class go away.
    pub(crate) async fn wait_until_shared(&self, key: SnapshotKey) {
        self.wait_for_copies(key, |copies| copies.on_all >= Some(key)).await;
    }

    /// Waits until a snapshot is as safe as a committed entry.
    pub(crate) async fn wait_until_durable(&self, key: SnapshotKey) {
        self.wait_for_copies(key, |copies| copies.on_majority.contains(&key)).await;
    }

    async fn wait_for_copies(&self, key: SnapshotKey, are_enough: impl Fn(&Copies) -> bool) {
        let is_local = self.is_on_members();
        let mut copies = self.0.copies.subscribe();
        while is_local && !are_enough(&copies.borrow_and_update()) {
            self.announce(key);
            let _ = timeout(POLL_INTERVAL, copies.changed()).await;
        }
    }
}
