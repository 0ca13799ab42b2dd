//! The part of a new revision, or of a resync's verifier, in a handover: it asks for the class, gets its state, and becomes active.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{Handover, Holding, Replay, View, messages, prefetch, provider};
use crate::protocol::note::{HandoverNote, Request};
use crate::protocol::revisions::Phase;
use crate::protocol::snapshot_key::SnapshotKey;
use crate::replica::ports::host::Incoming;
use crate::replica::{Halt, POLL_INTERVAL};
use crate::snapshot::error::Error;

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
    let asking = async {
        if !prefetch::run(replica, handover).await {
            return None;
        }
        handover.change(|view| view.is_prepared = true);
        ask_for_class(handover).await
    };
    let begin = tokio::select! {
        biased;
        begin = Box::pin(asking) => begin,
        () = prefetch::preparation::renew(handover) => None,
    };
    handover.change(|view| view.is_prepared = false);
    let Some(begin) = begin else { return Ok(false) };
    tracing::info!(%begin, "a handover to this agent began");
    handover.change(|view| view.holding = Holding::StateOf(Some(begin)));
    let snapshot = async {
        let is_being_saved = |phase: &Phase| matches!(phase, Phase::Stopping | Phase::Saving(..));
        handover.wait(|view| view.open(begin).is_some_and(|open| !is_being_saved(&open.phase))).await;
        let Some(key) = handover.view().awaited_snapshot() else { return };
        let stored = handover.snapshots.wait_until_stored(key);
        if is_replay(handover, begin) {
            _ = timeout(FINAL_SNAPSHOT_TIMEOUT, stored).await;
        } else {
            stored.await;
        }
    };
    Ok(while_open(handover, begin, snapshot).await.is_some())
}

/// Returns the `Begin` entry, if this agent's request has won.
async fn ask_for_class(handover: &Handover) -> Option<Position> {
    let after = handover.view().revisions.changed;
    // Do not pause the class for a snapshot that cannot be fetched.
    let is_store_readable = handover.snapshots.candidates().await.is_ok();
    let offer = handover.view().offer().cloned();
    if let Some(offer) = offer.filter(|_| is_store_readable) {
        return handover.begin(offer.after, Request::default().with_resync(offer.request)).await;
    }
    let needs_majority = {
        let view = handover.view();
        view.revisions.awaited_origin.is_none() && view.resync_for_release().is_none()
    };
    let voters = if needs_majority { handover.roll_call().await? } else { Vec::new() };
    if !is_store_readable {
        return None;
    }
    let request = request(&handover.view())?;
    match request.resync.clone() {
        Some(resync) => handover.begin(after, request.with_resync(resync)).await,
        // A request that was withdrawn meanwhile leaves this agent without a roll call.
        None if !needs_majority && handover.view().revisions.awaited_origin.is_none() => None,
        None => {
            let provider = if voters.is_empty() { None } else { provider::prepared(&handover.view()) };
            handover.begin_with_voters(after, Request { provider, ..request }, &voters).await
        }
    }
}

/// What this agent asks for, without the number of voters. `None` if it no longer needs the class.
fn request(view: &View) -> Option<Request> {
    let starts_class = view.may_start_class();
    let generation = view.wanted().or(starts_class.then_some(0))?;
    (!view.is_admitted()).then(|| Request {
        revision: Some(view.own.revision.clone()),
        generation,
        code: view.revisions.follows_code().then(|| Box::new(view.own.code.clone())),
        stores_origin: starts_class || view.rollout.as_ref().is_some_and(|rollout| rollout.stores_origin),
        resync: if starts_class { None } else { view.resync_for_release().cloned() },
        ..Request::default()
    })
}

fn is_replay(handover: &Handover, begin: Position) -> bool {
    handover.view().open(begin).is_some_and(|open| open.phase == Phase::Replaying)
}

