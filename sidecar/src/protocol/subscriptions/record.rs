//! The records in which the log holds a subscription's events and progress. No I/O.
//!
//! The payload is a version byte and a [`Record`] in postcard, so every field here is a format. Version 2 adds
//! [`Step::Control`], which counts from protocol level 16.

use decree_wire::attributes::{RECORD_PREFIX, TYPE_SUBSCRIPTION, name};
use decree_wire::command::Command;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::shown::truncate;
use decree_wire::subscription::{Action, LOOP_STATUS, Request, UNSENT_STATUS};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::log::NewEntry;
use crate::protocol::cloud_event::CloudEvent;
use crate::util::ambient::random_id;

const FORMAT: u8 = 1;
const CONTROL_FORMAT: u8 = 2;
/// The attribute that says why an event is listed as refused without being sent.
const WITHHELD: &str = "decreewithheld";
/// The status that is reported for an event that is not a valid command.
const INVALID_STATUS: u16 = 400;
const SOURCE: &str = "/decree/subscriptions";

/// A place in a class's events: a command's position, and an index into the events that it caused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub(crate) cause: Position,
    pub(crate) index: u32,
}

impl Cursor {
    pub(crate) fn at(cause: Position) -> Self {
        Self { cause, index: 0 }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Event {
    pub(crate) at: Cursor,
    /// The number of subscriptions since a client's command, including this one.
    pub(crate) hops: u32,
    pub(crate) content: CloudEvent,
}

impl Event {
    /// Makes the event a report that the subscription may have missed others. It is listed, and not sent.
    pub(crate) fn withhold(&mut self, why: &str) {
        self.content.headers.push_attribute(WITHHELD, why);
    }

    pub(crate) fn release(&mut self) {
        self.content.headers.retain(|header| header.name.strip_prefix(RECORD_PREFIX) != Some(WITHHELD));
    }

    pub(crate) fn why_withheld(&self) -> Option<&str> {
        self.content.attribute(WITHHELD)
    }

    /// It differs even between events to which an application has given the same ID.
    pub(crate) fn idempotency_key(&self, subscription: &str) -> String {
        let identity = [name::SOURCE, name::ID].map(|name| self.content.attribute(name));
        let hash =
            Sha256::digest(postcard::to_stdvec(&(subscription, self.at, identity)).unwrap_or_default());
        hex::encode(&hash[..16])
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) subscription: String,
    /// The pod that appended it.
    pub(crate) agent: String,
    pub(crate) step: Step,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Step {
    Append(Append),
    Sent(Sent),
    Control(ControlStep),
}

/// Every selected event from one cursor up to another. For a class there is at most one, because it becomes a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Append {
    pub(crate) from: Cursor,
    pub(crate) to: Cursor,
    /// The number of the subscription's earlier events.
    pub(crate) sequence: u64,
    pub(crate) events: Vec<Event>,
}

impl Append {
    /// Whether it counts after the records that end at `cursor` and hold `sequence` events.
    pub(crate) fn continues(&self, cursor: Cursor, sequence: u64) -> bool {
        (self.from, self.sequence) == (cursor, sequence) && self.from < self.to
    }

    pub(crate) fn end(&self) -> (Cursor, u64) {
        (self.to, self.sequence + self.events.len() as u64)
    }
}

/// The endpoint has responded to the subscription's first `count` events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sent {
    pub(crate) count: u64,
    /// The entry with the last of them.
    pub(crate) entry: Position,
    /// That event's cause and the endpoint's status, if it refused the event.
    pub(crate) refusal: Option<(Position, u16)>,
}

/// What happens to an endpoint's events, other than being accepted in order.
///
/// An event is named by its number, counted from 1, and by the entry that holds it. Each resend has a new entry, so a
/// record that the log repeats cannot affect a later one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ControlStep {
    /// The event is passed over. It is tentative if the endpoint may yet turn out to refuse every event.
    Refuse { event: Refused, is_tentative: bool },
    /// The endpoint must not be called. It counts only if the last request is still the one at `after`.
    Stop { stop: Stop, after: Position },
    /// A request from the local API.
    Action(Action),
    /// A request from the configuration.
    Request(Request),
    /// The endpoint has refused the next event too, so this tentative refusal is withdrawn.
    Withdraw { number: u64 },
    /// A copy of an event that is to be sent again, which keeps it from being trimmed. `None` if it already is.
    Copy { number: u64, entry: Position, event: Option<Event> },
    /// The endpoint has accepted an event that was sent again.
    Resent { number: u64, entry: Position },
}

/// An event that was passed over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Refused {
    pub(crate) number: u64,
    pub(crate) entry: Position,
    pub(crate) cause: Position,
    pub(crate) reason: Reason,
    pub(crate) details: Option<Details>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Reason {
    /// The endpoint's status.
    Status(u16),
    Skipped,
    Withheld,
    /// It is not a valid command for the receiving class.
    Invalid,
    TooManyHops,
}

impl Reason {
    /// The status in reports.
    pub(crate) fn status(self) -> u16 {
        match self {
            Self::Status(status) => status,
            Self::Skipped | Self::Withheld => UNSENT_STATUS,
            Self::Invalid => INVALID_STATUS,
            Self::TooManyHops => LOOP_STATUS,
        }
    }
}

/// What a list shows about an event. Every field is short.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Details {
    pub(crate) id: String,
    pub(crate) kind: String,
    /// The start of the endpoint's response, or why the event was withheld.
    pub(crate) excerpt: String,
}

impl Details {
    pub(crate) fn of(event: &Event, excerpt: &str) -> Self {
        let attribute = |name| truncate(event.content.attribute(name).unwrap_or_default());
        let excerpt = event.why_withheld().unwrap_or(excerpt).to_owned();
        Self { id: attribute(name::ID), kind: attribute(name::TYPE), excerpt }
    }
}

/// A response after which the endpoint is not called until somebody resumes the subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stop {
    pub(crate) why: String,
    pub(crate) excerpt: String,
}

impl Record {
    pub(crate) fn entry(&self) -> NewEntry {
        let format = if matches!(self.step, Step::Control(_)) { CONTROL_FORMAT } else { FORMAT };
        NewEntry::Command(Command {
            id: Some(random_id().to_string()),
            source: Some(SOURCE.into()),
            kind: Some(TYPE_SUBSCRIPTION.into()),
            content_type: Some("application/octet-stream".into()),
            // Serializing strings and numbers cannot fail.
            payload: postcard::to_extend(self, vec![format]).unwrap_or_default().into(),
            ..Command::default()
        })
    }

    /// The command that has caused its first event, if it holds any.
    pub(crate) fn first_cause(&self) -> Option<Position> {
        match &self.step {
            Step::Append(append) => append.events.first().map(|event| event.at.cause),
            Step::Control(ControlStep::Copy { event, .. }) => event.as_ref().map(|event| event.at.cause),
            Step::Sent(_) | Step::Control(_) => None,
        }
    }

    pub(crate) fn read(body: &Body) -> Option<Self> {
        match body {
            Body::Command(command) if command.is_subscription_record() => {
                match command.payload.split_first()? {
                    (&(FORMAT | CONTROL_FORMAT), record) => postcard::from_bytes(record).ok(),
                    _ => None,
                }
            }
            _ => None,
        }
    }
}
