//! The model of one subscription: its events in the log, and what its receiver has done with them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use decree_sidecar::simulation::SelectedEvent;
use decree_wire::position::Position;
use decree_wire::subscription::Request;

use crate::scenario::Route;

/// The endpoint responds to such an event with 422.
pub(crate) fn is_invalid(event: &SelectedEvent) -> bool {
    event.cause.0.is_multiple_of(17)
}

/// The endpoint responds to a repeat of such an event with 409, and to any other repeat with 200.
pub(crate) fn conflicts_if_repeated(event: &SelectedEvent) -> bool {
    event.cause.0.is_multiple_of(4)
}

/// How an endpoint responds to every event for a while.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Outage {
    #[default]
    Unavailable,
    /// It has another signing secret, and responds with 400.
    WrongSecret,
    /// It responds with 409, and does not take the event.
    Locked,
    Gone,
}

#[derive(Debug, Default)]
pub(crate) struct Feed {
    pub(crate) route: Route,
    /// The log has the events of the commands before this position.
    pub(crate) cursor: Position,
    /// Each event, after the position of its record.
    pub(crate) events: Vec<(Position, SelectedEvent)>,
    /// The commands whose clients were told that they succeeded.
    pub(crate) acknowledged: BTreeSet<Position>,
    /// The causes of the events that the receiver has accepted.
    pub(crate) accepted: BTreeSet<Position>,
    /// The causes of the events that the endpoint has refused since it last accepted one. The log must keep them.
    tentative: BTreeSet<Position>,
    /// The causes of the events whose refusal is final, or that somebody has skipped.
    ended: BTreeSet<Position>,
    /// A request to resend is not known to be in the log, so it may include the next refused event.
    pub(crate) is_resend_open: bool,
    /// The cause of the first event that got 409 as a repeat.
    pub(crate) first_conflict: Option<Position>,
    /// The causes of the events that only a resend releases.
    pub(crate) withheld: BTreeSet<Position>,
    /// The pod that made the last request.
    pub(crate) sender: Option<String>,
    pub(crate) outage: Outage,
    pub(crate) outage_end: Duration,
    /// The annotation's last value. It is never removed.
    pub(crate) request: Option<Request>,
    /// The log records every event as sent, so none may be repeated.
    pub(crate) is_settled: bool,
}

impl Feed {
    pub(crate) fn by_name(routes: &[Route]) -> BTreeMap<&'static str, Self> {
        routes.iter().map(|&route| (route.name, Self { route, ..Self::default() })).collect()
    }

    /// The first event that neither the endpoint nor a person has ended. No trim may delete it.
    pub(crate) fn unsent(&self) -> Option<&(Position, SelectedEvent)> {
        self.events.iter().find(|(_, event)| !self.is_finished(event.cause))
    }

    fn is_finished(&self, cause: Position) -> bool {
        [&self.accepted, &self.ended, &self.withheld].iter().any(|causes| causes.contains(&cause))
    }

    /// Whether the event was refused, skipped or withheld, so that it may be listed and overtaken.
    pub(crate) fn is_refused(&self, cause: Position) -> bool {
        [&self.tentative, &self.ended, &self.withheld].iter().any(|causes| causes.contains(&cause))
    }

    /// Records the endpoint's response to an event.
    pub(crate) fn observe_response(&mut self, cause: Position, status: u16) {
        match status {
            200 => {
                self.accepted.insert(cause);
                self.ended.append(&mut self.tentative);
            }
            400 | 409 | 422 if self.is_resend_open => _ = self.ended.insert(cause),
            400 | 409 | 422 => _ = self.tentative.insert(cause),
            _ => {}
        }
    }

    pub(crate) fn skip(&mut self, number: u64, cause: Position) {
        self.ended.insert(cause);
        self.ask(&format!("skip {{}} {number}"));
    }

    /// The refusal of a resent event is final.
    pub(crate) fn resend_all(&mut self) {
        self.ended.append(&mut self.tentative);
        self.is_resend_open = true;
        self.ask("resend {} all");
    }

    /// Checks that a request has one of the log's events exactly, and overtakes only those that it may.
    pub(crate) fn check_post(&self, posted: &SelectedEvent) -> Result<(), String> {
        if self.is_settled {
            return Err("although every event was recorded as sent".into());
        }
        let logged = self.events.iter().map(|(_, event)| event).find(|event| event.cause == posted.cause);
        if logged != Some(posted) {
            return Err(format!("instead of {logged:?}"));
        }
        if self.withheld.contains(&posted.cause) && self.request.is_none() {
            return Err("although it is withheld".into());
        }
        let is_waiting = |cause| !self.accepted.contains(&cause) && !self.is_refused(cause);
        match self.events.iter().find(|(_, event)| is_waiting(event.cause)) {
            Some((_, earlier)) if earlier.cause < posted.cause => Err(format!("before {earlier:?}")),
            _ => Ok(()),
        }
    }

    /// Sets the annotation to the next number and `action`, with the subscription's name in place of `{}`.
    pub(crate) fn ask(&mut self, action: &str) {
        let number = self.request.as_ref().map_or(0, |request| request.number) + 1;
        let text = format!("{number} {}", action.replace("{}", self.route.name));
        tracing::info!("the annotation asks for {text}");
        self.request = Request::parse(&text).map(|(_, request)| request);
    }
}
