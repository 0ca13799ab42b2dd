//! A simulated endpoint, and the records of subscriptions.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use decree_wire::command::Command;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::subscription::Request;

use crate::features::handover::Handover;
use crate::features::subscriptions::{AgentFacts, Host, Response};
use crate::protocol::subscriptions::record::{Event, Record, Step};
use crate::replica::Handle;

/// An event of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectedEvent {
    pub cause: Position,
    pub idempotency_key: String,
    pub data: Bytes,
}

impl SelectedEvent {
    fn new(subscription: &str, event: &Event) -> Self {
        Self {
            cause: event.at.cause,
            idempotency_key: event.idempotency_key(subscription),
            data: event.content.data.clone(),
        }
    }
}

/// A record with the events of a range of commands, none of which has several.
#[derive(Clone, Debug)]
pub struct AppendedEvents {
    pub subscription: String,
    pub agent: String,
    pub causes: Range<Position>,
    pub events: Vec<SelectedEvent>,
}

impl AppendedEvents {
    /// Returns `None` for any other record.
    pub fn read(record: &Command) -> Option<Self> {
        let Record { subscription, agent, step } = Record::read(&Body::Command(record.clone()))?;
        let Step::Append(append) = step else { return None };
        let events = append.events.iter().map(|event| SelectedEvent::new(&subscription, event)).collect();
        Some(Self { subscription, agent, causes: append.from.cause..append.to.cause, events })
    }

    /// The causes of the record's events that are listed as refused instead of being sent.
    pub fn withheld(record: &Command) -> Vec<Position> {
        let Some(Record { step: Step::Append(append), .. }) = Record::read(&Body::Command(record.clone()))
        else {
            return Vec::new();
        };
        let withheld = append.events.iter().filter(|event| event.why_withheld().is_some());
        withheld.map(|event| event.at.cause).collect()
    }
}

/// The endpoints of all subscriptions, as one sidecar reaches them.
#[async_trait]
pub trait Endpoint: Send + Sync {
    /// Returns the status and `Retry-After`, or why there is no response.
    async fn post(&self, subscription: &str, event: SelectedEvent)
    -> Result<(u16, Option<Duration>), String>;

    /// The request in the subscription's configuration.
    fn request(&self, _subscription: &str) -> Option<Request> {
        None
    }
}

pub(super) struct SimulatedHost {
    pub(super) replica: Handle,
    pub(super) handover: Arc<Handover>,
    pub(super) endpoint: Box<dyn Endpoint>,
}

#[async_trait]
impl Host for SimulatedHost {
    fn facts(&self) -> AgentFacts {
        AgentFacts::of(&self.replica, Some(&self.handover))
    }

    fn may_have_delivered(&self, positions: Range<Position>) -> bool {
        self.replica.may_have_delivered(positions)
    }

    fn is_paused(&self, _: &str) -> bool {
        false
    }

    fn request(&self, subscription: &str) -> Option<Request> {
        self.endpoint.request(subscription)
    }

    async fn post(&self, subscription: &str, event: &Event) -> Result<Response, String> {
        assert_eq!(event.why_withheld(), None, "subscription {subscription} posted a withheld event");
        let (status, retry_after) =
            self.endpoint.post(subscription, SelectedEvent::new(subscription, event)).await?;
        Ok(Response { status, retry_after, ..Response::default() })
    }
}
