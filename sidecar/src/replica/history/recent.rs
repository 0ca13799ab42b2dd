//! Keeps fingerprints of the newest responses for heartbeats, so that a divergence can be traced to one command.

use std::collections::VecDeque;

use decree_wire::comparison::{MAX_REQUESTS, MAX_RESPONSES, ResponseFingerprint, Responses};
use decree_wire::position::Position;
use tokio::time::Instant;

/// The responses at the last [`MAX_RESPONSES`] positions.
#[derive(Debug, Default)]
pub(crate) struct RecentResponses {
    fingerprints: VecDeque<(Position, ResponseFingerprint, Instant)>,
    requests: VecDeque<(Position, String)>,
}

impl RecentResponses {
    /// Adds a response. Positions must increase.
    pub(crate) fn push(&mut self, position: Position, fingerprint: ResponseFingerprint, request: String) {
        while self.fingerprints.pop_front_if(|(at, ..)| at.0 + MAX_RESPONSES as u64 <= position.0).is_some() {
        }
        self.fingerprints.push_back((position, fingerprint, Instant::now()));
        if self.requests.len() == MAX_REQUESTS {
            self.requests.pop_front();
        }
        self.requests.push_back((position, request));
    }

    /// The responses that arrived at or after `start`, if any.
    pub(crate) fn since(&self, start: Instant) -> Option<Responses> {
        let mut recent = self.fingerprints.iter().filter(|(_, _, time)| *time >= start).peekable();
        let first = recent.peek()?.0;
        let mut fingerprints = Vec::new();
        for (position, fingerprint, _) in recent {
            fingerprints.resize(position.0.saturating_sub(first.0) as usize, ResponseFingerprint::NONE);
            fingerprints.push(*fingerprint);
        }
        let requests = self.requests.iter().filter(|(position, _)| *position >= first).cloned().collect();
        Some(Responses { first, fingerprints, requests })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_report_is_bounded_by_age_and_by_positions() {
        let mut recent = RecentResponses::default();
        let ok = ResponseFingerprint::new(200, [1, 2]);
        recent.push(Position(1), ok, "PUT /old".into());
        tokio::time::advance(Duration::from_secs(1)).await;
        let start = Instant::now();
        assert_eq!(recent.since(start), None);
        recent.push(Position(3), ok, "PUT /a".into());
        recent.push(Position(5), ok, "PUT /b".into());
        let responses = recent.since(start).unwrap();
        assert_eq!(responses.fingerprints, [ok, ResponseFingerprint::NONE, ok]);
        assert_eq!(responses.requests, [(Position(3), "PUT /a".into()), (Position(5), "PUT /b".into())]);

        for position in 6..5000 {
            recent.push(Position(position), ok, String::new());
        }
        let responses = recent.since(start).unwrap();
        assert_eq!((responses.fingerprints.len(), responses.requests.len()), (MAX_RESPONSES, MAX_REQUESTS));
        assert_eq!(responses.at(Position(4999)), Some(ok));
    }
}
