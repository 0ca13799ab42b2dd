//! The active agents' part in a handover: they vote, and one of them takes the snapshot.

use decree_wire::position::Position;

use super::{Handover, View};
use crate::protocol::note::HandoverNote;
use crate::protocol::revisions::Phase;
use crate::replica::Halt;
use crate::replica::ports::host::Outgoing;

/// Returns once the handover that began at `begin` has ended.
pub(super) async fn stop(
    replica: &mut dyn Outgoing,
    handover: &Handover,
    begin: Position,
) -> Result<(), Halt> {
    replica.check_at_checkpoint()?;
    let part = async {
        vote_and_save(replica, handover, begin).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = handover.wait(|view| view.open(begin).is_none()) => {}
        () = part => {}
    }
    replica.set_idle();
    Ok(())
}

async fn vote_and_save(replica: &mut dyn Outgoing, handover: &Handover, begin: Position) {
    let agent = handover.view().own.agent.clone();
    let Some((position, vote)) = replica.vote().await else { return };
    handover.announce(begin, HandoverNote::Stopped { begin, position, vote: vote.0.clone() }).await;
    let elected = Phase::Saving(agent, position);
    handover.wait(|view: &View| view.open(begin).is_some_and(|open| open.phase == elected)).await;
    match replica.save(&vote).await {
        Ok(()) => handover.announce(begin, HandoverNote::Saved { begin }).await,
        Err(error) => handover.abort(begin, &format!("cannot take the snapshot: {error}")).await,
    }
}
