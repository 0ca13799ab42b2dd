//! Subscriptions, which send a class's events to another class or to an HTTP endpoint.

use serde::{Deserialize, Serialize};

use crate::command::Command;
use crate::pattern::surely_matches;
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
