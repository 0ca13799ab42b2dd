//! Subscriptions, which send a class's events to another class or to an HTTP endpoint.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http::uri::PathAndQuery;
use serde::{Deserialize, Serialize};

use crate::attributes::{TYPE_OUTCOME, TYPE_RESERVED};
use crate::command::Command;
use crate::pattern::{can_surely_match, surely_matches};
use crate::position::Position;
use crate::spelling::may_reach;

mod request;

pub use request::{Action, HandledRequest, Request};

/// The longest chain of commands that one client's command can cause.
pub const MAX_HOPS: u32 = 16;
/// The status of a [`Refusal`] for exceeding [`MAX_HOPS`].
pub const LOOP_STATUS: u16 = 508;
/// The status of a [`Refusal`] of an event that was never sent, because the application's response was not usable.
pub const UNSENT_STATUS: u16 = 0;
/// The status of a [`Refusal`] of an event that may have been delivered. It can mean "already done" or "locked".
pub const CONFLICT_STATUS: u16 = 409;
/// The most secrets with which one request is signed.
const MAX_SIGNING_KEYS: usize = 4;
const SECRET_PREFIX: &str = "whsec_";

/// A subscription in the settings of the class whose events it selects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Subscription {
    /// The methods of the requests whose events are selected. Empty selects every command.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
    /// Their path prefix. See [`surely_matches`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path_prefix: Option<String>,
    /// The prefix matches every [spelling](crate::spelling) of a path.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub any_spelling: bool,
    /// The first and last of each range of response statuses. Empty selects all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub statuses: Vec<(u16, u16)>,
    /// The types of the events. Empty selects all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub types: Vec<String>,
    /// The receiving class. Without one, the events go to the [`Webhook`] of the same name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
    /// The path to which a `replicate` class receives a POST.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The number of unsent events at which the engine refuses writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_backlog: Option<u64>,
}

impl Subscription {
    /// Returns whether the events of `command` are selected, if they have one of the [`Self::types`].
    pub fn selects(&self, command: &Command, status: u16) -> bool {
        self.selects_request(command) && self.selects_status(status)
    }

    /// Returns whether `command` has one of the methods and the path prefix.
    pub fn selects_request(&self, command: &Command) -> bool {
        let Some(request) = &command.request else {
            return self.methods.is_empty() && self.path_prefix.is_none();
        };
        let path = request.target.split('?').next().unwrap_or_default();
        let matches_path = if self.any_spelling { may_reach } else { surely_matches };
        let is_method = |method: &String| request.method.eq_ignore_ascii_case(method);
        (self.methods.is_empty() || self.methods.iter().any(is_method))
            && self.path_prefix.as_ref().is_none_or(|prefix| matches_path(prefix, path))
    }

    /// Returns whether a response has one of the statuses.
    pub fn selects_status(&self, status: u16) -> bool {
        self.statuses.is_empty()
            || self.statuses.iter().any(|(first, last)| (*first..=*last).contains(&status))
    }

    /// Returns a message for each filter that cannot match. It begins with the field's name.
    pub fn filter_errors(&self) -> Vec<&'static str> {
        let prefix = self.path_prefix.as_deref().unwrap_or("/");
        let checks = [
            (
                self.methods.iter().all(|method| http::Method::from_bytes(method.as_bytes()).is_ok()),
                "methods must be HTTP methods, such as POST",
            ),
            (
                prefix.starts_with('/') && !prefix.contains(['?', '#', ' ']) && prefix.is_ascii(),
                "pathPrefix must be a percent-encoded path that begins with /, without ? or #",
            ),
            (
                can_surely_match(prefix),
                "pathPrefix may only have wildcards for one whole segment, as in /users/*/orders",
            ),
            (
                self.statuses.iter().all(|(first, last)| (200..=*last).contains(first) && *last < 600),
                "statuses must be from 200 to 599, or one of 2xx, 3xx, 4xx and 5xx",
            ),
            (
                self.types.iter().all(|kind| !kind.is_empty() && !kind.contains('*')),
                "types must be exact CloudEvents types, without wildcards",
            ),
            (
                self.types.iter().all(|kind| kind == TYPE_OUTCOME || !kind.starts_with(TYPE_RESERVED)),
                "types selects events, not commands, and Decree's only event type is dev.decree.outcome",
            ),
        ];
        checks.into_iter().filter(|(is_valid, _)| !is_valid).map(|(_, error)| error).collect()
    }
}

