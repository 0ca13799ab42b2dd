//! The records in which the log holds a subscription's events and progress. No I/O.
//!
//! The payload is a version byte and a [`Record`] in postcard, so every field here is a format.

use decree_wire::attributes::{TYPE_SUBSCRIPTION, name};
use decree_wire::command::Command;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::events::cloud_event::CloudEvent;
use crate::log::NewEntry;
use crate::util::ambient::random_id;

const FORMAT: u8 = 1;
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
    /// It differs even between events to which an application has given the same ID.
    pub(crate) fn idempotency_key(&self, subscription: &str) -> String {
        let identity = [name::SOURCE, name::ID].map(|name| self.content.attribute(name));
        let hash =
            Sha256::digest(postcard::to_stdvec(&(subscription, self.at, identity)).unwrap_or_default());
        hash[..16].iter().map(|byte| format!("{byte:02x}")).collect()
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
    pub(crate) fn continues(&self, (cursor, sequence): (Cursor, u64)) -> bool {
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

impl Record {
    pub(crate) fn entry(&self) -> NewEntry {
        NewEntry::Command(Command {
            id: Some(random_id().to_string()),
            source: Some(SOURCE.into()),
            kind: Some(TYPE_SUBSCRIPTION.into()),
            content_type: Some("application/octet-stream".into()),
            // Serializing strings and numbers cannot fail.
            payload: postcard::to_extend(self, vec![FORMAT]).unwrap_or_default().into(),
            ..Command::default()
        })
    }

    pub(crate) fn read(body: &Body) -> Option<Self> {
        match body {
            Body::Command(command) if command.is_subscription_record() => {
                postcard::from_bytes(command.payload.strip_prefix(&[FORMAT])?).ok()
            }
            _ => None,
        }
    }
}
