//! Checks that the elected agent may provide a handover's state.
//!
//! The election is a function of the log that every release must compute alike, so these rules abort instead.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::timeout;

use super::{Handover, View};
use crate::protocol::vote::Vote;

/// How long an agent without the state check's route waits for the remaining votes.
const VOTE_TIMEOUT: Duration = Duration::from_secs(5);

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
    let votes = open.votes();
    // A release may add the state check together with its route. The digests then decide.
    let is_route_new = votes.iter().all(|(_, vote)| vote.lacks_route());
    if !is_route_new && let Some(error) = vote.check_error(&view.own.agent) {
        return Some(error);
    }
    let is_seconded = votes.iter().filter(|(_, other)| other == vote).count() > 1;
    if is_seconded || open.request.resync.is_some() { None } else { dispute }
}
