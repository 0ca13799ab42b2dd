//! Chooses the events of a command that a subscription gets. No I/O.

use decree_wire::attributes::name;
use decree_wire::command::Command;
use decree_wire::level::LogCapability;
use decree_wire::subscription::Subscription;

use crate::features::events::outbox::AppliedCommand;
use crate::features::events::records::{self, ERROR, FIRST_RESPONSE_LOST, Origin};
use crate::protocol::cloud_event::CloudEvent;
use crate::protocol::subscriptions::record::{Cursor, Event};

/// All events of one command.
pub(super) struct CommandEvents<'a> {
    origin: &'a Origin,
    applied: &'a AppliedCommand,
    hops: u32,
    events: Vec<CloudEvent>,
}

impl<'a> CommandEvents<'a> {
    pub(super) fn new(origin: &'a Origin, command: &Command, applied: &'a AppliedCommand) -> Self {
        let hops = command.extensions.get(name::HOPS).and_then(|hops| hops.parse::<u32>().ok());
        Self { origin, applied, hops: hops.unwrap_or(0).saturating_add(1), events: origin.records(applied) }
    }

    /// The events for a subscription that selects the command's request.
    ///
    /// If it gets none although it might have, it gets the outcome as a withheld event, so that somebody is told.
    pub(super) fn select(&self, subscription: &Subscription) -> Vec<Event> {
        let has_status = subscription.selects_status(self.applied.outcome.status);
        let has_type = |content: &CloudEvent| {
            let kind = content.attribute(name::TYPE).unwrap_or_default();
            subscription.types.is_empty() || subscription.types.iter().any(|listed| listed == kind)
        };
        let selected = (0..).zip(&self.events).filter(|(_, content)| has_status && has_type(content));
        let mut events: Vec<_> =
            selected.map(|(index, content)| self.event(index, content.clone())).collect();
        if events.is_empty()
            && LogCapability::EventControls.is_in(self.applied.level)
            && let Some(why) = self.why_events_may_be_missing()
        {
            let mut report = self.event(0, self.origin.outcome(self.applied, Some(why.to_owned())));
            report.withhold(why);
            events.push(report);
        }
        events
    }

    fn event(&self, index: u32, content: CloudEvent) -> Event {
        Event { at: Cursor { cause: self.applied.position, index }, hops: self.hops, content }
    }

    fn why_events_may_be_missing(&self) -> Option<&str> {
        if self.applied.is_redelivery {
            Some(FIRST_RESPONSE_LOST)
        } else if records::is_batch(self.applied) {
            self.events.first()?.attribute(ERROR)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::position::EngineName;
    use serde_json::{Value, json};

    use super::*;
    use crate::features::events::outbox::tests::applied;

    /// For each selected event, why it is withheld.
    fn select(applied: &AppliedCommand, subscription: Value) -> Vec<Option<String>> {
        let engine = EngineName { namespace: "shop".into(), name: "policy".into() };
        let origin = Origin { engine, class: "opa".into() };
        let events = CommandEvents::new(&origin, &Command::default(), applied);
        let selected = events.select(&serde_json::from_value(subscription).unwrap());
        selected.iter().map(|event| event.why_withheld().map(str::to_owned)).collect()
    }

    fn batch(level: u32, events: &Value) -> AppliedCommand {
        AppliedCommand { level, ..applied(7, "application/cloudevents-batch+json", events.to_string()) }
    }

    #[test]
    fn an_invalid_batch_is_withheld_from_a_subscription_with_types_from_its_level_on() {
        let paid = json!({"specversion": "1.0", "id": "e", "source": "/app", "type": "paid"});
        let invalid = json!([paid, {"tags": []}]);
        let why = "event 1: attributes must be strings, numbers or booleans";
        assert_eq!(select(&batch(16, &invalid), json!({"types": ["paid"]})), [Some(why.into())]);
        assert_eq!(select(&batch(16, &invalid), json!({})), [None]);
        assert_eq!(select(&batch(15, &invalid), json!({"types": ["paid"]})), []);
        assert_eq!(select(&batch(16, &json!([paid])), json!({"types": ["paid"]})), [None]);
        assert_eq!(select(&batch(16, &json!([paid])), json!({"types": ["refunded"]})), []);
    }

    #[test]
    fn a_second_response_that_is_not_selected_is_withheld() {
        let again = AppliedCommand { level: 16, is_redelivery: true, ..applied(7, "text/plain", "exists") };
        assert_eq!(select(&again, json!({"statuses": [[201, 201]]})), [Some(FIRST_RESPONSE_LOST.into())]);
        assert_eq!(select(&again, json!({"statuses": [[200, 299]]})), [None]);
    }
}
