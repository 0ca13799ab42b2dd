//! Asks the active agents for a [snapshot ahead of the handover](crate::snapshot::ahead).
//!
//! ```text
//!   Prepare ─▶ Preparing, from each active agent ─▶ a round ─▶ Preparing(Stored), from its winner ─▶ prefetch ─▶ Begin
//! ```
//!
//! The request is repeated until the handover begins. Without it, the winner soon releases its pins.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::{sleep, timeout};

use crate::features::handover::{Handover, View};
use crate::protocol::note::{HandoverNote, Readiness};
use crate::protocol::snapshot_key::SnapshotKey;

const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait for the first reply. Earlier releases send none.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for an agent that is able, after one that is not.
const REPLY_SPREAD: Duration = Duration::from_millis(250);
/// The snapshots that may be requested, if their providers go away.
const MAX_REQUESTS: u32 = 3;

/// Returns whether any active agent takes part.
pub(super) async fn ask(handover: &Handover) -> bool {
    let from = {
        let view = handover.view();
        view.preparation.request().map_or(view.next, |request| request.from)
    };
    handover.append(HandoverNote::Prepare { from }).await;
    let _ = timeout(REPLY_TIMEOUT, handover.wait(|view| view.preparation.replies().next().is_some())).await;
    timeout(REPLY_SPREAD, handover.wait(is_any_able)).await.is_ok()
}

/// Repeats the request. Runs until dropped.
pub(in crate::features::handover) async fn renew(handover: &Handover) {
    loop {
        sleep(RENEW_INTERVAL).await;
        let request = handover.view().preparation.request();
        let is_wanted = is_any_able(&handover.view()) && !handover.is_open();
        if let Some(request) = request.filter(|_| is_wanted) {
            handover.append(HandoverNote::Prepare { from: request.from }).await;
        }
    }
}

fn is_any_able(view: &View) -> bool {
    view.preparation.replies().any(|(_, readiness)| readiness != Readiness::Unable)
}

/// Returns `None` if no agent can store the snapshot. The caller applies the timeout.
pub(super) async fn wait_for_snapshot(handover: &Handover) -> Option<SnapshotKey> {
    let mut requests = 1;
    let mut was_orphaned = false;
    loop {
        let has_ended = |view: &View| view.preparation.stored().is_some() || !is_any_able(view);
        if timeout(RENEW_INTERVAL, handover.wait(has_ended)).await.is_ok() {
            return handover.view().preparation.stored().map(|(position, _)| SnapshotKey::at(position));
        }
        let newest =
            handover.snapshots.candidates().await.ok()?.first().map(|newest| newest.manifest.id.position);
        // A reply may follow its snapshot, so this must be seen twice.
        let is_orphaned = is_orphaned(&handover.view(), newest);
        if is_orphaned && was_orphaned {
            if requests == MAX_REQUESTS {
                return None;
            }
            requests += 1;
            was_orphaned = false;
            let from = handover.view().next;
            handover.append(HandoverNote::Prepare { from }).await;
            let _ = timeout(REPLY_TIMEOUT, handover.wait(is_any_able)).await;
        } else {
            was_orphaned = is_orphaned;
        }
    }
}

/// Whether the `newest` snapshot satisfies the request, although no agent offers to build on it.
fn is_orphaned(view: &View, newest: Option<Position>) -> bool {
    let is_provider = |readiness| matches!(readiness, Readiness::Taking | Readiness::Stored(_));
    view.preparation.request().is_some_and(|request| newest >= Some(request.from))
        && !view.preparation.replies().any(|(_, readiness)| is_provider(readiness))
}
