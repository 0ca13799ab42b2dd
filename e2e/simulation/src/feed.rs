//! The model of one subscription: its events in the log, and how many of them its endpoint has.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_sidecar::simulation::SelectedEvent;
use decree_wire::position::Position;

use crate::scenario::Route;

/// The endpoint responds to such an event with 422.
pub(crate) fn is_refused(event: &SelectedEvent) -> bool {
    event.cause.0.is_multiple_of(17)
}

#[derive(Debug, Default)]
pub(crate) struct Feed {
    pub(crate) route: Route,
    /// The log has the events of the commands before this position.
    pub(crate) cursor: Position,
    /// Each event, after the position of its record.
    pub(crate) events: Vec<(Position, SelectedEvent)>,
    /// How many of them the endpoint has accepted or refused.
    pub(crate) received: usize,
    /// The pod that made the last request.
    pub(crate) sender: Option<String>,
    pub(crate) outage_end: Duration,
    /// The log records every event as sent, so none may be repeated.
    pub(crate) is_settled: bool,
}

impl Feed {
    pub(crate) fn by_name(routes: &[Route]) -> BTreeMap<&'static str, Self> {
        routes.iter().map(|&route| (route.name, Self { route, ..Self::default() })).collect()
    }

    /// The next event that the endpoint needs.
    pub(crate) fn unsent(&self) -> Option<&(Position, SelectedEvent)> {
        self.events.get(self.received).filter(|_| self.route.receiver.is_none())
    }

    pub(crate) fn refused(&self) -> usize {
        self.events[..self.received].iter().filter(|(_, event)| is_refused(event)).count()
    }

    /// Whether a request repeats an earlier event exactly. Otherwise it must have the next one, under a new key.
    pub(crate) fn is_duplicate(&self, event: &SelectedEvent) -> Result<bool, String> {
        let mut received = self.events[..self.received].iter();
        let original = received.rfind(|(_, earlier)| earlier.idempotency_key == event.idempotency_key);
        match original.or(self.unsent()) {
            Some(_) if self.is_settled => Err("although every event was recorded as sent".into()),
            Some((_, expected)) if expected == event => Ok(original.is_some()),
            expected => Err(format!("instead of {expected:?}, after {} events", self.received)),
        }
    }
}