/// Whether an earlier process loaded a resync's snapshot. It may have stopped before it checked the state.
fn has_missed_check(view: &View, begin: Position) -> bool {
    view.open_resync().is_some() && view.resync.verified != Some(begin)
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
    replica: &mut dyn Incoming,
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
            // The other agents will replay the same commands from the migrated state.
            if open.request.stores_origin && origin.is_some() {
                let prepared = stop.run_until_cancelled(prepare_origin(replica, handover, open.begin)).await;
                if !prepared.ok_or(Halt::Stopped)?? {
                    return Err(Halt::Handover);
                }
            }
            replica.set_start_head(open.begin.next());
            return Ok(());
        }
        // There is no snapshot yet. The replica stops at the log's first settings.
        Ok(()) if matches!(open.phase, Phase::Starting(_)) => return Ok(()),
        Ok(()) => {
            handover.change(|view| view.resync.verified = Some(open.begin));
            return Err(Halt::Handover);
        }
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
    // The old pod checks this too, but after a restart of its sidecar it may not have read the records.
    let objection = handover.view().objection_to_position(begin);
    if let Some(why) = objection {
        handover.abort(begin, &why).await;
        return Ok(());
    }
    let replay = *handover.replay.lock();
    let origin = match replay {
        Some(replay) if replay.begin == begin => replay.origin,
        _ if is_replay(handover, begin) || has_missed_check(&handover.view(), begin) => {
            handover.abort(begin, "the new pod's sidecar restarted").await;
            return Ok(());
        }
        _ => replica.position(),
    };
    // After a replay, the origin was stored before it.
    let is_ready = if origin == replica.position() {
        prepare_origin(replica, handover, begin).await?
    } else {
        wait_for_application(replica, handover, begin).await?
    };
    if !is_ready {
        return Ok(());
    }
    // No agent has applied the commands that waited, so they are not a replay.
    replica.set_start_head(replica.position().map_or(Position(0), Position::next));
    let address = handover.view().own.address.clone();
    handover.announce(begin, HandoverNote::Activate { begin, origin, address }).await;
    Ok(())
}

/// Waits until the application has started and migrated its state. Returns whether the handover is still open.
async fn wait_for_application(
    replica: &mut dyn Incoming,
    handover: &Handover,
    begin: Position,
) -> Result<bool, Halt> {
    let Some(healthy) = while_open(handover, begin, replica.wait_for_application()).await else {
        return Ok(false);
    };
    if healthy.is_err() {
        handover.abort(begin, "the new pod's application restarted after it got the state").await;
    }
    healthy.map(|()| true)
}

/// Waits for the application, and stores its state as the revision's origin if the handover asks for one. Returns whether
/// the handover is still open.
///
/// A migration may draw random values or read the clock, so no other agent of the revision may repeat it.
async fn prepare_origin(
    replica: &mut dyn Incoming,
    handover: &Handover,
    begin: Position,
) -> Result<bool, Halt> {
    if !wait_for_application(replica, handover, begin).await? {
        return Ok(false);
    }
    let stores_origin = handover.view().open(begin).is_some_and(|open| open.request.stores_origin);
    let (true, Some(position)) = (stores_origin, replica.position()) else { return Ok(true) };
    let key = SnapshotKey { position, origin_of: Some(begin) };
    // Without a release, a resync's origin is the snapshot that was just loaded.
    let is_loaded = handover.view().awaited_snapshot() == Some(key);
    let store = async {
        if !is_loaded && !handover.snapshots.has(key) {
            let extent = provider::extent(&handover.view(), begin);
            replica.save_origin(key, extent).await?;
        }
        handover.snapshots.wait_until_durable(key).await;
        Ok::<_, Error>(())
    };
    // A replay has no other timeout.
    let limit = handover.view().timeout();
    let stored = while_open(handover, begin, timeout(limit, store)).await;
    replica.set_idle();
    let why = match stored {
        None => return Ok(false),
        Some(Ok(Ok(()))) => return Ok(true),
        Some(Ok(Err(error))) => format!("cannot take the new revision's first snapshot: {error}"),
        Some(Err(_)) => {
            format!("the new revision's first snapshot was not stored and copied within {limit:?}")
        }
    };
    handover.abort(begin, &why).await;
    Ok(false)
}

/// Activates a revision that has replayed another's commands, once the differences are accepted if there are any.
pub(super) async fn finish_replay(
    replica: &mut dyn Incoming,
    handover: &Handover,
    begin: Position,
) -> Result<(), Halt> {
    let has_ended = |view: &View| view.open(begin).is_none();
    let is_strict = handover.view().revisions.follows_code();
    while let Some(what) = replica.difference_up_to(begin, is_strict) {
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
