//! The new revision's part in a handover: it asks for the class, gets its state, and becomes active.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{Handover, Holding, Replay, View, messages};
use crate::protocol::note::HandoverNote;
use crate::protocol::revisions::Phase;
use crate::replica::ports::host::Incoming;
use crate::replica::{Halt, POLL_INTERVAL};

/// How long to wait for the application before the revisions are checked again.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for the last active agents' snapshot before an older one is used.
const FINAL_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

/// Begins a handover to this agent, and waits for its snapshot. Returns whether the replica should restore it now.
pub(super) async fn begin(replica: &mut dyn Incoming, handover: &Handover) -> Result<bool, Halt> {
    // An application with a volume can start only once that is restored.
    if !replica.has_volume() {
        let Ok(started) = timeout(START_TIMEOUT, replica.wait_for_application()).await else {
            return Ok(false);
        };
        started?;
    }
    let snapshots = &handover.snapshots;
    let after = handover.view().revisions.changed;
    // Do not pause the class for a snapshot that cannot be fetched.
    let is_store_readable = snapshots.candidates().await.is_ok();
    let Some(voters) = handover.roll_call().await else { return Ok(false) };
    if !is_store_readable {
        return Ok(false);
    }
    let wanted = {
        let view = handover.view();
        if view.revisions.admits(&view.own.revision) {
            return Ok(false);
        }
        view.wanted().map(|generation| (view.own.revision.clone(), generation))
    };
    let Some(wanted) = wanted else { return Ok(false) };
    let Some(begin) = handover.begin(after, Some(wanted), &voters).await else { return Ok(false) };
    tracing::info!(%begin, voters = voters.len(), "a handover to this agent began");
    handover.change(|view| view.holding = Holding::StateOf(Some(begin)));
    let snapshot = async {
        if voters.is_empty() {
            let Some(position) = handover.view().revisions.final_snapshot else { return };
            _ = timeout(FINAL_SNAPSHOT_TIMEOUT, snapshots.wait_until_stored(position)).await;
        } else {
            handover
                .wait(|view| view.open(begin).is_some_and(|open| matches!(open.phase, Phase::Loading(_))))
                .await;
            let position = handover.view().origin().unwrap_or_default();
            snapshots.wait_until_stored(position).await;
        }
    };
    Ok(while_open(handover, begin, snapshot).await.is_some())
}

async fn while_open<T>(handover: &Handover, begin: Position, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = handover.wait(|view| view.open(begin).is_none()) => None,
        done = work => Some(done),
    }
}

/// Aborts a handover whose snapshot could not be `restored`, and otherwise goes on with it.
pub(super) async fn after_restore(
    replica: &dyn Incoming,
    handover: &Handover,
    restored: Result<(), Halt>,
    stop: &CancellationToken,
) -> Result<(), Halt> {
    let next = replica.position().map_or(Position(0), Position::next);
    // Only a class without handovers has not read this far.
    handover.change(|view| view.next = if view.is_used() { view.next } else { view.next.max(next) });
    let Some(open) = handover.view().incoming().cloned() else { return restored };
    let why = match &restored {
        Ok(()) if open.phase == Phase::Replaying => {
            let origin = replica.position();
            *handover.replay.lock() = Some(Replay { begin: open.begin, origin });
            if origin.is_some() && origin == handover.view().revisions.final_snapshot {
                // No agent has applied a later command, so there is nothing to replay.
                return Err(Halt::Handover);
            }
            replica.set_start_head(open.begin.next());
            return Ok(());
        }
        Ok(()) => return Err(Halt::Handover),
        Err(Halt::Wait(trouble) | Halt::Local(trouble) | Halt::Held(trouble) | Halt::Trimmed(trouble)) => {
            &trouble.message
        }
        Err(_) => "the new pod was interrupted while it loaded the snapshot",
    };
    stop.run_until_cancelled(handover.abort(open.begin, why)).await;
    let trouble = messages::inactive(&handover.view());
    replica.set_inactive(trouble);
    restored
}

/// Makes this agent's revision the active one, once its application is healthy with the state that it got.
pub(super) async fn activate(
    replica: &mut dyn Incoming,
    handover: &Handover,
    begin: Position,
) -> Result<(), Halt> {
    let is_replay = handover.view().open(begin).is_some_and(|open| open.phase == Phase::Replaying);
    let replay = *handover.replay.lock();
    let origin = match replay {
        Some(replay) if replay.begin == begin => replay.origin,
        _ if is_replay => {
            handover.abort(begin, "the new pod's sidecar restarted").await;
            return Ok(());
        }
        _ => replica.position(),
    };
    let Some(healthy) = while_open(handover, begin, replica.wait_for_application()).await else {
        return Ok(());
    };
    if let Err(halt) = healthy {
        handover.abort(begin, "the new pod's application restarted after it got the state").await;
        return Err(halt);
    }
    // No agent has applied the commands that waited, so they are not a replay.
    replica.set_start_head(replica.position().map_or(Position(0), Position::next));
    let address = handover.view().own.address.clone();
    handover.announce(begin, HandoverNote::Activate { begin, origin, address }).await;
    Ok(())
}

/// Activates a revision that has replayed another's commands, once the differences are accepted if there are any.
pub(super) async fn finish_replay(
    replica: &mut dyn Incoming,
    handover: &Handover,
    begin: Position,
) -> Result<(), Halt> {
    let has_ended = |view: &View| view.open(begin).is_none();
    while let Some(what) = replica.difference_up_to(begin) {
        let trouble = messages::replay_differs(&handover.view(), &what, replica.engine(), begin);
        replica.set_halted(Some(trouble));
        if timeout(POLL_INTERVAL, handover.wait(has_ended)).await.is_ok() {
            break;
        }
    }
    replica.set_halted(None);
    activate(replica, handover, begin).await?;
    if replica.position() == Some(begin) {
        // Later agents then need not repeat this replay.
        handover.snapshots.want(begin);
    }
    Ok(())
}
