//! The active agents' part in a handover: they vote, and one of them takes the snapshot.

use decree_wire::position::Position;

use super::resync::why_not_chosen;
use super::{Handover, Holding, View, provider};
use crate::protocol::note::HandoverNote;
use crate::protocol::revisions::{OpenHandover, Phase};
use crate::protocol::snapshot_key::SnapshotKey;
use crate::replica::Halt;
use crate::replica::ports::host::Outgoing;

pub(super) mod preparation;

/// Returns once the handover that began at `begin` has ended.
pub(super) async fn stop(
    replica: &mut dyn Outgoing,
    handover: &Handover,
    begin: Position,
) -> Result<(), Halt> {
    replica.check_at_checkpoint()?;
    let part = async {
        if is_voter(replica, handover, begin).await {
            vote_and_save(replica, handover, begin).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = handover.wait(|view| view.open(begin).is_none()) => {}
        () = part => {}
    }
    replica.set_idle();
    let has_kept_state = handover.view().holding == Holding::StateOf(Some(begin));
    if has_kept_state {
        replica.forget_differences()?;
    }
    Ok(())
}

/// Whether this agent votes. It aborts a resync that names it, but whose state it no longer has.
async fn is_voter(replica: &dyn Outgoing, handover: &Handover, begin: Position) -> bool {
    let objection = {
        let view = handover.view();
        let Some(request) = view.open_resync() else { return true };
        if request.pod != view.own.agent {
            return false;
        }
        why_not_chosen(&view, request, replica.instance_tag())
    };
    if let Some(why) = &objection {
        handover.abort(begin, why).await;
    }
    objection.is_none()
}

async fn vote_and_save(replica: &mut dyn Outgoing, handover: &Handover, begin: Position) {
    let agent = handover.view().own.agent.clone();
    let extent = provider::extent(&handover.view(), begin);
    let Some((position, vote)) = replica.vote(extent).await else { return };
    handover.announce(begin, HandoverNote::Stopped { begin, position, vote: vote.0.clone() }).await;
    let elected = Phase::Saving(agent, position);
    handover.wait(|view: &View| view.open(begin).is_some_and(|open| open.phase == elected)).await;
    let objection = handover.view().objection_to_position(begin);
    if let Some(why) = objection {
        return handover.abort(begin, &why).await;
    }
    if let Some(why) = provider::objection(replica.dispute(), handover, begin, &vote).await {
        return handover.abort(begin, &why).await;
    }
    let key = handover.view().revisions.outgoing_snapshot(position);
    // A class that is blocked right after an earlier handover's position still has that snapshot.
    if !handover.snapshots.has(key)
        && let Err(error) = replica.save(&vote, key, extent).await
    {
        return handover.abort(begin, &format!("cannot take the snapshot: {error}")).await;
    }
    // An application without commands may have restarted unnoticed.
    if !is_voter(replica, handover, begin).await {
        return;
    }
    if handover.view().open(begin).is_some_and(OpenHandover::is_unverified_resync) {
        complete_resync(handover, begin, key).await;
    } else {
        handover.announce(begin, HandoverNote::Saved { begin }).await;
    }
}

/// Activates the resync of a class that has no other agent. Later ones need the snapshot, so it must be durable first.
async fn complete_resync(handover: &Handover, begin: Position, key: SnapshotKey) {
    handover.snapshots.wait_until_durable(key).await;
    handover.change(|view| view.provided_for = Some(begin));
    let address = handover.view().own.address.clone();
    handover.announce(begin, HandoverNote::Activate { begin, origin: Some(key.position), address }).await;
}
