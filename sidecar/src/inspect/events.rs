//! Follows one command's events through the subscriptions' ledger. No I/O.

use std::collections::BTreeSet;

use decree_wire::attributes::{CONTENT_TYPE, name};
use decree_wire::entry::Entry;
use decree_wire::position::Position;

use super::shown::MAX_ITEMS;
use super::story::{Delivery, Event, Payload, Story};
use crate::protocol::cloud_event::ENCODING;
use crate::protocol::subscriptions::ledger::{ActiveSubscription, Ledger};
use crate::protocol::subscriptions::record::{Append, Cursor, Record, Step};

pub(super) struct EventTracker {
    cause: Position,
    pub(super) ledger: Ledger,
    /// The subscriptions that may still append events of the command.
    pub(super) open: BTreeSet<String>,
    /// Each event with its number in its subscription, counted from 1.
    events: Vec<(u64, Event)>,
    omitted: usize,
}

impl EventTracker {
    /// `ledger` is the one just after the command.
    pub(super) fn new(cause: Position, ledger: Ledger) -> Self {
        let open = ledger.iter().map(|(name, _)| name.clone()).collect();
        Self { cause, ledger, open, events: Vec::new(), omitted: 0 }
    }

    /// The events whose delivery a later entry can change. That includes a refused one, which may be sent again.
    fn unsettled(&self) -> impl Iterator<Item = &(u64, Event)> {
        self.events.iter().filter(|(number, event)| self.is_unsettled(*number, event))
    }

    fn is_unsettled(&self, number: u64, event: &Event) -> bool {
        let can_be_resent =
            |active: &ActiveSubscription| active.class.is_none() && listed_status(active, number).is_some();
        event.delivery == Delivery::Pending
            || active(&self.ledger, &event.subscription, self.cause).is_some_and(can_be_resent)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.open.is_empty() && self.unsettled().next().is_none()
    }

    /// Whether nothing has happened to the command's events by the time of a `later` ledger.
    pub(super) fn is_unchanged_in(&self, later: &Ledger) -> bool {
        let cause = self.cause;
        let is_open = |name: &String| {
            active(later, name, cause).is_some_and(|active| active.cursor <= Cursor::at(cause))
        };
        let is_unchanged = |(number, event): &(u64, Event)| {
            let delivery =
                active(later, &event.subscription, cause).and_then(|active| undelivered(active, *number));
            delivery.as_ref() == Some(&event.delivery)
        };
        self.open.iter().all(is_open) && self.unsettled().all(is_unchanged)
    }

    pub(super) fn observe(&mut self, entry: &Entry) {
        if self.ledger.observe(entry).is_none() {
            return;
        }
        let mut refusal = None;
        match Record::read(&entry.body) {
            Some(Record { subscription, step: Step::Append(append), .. }) => {
                self.add(&subscription, append, entry)
            }
            Some(Record { step: Step::Sent(sent), .. }) => {
                refusal = sent.refusal.map(|(_, status)| (sent.count, status))
            }
            _ => {}
        }
        let ledger = &self.ledger;
        let cause = self.cause;
        self.open.retain(|name| {
            active(ledger, name, cause).is_some_and(|subscription| subscription.cursor.cause <= cause)
        });
        for (number, event) in &mut self.events {
            let active = active(ledger, &event.subscription, cause);
            if let Some(delivery) = active.and_then(|active| undelivered(active, *number)) {
                event.delivery = delivery;
            } else if event.delivery == Delivery::Pending {
                event.delivery = match (active, refusal) {
                    (None, _) => Delivery::Dropped,
                    (_, Some((refused, status))) if refused == *number => Delivery::Refused { status },
                    _ => Delivery::Sent { time: entry.log_time },
                };
            }
        }
    }

    /// Adds the command's events from a record that the ledger has just accepted.
    fn add(&mut self, subscription: &str, append: Append, entry: &Entry) {
        let Some(active) = self.ledger.get(subscription) else { return };
        let delivery = match (active.class.clone(), active.last_refusal) {
            (None, _) => Delivery::Pending,
            (_, Some(refusal)) if active.last_command != Some(entry.position) => {
                Delivery::Refused { status: refusal.status }
            }
            (Some(class), _) => Delivery::Command { class },
        };
        for (number, event) in
            (append.sequence + 1..).zip(append.events).filter(|(_, event)| event.at.cause == self.cause)
        {
            if self.events.len() == MAX_ITEMS {
                self.omitted += 1;
                continue;
            }
            let [id, kind] = [name::ID, name::TYPE]
                .map(|name| event.content.attribute(name).unwrap_or_default().to_owned());
            let shown = Event {
                subscription: subscription.to_owned(),
                class: active.source.clone(),
                id,
                kind,
                position: entry.position,
                time: entry.log_time,
                body: Payload::decompressed(
                    event.content.plain_header(CONTENT_TYPE),
                    event.content.attribute(ENCODING),
                    &event.content.data,
                ),
                delivery: delivery.clone(),
            };
            self.events.push((number, shown));
        }
    }

    /// `cut` is where the scan ended, if that was before the log's end.
    pub(super) fn finish(self, story: &mut Story, cut: Option<Position>) {
        match cut {
            Some(cut) if !self.is_complete() => story.note_incomplete(format!(
                "The search for events and their delivery stopped at position {cut}."
            )),
            _ => story.notes.extend(self.open.iter().map(|name| {
                format!("Subscription {name} has not passed this command, so events may follow.")
            })),
        }
        if self.omitted > 0 {
            story.note_incomplete(format!("{} more events are left out.", self.omitted));
        }
        story.events.extend(self.events.into_iter().map(|(_, event)| match event.delivery {
            Delivery::Pending if cut.is_some() => Event { delivery: Delivery::Unknown, ..event },
            _ => event,
        }));
    }
}

/// The subscription, unless it was removed or created again after the command at `cause`.
fn active<'a>(ledger: &'a Ledger, name: &str, cause: Position) -> Option<&'a ActiveSubscription> {
    ledger.get(name).filter(|active| active.since < cause)
}

/// The state of an event that waits or is listed as refused.
fn undelivered(active: &ActiveSubscription, number: u64) -> Option<Delivery> {
    let mut resends = active.controls.iter().flat_map(|controls| &controls.refused.resends);
    if active.sent < number || resends.any(|resend| resend.listed.event.number == number) {
        return Some(Delivery::Pending);
    }
    listed_status(active, number).map(|status| Delivery::Refused { status })
}

fn listed_status(active: &ActiveSubscription, number: u64) -> Option<u16> {
    let listed =
        active.controls.as_ref()?.refused.listed.iter().find(|listed| listed.event.number == number)?;
    Some(listed.event.reason.status())
}
