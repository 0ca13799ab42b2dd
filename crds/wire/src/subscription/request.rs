//! What a person can ask of a subscription to an endpoint. The log stores these types with postcard, so they are a format.

use serde::{Deserialize, Serialize};

/// Events are named by their number in the subscription, counted from 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// Passes over this event, which must be the next to be sent.
    Skip(u64),
    /// Sends these refused events again. Empty means all.
    Resend(Vec<u64>),
    /// Calls the endpoint again after it was stopped, or without waiting for the next retry.
    Resume,
}

/// An action in the configuration, where it stays after it was taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// A request counts only if this is higher than that of the subscription's last one, so it acts once.
    pub number: u64,
    /// What to do.
    pub action: Action,
}

/// A request that is in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandledRequest {
    /// The request.
    pub request: Request,
    /// Its log time.
    pub time: i64,
    /// Why it had no effect, if it had none.
    pub error: Option<String>,
}

impl Action {
    /// Parses a verb and its events: numbers with spaces or commas between them, or `all`.
    pub fn parse(verb: &str, events: &str) -> Option<Self> {
        let events: Vec<_> = events.split([' ', ',']).filter(|event| !event.is_empty()).collect();
        match (verb.to_ascii_lowercase().as_str(), events.as_slice()) {
            ("skip", [event]) => event.parse().ok().map(Self::Skip),
            ("resend", ["all"]) => Some(Self::Resend(Vec::new())),
            ("resend", [_, ..]) if events.len() <= Request::MAX_EVENTS => {
                events.iter().map(|event| event.parse().ok()).collect::<Option<_>>().map(Self::Resend)
            }
            ("resume", []) => Some(Self::Resume),
            _ => None,
        }
    }
}

impl Request {
    /// The forms that [`Self::parse`] accepts, for messages.
    pub const SYNTAX: &str = "`NUMBER skip SUBSCRIPTION EVENT`, `NUMBER resend SUBSCRIPTION all|EVENT...` or `NUMBER resume SUBSCRIPTION`";
    /// The most events that one action names.
    pub const MAX_EVENTS: usize = 100;

    /// Parses text such as `3 skip pay 17` into the subscription's name and the request.
    pub fn parse(text: &str) -> Option<(&str, Self)> {
        let words: Vec<_> = text.split_whitespace().collect();
        let [number, verb, subscription, events @ ..] = words.as_slice() else { return None };
        let action = Action::parse(verb, &events.join(" "))?;
        Some((subscription, Self { number: number.parse().ok()?, action }))
    }

    /// Records the request's result at a log time.
    #[must_use]
    pub fn handled(self, time: i64, error: Option<String>) -> HandledRequest {
        HandledRequest { request: self, time, error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_a_number_a_verb_a_subscription_and_the_events_that_the_verb_needs() {
        for (text, action) in [
            ("3 skip pay 17", Action::Skip(17)),
            (" 3 Resend pay all\n", Action::Resend(vec![])),
            ("3 resend pay 4, 5", Action::Resend(vec![4, 5])),
            ("3 resume pay", Action::Resume),
        ] {
            assert_eq!(Request::parse(text), Some(("pay", Request { number: 3, action })), "{text}");
        }
        for text in [
            "",
            "skip pay 17",
            "3 skip pay",
            "3 skip pay 1 2",
            "3 resend pay",
            "3 resend pay x",
            "-1 resume pay",
        ] {
            assert_eq!(Request::parse(text), None, "{text}");
        }
    }
}
