//! Fetches the newest snapshot while the active revision still serves, so that a handover waits only for what changed.
//!
//! Nothing relies on the result. The handover's own restore compares the whole volume with its snapshot, so a prefetch
//! that fails, times out or is killed only makes the pause longer.

use tokio::time::{Instant, timeout};

use super::{Handover, View, messages};
use crate::replica::ports::host::Incoming;
use crate::snapshot::manifest::AppState;
use crate::util::ambient::now_ms;

/// Returns whether this agent should still ask for the class.
pub(super) async fn run(replica: &mut dyn Incoming, handover: &Handover) -> bool {
    if !is_useful(&handover.view()) {
        return true;
    }
    let limit = handover.view().timeout();
    let fetched = tokio::select! {
        biased;
        () = handover.wait(|view| !view.is_due(now_ms())) => None,
        fetched = timeout(limit, Box::pin(fetch(replica, handover))) => Some(fetched),
    };
    if let Some(Err(_)) = fetched {
        tracing::warn!(
            ?limit,
            "the prefetch exceeded rollout.timeout; the handover fetches the rest in its pause"
        );
    }
    let trouble = messages::inactive(&handover.view());
    replica.set_inactive(trouble);
    fetched.is_some()
}

/// A class that is new or has stopped serves nobody meanwhile, and a resync's verifier has a deadline.
fn is_useful(view: &View) -> bool {
    view.revisions.awaited_origin.is_none()
        && view.revisions.final_snapshot.is_none()
        && view.offer().is_none()
}

async fn fetch(replica: &mut dyn Incoming, handover: &Handover) {
    // The handover's snapshot builds on an earlier one, and a member copies only one at a time.
    handover.snapshots.wait_for_imports().await;
    if !replica.has_volume() {
        return;
    }
    // An unavailable store is reported elsewhere.
    let candidates = handover.snapshots.candidates().await.unwrap_or_default();
    let Some(newest) = candidates.first() else { return };
    let key = newest.manifest.key();
    // An archive is always extracted in full.
    let has_blocks = matches!(newest.manifest.state, AppState::Blocks(_));
    if !has_blocks || handover.view().prefetched == Some(key) {
        return;
    }
    let position = key.position;
    let started = Instant::now();
    replica.set_inactive(Some(messages::prefetching(position)));
    match replica.prefetch(newest).await {
        Ok(()) => tracing::info!(%position, took = ?started.elapsed(), "prefetched a snapshot"),
        Err(error) => {
            tracing::warn!(%position, %error, "cannot prefetch a snapshot; the handover fetches it in its pause");
        }
    }
    handover.change(|view| view.prefetched = Some(key));
}
