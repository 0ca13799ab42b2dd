//! Subscriptions, which send a class's events to another class or to an HTTP endpoint.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http::uri::PathAndQuery;
use serde::{Deserialize, Serialize};

use crate::attributes::{TYPE_OUTCOME, TYPE_RESERVED};
use crate::command::Command;
use crate::pattern::{can_surely_match, surely_matches};
use crate::position::Position;

/// The longest chain of commands that one client's command can cause.
pub const MAX_HOPS: u32 = 16;
/// The status of a [`Refusal`] for exceeding [`MAX_HOPS`].
pub const LOOP_STATUS: u16 = 508;

/// A subscription in the settings of the class whose events it selects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Subscription {
    /// The methods of the requests whose events are selected. Empty selects every command.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
    /// Their path prefix. See [`surely_matches`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path_prefix: Option<String>,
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
    #[must_use]
    pub fn selects(&self, command: &Command, status: u16) -> bool {
        let request = command.request.as_ref();
        let path = request.and_then(|request| request.target.split('?').next());
        let is_method = |method: &String| request.is_some_and(|own| own.method.eq_ignore_ascii_case(method));
        (self.methods.is_empty() || self.methods.iter().any(is_method))
            && self.path_prefix.iter().all(|prefix| path.is_some_and(|path| surely_matches(prefix, path)))
            && (self.statuses.is_empty()
                || self.statuses.iter().any(|(first, last)| (*first..=*last).contains(&status)))
    }

    /// Returns a message for each filter that cannot match. It begins with the field's name.
    #[must_use]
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
#[must_use]
pub fn path_error(path: &str) -> Option<&'static str> {
    let is_valid = path.starts_with('/')
        && path.is_ascii()
        && !path.contains('#')
        && path.parse::<PathAndQuery>().is_ok();
    (!is_valid).then_some("path must be a percent-encoded path and query that begins with /")
}

/// Decodes a Standard Webhooks secret: base64, usually after `whsec_`.
#[must_use]
pub fn signing_key(secret: &str) -> Option<Vec<u8>> {
    let secret = secret.trim().trim_end_matches('=');
    STANDARD_NO_PAD.decode(secret.strip_prefix("whsec_").unwrap_or(secret)).ok().filter(|key| !key.is_empty())
}

/// A subscription's HTTP endpoint. It is in the sidecar configuration, so a correction also applies to the backlog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Webhook {
    /// The upstream's name.
    pub upstream: String,
    /// The path and query after the upstream's URL.
    pub path: String,
    /// Events are kept, but not sent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// The file with the secret for Standard Webhooks signatures.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_secret: Option<String>,
}

/// An event that was passed over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Refusal {
    /// The command that caused it.
    pub cause: Position,
    /// The endpoint's status. For a class, [`LOOP_STATUS`], or 400 if the event is not a valid command.
    pub status: u16,
    /// The log time of the refusal.
    pub time: i64,
}

/// What an agent knows about a subscription to its class's events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct SubscriptionReport {
    /// The subscription's name.
    pub name: String,
    /// The number of events that have been appended to the log.
    pub events: u64,
    /// How many of them wait for the endpoint.
    pub backlog: u64,
    /// The backlog is at its bound.
    pub full: bool,
    /// How many of them were passed over.
    pub refused: u64,
    /// The last of those.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_refusal: Option<Refusal>,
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
}
