//! One instance's recent digests and state hashes, by position.
//!
//! Agents vote at different positions. Two votes can be compared if no command lies between them.

use std::collections::VecDeque;

use decree_wire::position::Position;

use crate::protocol::vote::Vote;

const MAX_SPANS: usize = 8192;
const MAX_STATES: usize = 8;

/// Consecutive entries after each of which the application has the same state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) start: Position,
    /// The first four bytes of the digest.
    pub(crate) digest: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Timeline {
    spans: VecDeque<Span>,
    /// The results of state checks with the starts of their spans, newest first.
    states: VecDeque<(Position, Vote)>,
}

impl Timeline {
    /// Takes the next entry, and the digest after it.
    pub(crate) fn advance(&mut self, position: Position, digest: u32, may_change_state: bool) {
        if may_change_state || self.spans.back().is_none_or(|span| span.digest != digest) {
            if self.spans.len() == MAX_SPANS {
                self.spans.pop_front();
            }
            self.spans.push_back(Span { start: position, digest });
        }
    }

    pub(crate) fn span_of(&self, position: Position) -> Option<Span> {
        let later = self.spans.partition_point(|span| span.start <= position);
        self.spans.get(later.checked_sub(1)?).copied()
    }

    /// This instance's vote, with the state if that was checked in `span`.
    pub(crate) fn vote(&self, span: Span) -> Vote {
        let checked = self.states.iter().find(|(start, _)| *start == span.start);
        checked.map_or_else(|| Vote::of_prefix(span.digest), |(_, vote)| vote.clone())
    }

    /// Adds the result of a state check. Returns whether the span had another one, or none.
    pub(crate) fn set_state(&mut self, span: Span, path: &str, hash: &str) -> bool {
        let vote = Vote::with_state(&Vote::of_prefix(span.digest).0, path, hash);
        let is_new = vote != self.vote(span);
        if is_new {
            self.states.truncate(MAX_STATES - 1);
            self.states.push_front((span.start, vote));
        }
        is_new
    }
}
