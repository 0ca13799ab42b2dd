//! What the agents have said about the snapshot that prepares a handover. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::Instant;

use crate::protocol::note::Readiness;

/// How long a request or a reply counts, unless it is repeated.
const LEASE: Duration = Duration::from_secs(10);
const MAX_REPLIES: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct PreparationState {
    request: Option<PreparationRequest>,
    replies: BTreeMap<String, (Readiness, Instant)>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PreparationRequest {
    /// The least position of the snapshot. Several new pods share the highest that any has asked for.
    pub(crate) from: Position,
    /// The entry that last repeated it.
    pub(crate) entry: Position,
    heard: Instant,
}

impl PreparationState {
    pub(super) fn observe_request(&mut self, from: Position, entry: Position) {
        let earlier = self.request().map(|request| request.from);
        if earlier < Some(from) {
            self.replies.clear();
        }
        let from = from.max(earlier.unwrap_or(from));
        self.request = Some(PreparationRequest { from, entry, heard: Instant::now() });
    }

    pub(super) fn observe_reply(&mut self, agent: String, from: Position, readiness: Readiness) {
        self.replies.retain(|_, (_, heard)| heard.elapsed() < LEASE);
        if self.request.is_some_and(|request| request.from == from) && self.replies.len() < MAX_REPLIES {
            self.replies.insert(agent, (readiness, Instant::now()));
        }
    }

    pub(crate) fn request(&self) -> Option<PreparationRequest> {
        self.request.filter(|request| request.heard.elapsed() < LEASE)
    }

    pub(crate) fn replies(&self) -> impl Iterator<Item = (&String, Readiness)> {
        let recent = self.replies.iter().filter(|(_, (_, heard))| heard.elapsed() < LEASE);
        recent.map(|(agent, (readiness, _))| (agent, *readiness))
    }

    /// The newest snapshot that is prepared, and the agent that has stored it.
    pub(crate) fn stored(&self) -> Option<(Position, &String)> {
        let stored = self.replies().filter_map(|(agent, readiness)| match readiness {
            Readiness::Stored(position) => Some((position, agent)),
            Readiness::Unable | Readiness::Willing | Readiness::Taking => None,
        });
        stored.max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_provider_counts_until_it_is_silent_or_a_later_snapshot_is_requested() {
        let mut state = PreparationState::default();
        let reply = |state: &mut PreparationState, from| {
            state.observe_reply("a".into(), Position(from), Readiness::Stored(Position(9)));
            state.stored().is_some()
        };
        state.observe_request(Position(5), Position(5));
        assert!(reply(&mut state, 5));
        state.observe_request(Position(4), Position(10));
        assert!(state.stored().is_some() && state.request().unwrap().from == Position(5));

        state.observe_request(Position(11), Position(11));
        assert!(!reply(&mut state, 5) && reply(&mut state, 11));
        tokio::time::advance(LEASE).await;
        assert!(state.stored().is_none() && state.request().is_none());
    }
}
