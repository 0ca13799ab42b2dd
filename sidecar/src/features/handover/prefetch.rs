//! Fetches the state while the active revision still serves, so that a handover waits only for what changed.
//!
//! The newest snapshot comes first. If the volume is large, an active agent then takes another as a [`preparation`], and
//! that is fetched too. The handover's own restore makes the volume equal to its snapshot in any case, so a prefetch that
//! fails, times out or is killed only makes the pause longer.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{Handover, View, messages};
use crate::protocol::snapshot_key::SnapshotKey;
use crate::replica::ports::host::Incoming;
use crate::snapshot::manifest::AppState;
use crate::util::ambient::now_ms;

pub(super) mod preparation;

/// The least time that a preparation gets, which is as long as a pin may last. Commands do not wait for it.
const MIN_PREPARATION_TIMEOUT: Duration = Duration::from_secs(600);
/// How often to check that the provider is still there.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns whether this agent should still ask for the class.
pub(super) async fn run(replica: &mut dyn Incoming, handover: &Handover) -> bool {
    if !is_useful(&handover.view()) {
        return true;
    }
    let is_due = tokio::select! {
        biased;
        () = handover.wait(|view| !view.is_due(now_ms())) => false,
        () = Box::pin(fetch_all(replica, handover)) => true,
    };
    let trouble = messages::inactive(&handover.view());
    replica.set_inactive(trouble);
    is_due
}

/// A class that is new or has stopped serves nobody meanwhile, and a resync's verifier has a deadline.
fn is_useful(view: &View) -> bool {
    view.revisions.awaited_origin.is_none()
        && view.revisions.final_snapshot.is_none()
        && view.offer().is_none()
}

async fn fetch_all(replica: &mut dyn Incoming, handover: &Handover) {
    let limit = handover.view().timeout();
    let newest = async {
        // The handover's snapshot builds on an earlier one, and a member copies only one at a time.
        handover.snapshots.wait_for_imports().await;
        fetch(replica, handover, None).await;
    };
    if timeout(limit, newest).await.is_err() {
        tracing::warn!(
            ?limit,
            "the prefetch exceeded rollout.timeout; the handover fetches the rest in its pause"
        );
    }
    // A resync names its own provider.
    if !replica.has_volume()
        || handover.view().resync_for_release().is_some()
        || !preparation::ask(handover).await
    {
        return;
    }
    let limit = limit.max(MIN_PREPARATION_TIMEOUT);
    match timeout(limit, fetch_prepared(replica, handover)).await {
        Ok(true) => {}
        Ok(false) => {
            tracing::warn!("no active pod has prepared the handover; its pause grows with the state")
        }
        Err(_) => {
            tracing::warn!(?limit, "the handover was not prepared in time; its pause grows with the state")
        }
    }
}

/// Returns whether the snapshot that it has fetched still has its provider.
async fn fetch_prepared(replica: &mut dyn Incoming, handover: &Handover) -> bool {
    let is_current = |key: SnapshotKey| {
        handover.view().preparation.stored().is_some_and(|(position, _)| position == key.position)
    };
    loop {
        replica.set_inactive(Some(messages::preparing()));
        let Some(key) = preparation::wait_for_snapshot(handover).await else { return false };
        let copied = async {
            handover.snapshots.wait_until_stored(key).await;
            // The voters would otherwise copy it in the pause, as part of the origin.
            handover.snapshots.wait_until_durable(key).await;
        };
        let mut copied = std::pin::pin!(copied);
        while timeout(POLL_INTERVAL, &mut copied).await.is_err() && is_current(key) {}
        if is_current(key) {
            fetch(replica, handover, Some(key)).await;
        }
        if is_current(key) {
            return true;
        }
    }
}

/// Fetches the `wanted` snapshot, or else the newest.
async fn fetch(replica: &mut dyn Incoming, handover: &Handover, wanted: Option<SnapshotKey>) {
    if !replica.has_volume() {
        return;
    }
    // An unavailable store is reported elsewhere.
    let candidates = handover.snapshots.candidates().await.unwrap_or_default();
    let found = candidates.iter().find(|snapshot| wanted.is_none_or(|key| snapshot.manifest.key() == key));
    let Some(snapshot) = found else { return };
    let key = snapshot.manifest.key();
    // An archive is always extracted in full.
    let has_blocks = matches!(snapshot.manifest.state, AppState::Blocks(_));
    if !has_blocks || handover.view().prefetched == Some(key) {
        return;
    }
    let position = key.position;
    let started = Instant::now();
    replica.set_inactive(Some(messages::prefetching(position)));
    match replica.prefetch(snapshot).await {
        Ok(()) => tracing::info!(%position, took = ?started.elapsed(), "prefetched a snapshot"),
        Err(error) => {
            tracing::warn!(%position, %error, "cannot prefetch a snapshot; the handover fetches it in its pause");
        }
    }
    handover.change(|view| view.prefetched = Some(key));
}
