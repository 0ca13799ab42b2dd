//! The active agents' part in a handover: they vote, and one of them takes the snapshot.

use decree_wire::position::Position;

use crate::features::handover::{Handover, View};
use crate::protocol::note::HandoverNote;
use crate::protocol::revisions::Phase;
use crate::replica::capture::Round;
use crate::replica::context::Context;
use crate::replica::halt::Halt;

/// Returns once the handover that began at `begin` has ended.
pub(super) async fn stop(context: &mut Context, handover: &Handover, begin: Position) -> Result<(), Halt> {
    context.check_instance()?;
    context.check_past_skips()?;
    if !context.is_at_checkpoint() {
        return Err(context
            .dispatcher
            .invalidate_state("it may have applied a command after the handover's position"));
    }
    let part = async {
        let contradiction = context.observers.replay_check.contradiction();
        if let Some(round) = Round::at_checkpoint(context)
            && contradiction.is_none()
        {
            Box::pin(vote_and_save(round, handover, begin)).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = handover.wait(|view| view.open(begin).is_none()) => {}
        () = part => {}
    }
    context.dispatcher.set_working(false);
    Ok(())
}

async fn vote_and_save(mut round: Round<'_>, handover: &Handover, begin: Position) {
    let position = round.last.position;
    let agent = handover.view().own.agent.clone();
    let (vote, _) = round.vote().await;
    handover.announce(begin, HandoverNote::Stopped { begin, position, vote: vote.0.clone() }).await;
    let elected = Phase::Saving(agent, position);
    handover.wait(|view: &View| view.open(begin).is_some_and(|open| open.phase == elected)).await;
    match round.save(&vote).await {
        Ok(()) => handover.announce(begin, HandoverNote::Saved { begin }).await,
        Err(error) => handover.abort(begin, &format!("cannot take the snapshot: {error}")).await,
    }
}