/// Why events cannot be posted to `path`, if they cannot.
pub fn path_error(path: &str) -> Option<&'static str> {
    let is_valid = path.starts_with('/')
        && path.is_ascii()
        && !path.contains('#')
        && path.parse::<PathAndQuery>().is_ok();
    (!is_valid).then_some("path must be a percent-encoded path and query that begins with /")
}

/// Decodes a Standard Webhooks secret: base64, usually after `whsec_`.
pub fn signing_key(secret: &str) -> Option<Vec<u8>> {
    let secret = secret.trim().trim_end_matches('=');
    STANDARD_NO_PAD
        .decode(secret.strip_prefix(SECRET_PREFIX).unwrap_or(secret))
        .ok()
        .filter(|key| !key.is_empty())
}

/// Decodes one secret, or several that are separated by white space or commas.
///
/// Each of several needs its prefix. Otherwise a long key that was wrapped across lines would count as two.
pub fn signing_keys(text: &str) -> Option<Vec<Vec<u8>>> {
    let secrets: Vec<_> =
        text.split(|c: char| c.is_whitespace() || c == ',').filter(|secret| !secret.is_empty()).collect();
    let is_valid = match secrets.len() {
        1 => true,
        2..=MAX_SIGNING_KEYS => secrets.iter().all(|secret| secret.starts_with(SECRET_PREFIX)),
        _ => false,
    };
    if is_valid { secrets.into_iter().map(signing_key).collect() } else { None }
}

/// A subscription's HTTP endpoint. It is in the sidecar configuration, so a correction also applies to the backlog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Webhook {
    /// The upstream's name.
    pub upstream: String,
    /// The path and query after the upstream's URL.
    pub path: String,
    /// Events are kept, but not sent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// The file with the secrets for Standard Webhooks signatures. See [`signing_keys`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_secret: Option<String>,
    /// The body is the whole event in JSON, and not only its data.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub structured: bool,
    /// The agents append this to the log, unless that has a request with the same or a higher number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<Request>,
}

/// An event that was passed over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The command that caused it.
    pub cause: Position,
    /// The endpoint's status. For a class, [`LOOP_STATUS`], or 400 if the event is not a valid command. For
    /// either, [`UNSENT_STATUS`].
    pub status: u16,
    /// The log time of the refusal.
    pub time: i64,
    /// The event's number, if the subscription lists its refused events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<u64>,
}

/// What an agent knows about a subscription to its class's events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SubscriptionReport {
    /// The subscription's name.
    pub name: String,
    /// The number of events that have been appended to the log.
    pub events: u64,
    /// How many of them wait for the endpoint.
    pub backlog: u64,
    /// The backlog is at its bound.
    pub full: bool,
    /// How many of them were passed over, and have not been sent again.
    pub refused: u64,
    /// How many more were passed over at first, and have been queued or delivered since.
    pub resent: u64,
    /// The last of those.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_refusal: Option<Refusal>,
    /// The number of the refused event that holds back trimming, because the endpoint has accepted none since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tentative_refusal: Option<u64>,
    /// The last entry that became a command of the receiving class.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_command: Option<Position>,
    /// The log has the events of every command that this agent has applied.
    pub drained: bool,
    /// This agent sends the class's events to endpoints.
    pub sender: bool,
    /// Why the subscription has made no progress for some time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The number of the event that has this problem, if it can be skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_event: Option<u64>,
    /// The endpoint is not called until somebody resumes the subscription.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// The numbered request that the log has with the highest number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_request: Option<HandledRequest>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command;

    #[test]
    fn another_spelling_of_a_path_is_selected_only_with_any_spelling() {
        let request =
            command::Request { method: "POST".into(), target: "/Payments?a".into(), headers: vec![] };
        let command = Command { request: Some(request), ..Command::default() };
        let selects = |stored| serde_json::from_str::<Subscription>(stored).unwrap().selects(&command, 200);
        assert!(!selects(r#"{"pathPrefix": "/payments"}"#));
        assert!(selects(r#"{"pathPrefix": "/payments", "anySpelling": true}"#));
    }

    #[test]
    fn several_secrets_each_need_their_prefix() {
        for (text, count) in [
            ("YQ==\n", Some(1)),
            ("whsec_YQ== whsec_Yg", Some(2)),
            ("whsec_YQ==,\r\nwhsec_Yg==\r\n", Some(2)),
            ("whsec_YWFh\nYWFh", None),
            ("whsec_YQ== whsec_!", None),
            (" ", None),
        ] {
            assert_eq!(signing_keys(text).map(|keys| keys.len()), count, "{text:?}");
        }
    }
}
