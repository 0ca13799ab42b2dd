//! Checks that the elected agent may provide a handover's state.
//!
//! The election is a function of the log that every release must compute alike, so these rules abort instead.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::timeout;

use super::{Handover, View};
use crate::protocol::vote::Vote;
use crate::replica::ports::host::Extent;

/// How long an agent without the state check's route waits for the remaining votes.
const VOTE_TIMEOUT: Duration = Duration::from_secs(5);

/// How much of the state the handover that began at `begin` handles in its pause.
pub(super) fn extent(view: &View, begin: Position) -> Extent {
    let is_prepared = view.open(begin).is_some_and(|open| open.request.provider.is_some());
    if is_prepared { Extent::Changes } else { Extent::Whole }
}

/// The agent that has prepared the next handover, if it has also answered the last roll call.
pub(super) fn prepared(view: &View) -> Option<String> {
    let (_, agent) = view.preparation.stored()?;
    let (answered, presence) = view.peers.get(agent)?;
    (Some(*answered) > view.roll_call && presence.can_vote && !presence.is_leaving).then(|| agent.clone())
}

/// Why this agent, which was elected with `vote`, must abort the handover. `dispute` describes its dispute, if any.
pub(super) async fn objection(
    dispute: Option<String>,
    handover: &Handover,
    begin: Position,
    vote: &Vote,
) -> Option<String> {
    if vote.lacks_route() {
        let is_complete =
            |view: &View| view.open(begin).is_none_or(|open| open.votes().len() >= open.request.voters);
        let _ = timeout(VOTE_TIMEOUT, handover.wait(is_complete)).await;
    }
    let view = handover.view();
    let open = view.open(begin)?;
    // The votes have no states, so only this agent's own round has shown that its state is the majority's.
    if open.request.provider.is_some() && !handover.snapshots.has_prepared() {
        return Some(format!("pod {} has restarted since it prepared the handover", view.own.agent));
    }
    let votes = open.votes();
    // A release may add the state check together with its route. The digests then decide.
    let is_route_new = votes.iter().all(|(_, vote)| vote.lacks_route());
    if !is_route_new && let Some(error) = vote.check_error(&view.own.agent) {
        return Some(error);
    }
    let is_seconded = votes.iter().filter(|(_, other)| other == vote).count() > 1;
    if is_seconded || open.request.resync.is_some() { None } else { dispute }
}
