//! Decides before each pass over the log whether this agent's revision may apply it, and waits while it may not.

use std::sync::Arc;

use decree_wire::heartbeat::Trouble;
use decree_wire::position::Position;
use decree_wire::rollout::Role;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::context::Context;
use super::halt::{Halt, POLL_INTERVAL};
use super::resume;
use super::schema::Checkpoint;
use crate::features::handover::{Handover, Holding, View};
use crate::protocol::revisions::Phase;
use crate::util::now_ms;

mod incoming;
mod messages;
mod outgoing;

pub(super) use incoming::after_restore;
pub(super) use messages::origin_missing;

/// Returns once the replica may restore a snapshot or continue from its checkpoint.
pub(super) async fn admit(context: &mut Context, stop: &CancellationToken) -> Result<(), Halt> {
    let Some(handover) = context.dispatcher.handover.clone() else { return Ok(()) };
    if !handover.view().is_used() {
        handover.change(|view| view.holding = Holding::StateOf(None));
        return Ok(());
    }
    stop.run_until_cancelled(async {
        catch_up(context, &handover).await?;
        while !try_to_join(context, &handover, stop).await? {
            let seen = handover.view().revisions.changed;
            let _ = timeout(POLL_INTERVAL, handover.wait(|view| view.revisions.changed != seen)).await;
        }
        context.save_revisions()
    })
    .await
    .ok_or(Halt::Stopped)?
}

fn has_state(context: &Context) -> bool {
    context.checkpointer.current().is_some() || context.is_volume_released()
}

/// Verifies the log, and reads it to its head unless the replica simply continues.
async fn catch_up(context: &mut Context, handover: &Handover) -> Result<(), Halt> {
    let expected = context.config.expected.borrow().clone();
    let lineage = resume::verify(&*context.log, expected, context.checkpointer.resume_point()).await?;
    let is_lost = context
        .revisions
        .as_ref()
        .is_some_and(|stored| *lineage.epoch_of(stored.revisions.changed) != stored.log);
    let is_new_epoch = context.dispatcher.lineage.as_ref().is_some_and(|known| *known != lineage);
    context.set_lineage(&lineage)?;
    if is_lost || is_new_epoch {
        handover.change(View::rewind);
    } else if has_state(context) && !handover.is_open() {
        return Ok(());
    }
    let head = resume::start_head(&*context.log).await?;
    while timeout(POLL_INTERVAL * 20, handover.wait(|view| view.next >= head)).await.is_err() {
        context.set_waiting(Some(messages::reading_revisions()));
    }
    Ok(())
}

/// Returns whether the agent is active or incoming now. Otherwise it reports why not.
async fn try_to_join(
    context: &mut Context,
    handover: &Handover,
    stop: &CancellationToken,
) -> Result<bool, Halt> {
    if !has_state(context) {
        context.check_instance()?;
        let interrupted = handover.view().incoming().map(|open| open.begin);
        if let Some(begin) = interrupted {
            handover.abort(begin, "the new pod's application or sidecar restarted").await;
        }
        handover.change(|view| {
            let is_admitted = view.revisions.admits(&view.own.revision);
            view.holding =
                if is_admitted { Holding::StateOf(view.revisions.began) } else { Holding::Nothing };
        });
    }
    let (role, trouble, is_needed, is_due) = {
        let view = handover.view();
        (view.role(), messages::inactive(&view), view.is_needed(), view.is_due(now_ms()))
    };
    if role == Role::Retired && !handover.view().was_retired {
        handover.change(|view| view.was_retired = true);
    }
    set_inactive(context, trouble);
    match role {
        Role::Active | Role::Incoming => Ok(true),
        Role::Retired if !is_needed => {
            context.dispatcher.set_problem(None);
            context.save_revisions().map(|()| false)
        }
        _ if has_state(context) => {
            context.observers.replay_check.forget_mismatch()?;
            Err(context.dispatcher.invalidate_state(messages::OUTDATED))
        }
        _ if is_due && !context.state.has_hold() => incoming::begin(context, handover, stop).await,
        _ => Ok(false),
    }
}

fn set_inactive(context: &Context, trouble: Option<Trouble>) {
    context.halts.update(|halts| {
        halts.inactive = trouble;
        halts.waiting = None;
    });
}

/// Does this agent's part where the replica has stopped for a handover, and waits for its end.
pub(super) async fn take_part(context: &mut Context, stop: &CancellationToken) -> Result<(), Halt> {
    let Some(handover) = context.dispatcher.handover.clone() else { return Ok(()) };
    let (role, open) = {
        let view = handover.view();
        (view.role(), view.revisions.open.clone())
    };
    let Some(open) = open else { return Ok(()) };
    context.save_revisions()?;
    let part = async {
        match (role, &open.phase) {
            (Role::Active, _) => outgoing::stop(context, &handover, open.begin).await,
            (Role::Incoming, Phase::Replaying) => {
                incoming::finish_replay(context, &handover, open.begin, stop).await
            }
            (Role::Incoming, _) => incoming::activate(context, &handover, open.begin, stop).await,
            _ => Ok(()),
        }
    };
    stop.run_until_cancelled(part).await.ok_or(Halt::Stopped)?
}

/// Continues with what the previous sidecar process knew.
pub(super) fn attach(context: &mut Context, handover: Arc<Handover>) {
    let stored = context.revisions.as_ref();
    let checkpoint = context.checkpointer.checkpoint();
    handover.change(|view| {
        view.adopt(stored, checkpoint.map_or(Position(0), Checkpoint::next));
        if stored.is_some() || checkpoint.is_some() {
            view.holding = Holding::StateOf(stored.and_then(|stored| stored.began));
        }
    });
    context.dispatcher.handover = Some(handover);
}
