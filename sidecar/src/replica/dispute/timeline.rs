//! One instance's recent digests and state hashes, by position.
//!
//! Agents vote at different positions. Two votes can be compared if no command lies between them. A state hash can arrive
//! any number of commands late, so the spans in which the state was checked outlive the others.

use std::collections::VecDeque;

use decree_wire::position::Position;

use crate::protocol::vote::Vote;

const MAX_SPANS: usize = 8192;
const MAX_STATES: usize = 32;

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
    /// Checked spans that have left `spans`, each with the start of its successor, newest first.
    old_spans: VecDeque<(Span, Position)>,
    /// The start of the span in which the last check began.
    checking: Option<Position>,
}

impl Timeline {
    /// Takes the next entry, and the digest after it.
    pub(crate) fn advance(&mut self, position: Position, digest: u32, may_change_state: bool) {
        if may_change_state || self.spans.back().is_none_or(|span| span.digest != digest) {
            if self.spans.len() == MAX_SPANS {
                self.evict();
            }
            self.spans.push_back(Span { start: position, digest });
        }
    }

    fn evict(&mut self) {
        if let Some(span) = self.spans.pop_front()
            && let Some(next) = self.spans.front()
            && (self.checking == Some(span.start)
                || self.states.iter().any(|(start, _)| *start == span.start))
        {
            self.push_old_span(span, next.start);
        }
    }

    /// Keeps the current span for the result of a check.
    pub(crate) fn begin_check(&mut self) {
        self.checking = self.spans.back().map(|span| span.start);
    }

    /// Whether a check can still give a result for the span that begins at `start`.
    pub(crate) fn may_get_state(&self, start: Position) -> bool {
        self.checking == Some(start) || self.spans.back().is_some_and(|span| span.start == start)
    }

    pub(crate) fn span_of(&self, position: Position) -> Option<Span> {
        let later = self.spans.partition_point(|span| span.start <= position);
        let Some(index) = later.checked_sub(1) else {
            let old = self.old_spans.iter().find(|(span, end)| (span.start..*end).contains(&position));
            return old.map(|(span, _)| *span);
        };
        self.spans.get(index).copied()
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
            self.push_state(span.start, vote);
        }
        is_new
    }

    /// Adds a vote on a position that is no later than the first span. Returns whether it has a state that was unknown.
    pub(crate) fn recall(&mut self, position: Position, vote: &Vote) -> bool {
        let Some(digest) = vote.digest_prefix() else { return false };
        if !vote.has_state() || self.states.iter().any(|(start, _)| *start == position) {
            return false;
        }
        if self.span_of(position).is_none() {
            self.push_old_span(Span { start: position, digest }, position.next());
        }
        self.push_state(position, vote.clone());
        true
    }

    fn push_state(&mut self, start: Position, vote: Vote) {
        self.states.truncate(MAX_STATES - 1);
        self.states.push_front((start, vote));
    }

    fn push_old_span(&mut self, span: Span, end: Position) {
        self.old_spans.truncate(MAX_STATES - 1);
        self.old_spans.push_front((span, end));
    }
}
