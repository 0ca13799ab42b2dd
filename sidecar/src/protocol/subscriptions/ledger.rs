//! How far each subscription has got, as a function of the log. No I/O.
//!
//! A record counts only if it continues the cursor. Any agent may therefore append one, any number of times.

use std::collections::BTreeMap;
use std::sync::Arc;

use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::level::LogCapability;
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use decree_wire::subscription::Refusal;
use serde::{Deserialize, Serialize};

use super::command;
use super::controls::{Controls, Listed, RefusedEvents};
use super::record::{Append, ControlStep, Cursor, Details, Reason, Record, Refused, Sent, Step};
use crate::protocol::note::Note;

/// The engine's subscriptions by name. Cheap to clone. Stored in the journal and in snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger(Arc<BTreeMap<String, ActiveSubscription>>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ActiveSubscription {
    /// The class whose events it selects.
    pub(crate) source: String,
    /// The receiving class, unless the events go to an endpoint.
    pub(crate) class: Option<String>,
    path: Option<String>,
    max_backlog: Option<u64>,
    /// The settings entry that added it.
    pub(crate) since: Position,
    /// The log has every selected event before this.
    pub(crate) cursor: Cursor,
    /// The pod that moved the cursor last.
    pub(crate) appender: String,
    pub(crate) events: u64,
    /// How many of the events are sent, delivered or refused.
    pub(crate) sent: u64,
    /// While there is a backlog: an entry that counts, at or before the one with the first unsent event.
    pub(crate) unsent_from: Option<Position>,
    /// How many of them were passed over, even if they were sent again later.
    pub(crate) refused: u64,
    pub(crate) last_refusal: Option<Refusal>,
    /// The last entry that became a command.
    pub(crate) last_command: Option<Position>,
    /// Set once the log has [`LogCapability::EventControls`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) controls: Option<Controls>,
}

/// The effect of an entry that changes the ledger.
#[derive(Debug, Default)]
pub(crate) struct Change {
    /// The class for which the entry becomes a command, and that command.
    pub(crate) delivery: Option<(String, Command)>,
}

impl Ledger {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn get(&self, name: &str) -> Option<&ActiveSubscription> {
        self.0.get(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &ActiveSubscription)> {
        self.0.iter()
    }

    /// The first entry that any subscription may still have to send. No trim passes it.
    pub(crate) fn unsent_from(&self) -> Option<Position> {
        let refused = self.0.values().filter_map(|active| active.controls.as_ref()?.needed_from());
        self.0.values().filter_map(|active| active.unsent_from).chain(refused).min()
    }

    /// The entry of each refused event that somebody may resend, unless the log has been trimmed past it.
    pub(crate) fn refused_entries(&self) -> impl Iterator<Item = Position> {
        let to_endpoints = self.0.values().filter(|active| active.class.is_none());
        to_endpoints.filter_map(|active| active.controls.as_ref()).flat_map(|controls| {
            let RefusedEvents { listed, resends, .. } = &*controls.refused;
            let all = listed.iter().chain(resends.iter().map(|resend| &resend.listed));
            all.filter(|listed| !listed.is_trimmed).map(|listed| listed.event.entry)
        })
    }

    /// Separates the lists of refused events, by subscription, from the rest.
    pub(crate) fn split(&self) -> (Self, BTreeMap<String, Arc<RefusedEvents>>) {
        let mut progress = self.clone();
        let mut refused = BTreeMap::new();
        for (name, active) in Arc::make_mut(&mut progress.0) {
            if let Some(controls) = &mut active.controls {
                refused.insert(name.clone(), std::mem::take(&mut controls.refused));
            }
        }
        (progress, refused)
    }

    /// Reverses [`Self::split`].
    pub(crate) fn join(mut progress: Self, mut refused: BTreeMap<String, Arc<RefusedEvents>>) -> Self {
        for (name, active) in Arc::make_mut(&mut progress.0) {
            if let Some(controls) = &mut active.controls {
                controls.refused = refused.remove(name).unwrap_or_default();
            }
        }
        progress
    }

    pub(crate) fn rename_classes(&mut self, rename: impl Fn(&str) -> String) {
        for active in Arc::make_mut(&mut self.0).values_mut() {
            active.source = rename(&active.source);
            active.class = active.class.as_deref().map(&rename);
        }
    }

    /// Takes the log's next entry. Returns `None` if it changes nothing.
    pub(crate) fn observe(&mut self, entry: &Entry) -> Option<Change> {
        if let Body::Control(Control::Settings(settings)) = &entry.body {
            let adopted = self.adopt(settings, entry.position);
            return (std::mem::replace(self, adopted) != *self).then(Change::default);
        }
        if let Some(request) = Note::erasure(&entry.body).filter(|_| !self.is_empty()) {
            let subscriptions = Arc::make_mut(&mut self.0).values_mut();
            for controls in subscriptions.filter_map(|active| active.controls.as_mut()) {
                controls.erase_details(request.before, entry.position);
            }
            return Some(Change::default());
        }
        let Record { subscription, agent, step } = Record::read(&entry.body)?;
        let mut active = self.get(&subscription)?.clone();
        let change = match step {
            Step::Append(append) if self.would_overtake(&subscription, &active, &append) => return None,
            Step::Append(append) => active.append(append, agent, entry)?,
            Step::Sent(sent) => active.mark_sent(sent, entry).map(|()| Change::default())?,
            Step::Control(step) => active.control(step, entry).map(|()| Change::default())?,
        };
        let next_event = active.next_event();
        if let Some(controls) = &mut active.controls {
            controls.skip.take_if(|skip| Some(*skip) != next_event);
        }
        Arc::make_mut(&mut self.0).insert(subscription, active);
        Some(change)
    }

    /// Whether another subscription between the same classes may still append an earlier event than this record's.
    fn would_overtake(&self, name: &str, active: &ActiveSubscription, append: &Append) -> bool {
        let Some(event) = append.events.first() else { return false };
        active.controls.is_some()
            && self.iter().any(|(other_name, other)| {
                other_name != name && other.shares_receiver(active) && other.cursor < event.at
            })
    }

    /// A subscription keeps its progress for as long as it keeps its name and its classes.
    fn adopt(&self, settings: &Settings, position: Position) -> Self {
        if !settings.has(LogCapability::Subscriptions) {
            return Self(Arc::default());
        }
        let mut adopted = BTreeMap::new();
        for (source, class) in &settings.classes {
            for (name, wanted) in &class.extensions.subscriptions {
                let kept =
                    self.get(name).filter(|active| active.source == *source && active.class == wanted.class);
                let mut active = kept.cloned().unwrap_or_else(|| ActiveSubscription {
                    source: source.clone(),
                    class: wanted.class.clone(),
                    since: position,
                    cursor: Cursor::at(position),
                    ..ActiveSubscription::default()
                });
                if settings.has(LogCapability::EventControls) {
                    active.controls.get_or_insert_with(|| Controls::new(position));
                }
                let path = wanted.path.clone();
                let max_backlog = wanted.max_backlog;
                adopted.insert(name.clone(), ActiveSubscription { path, max_backlog, ..active });
            }
        }
        Self(Arc::new(adopted))
    }
}

impl ActiveSubscription {
    /// The number of events that wait for the endpoint, including those that are sent again.
    pub(crate) fn backlog(&self) -> u64 {
        let resends = self.controls.as_ref().map_or(0, |controls| controls.refused.resends.len());
        self.events.saturating_sub(self.sent) + resends as u64
    }

    /// The number of events that were passed over, and have not been sent again.
    pub(crate) fn still_refused(&self) -> u64 {
        self.refused.saturating_sub(self.controls.as_ref().map_or(0, Controls::resent))
    }

    pub(crate) fn is_full(&self) -> bool {
        self.max_backlog.is_some_and(|bound| self.backlog() >= bound)
    }

    /// The number of the event that is sent next.
    pub(crate) fn next_event(&self) -> Option<u64> {
        let resend = self.controls.as_ref().and_then(|controls| controls.refused.resends.first());
        let unsent = (self.sent < self.events).then_some(self.sent + 1);
        resend.map(|resend| resend.listed.event.number).or(unsent)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.controls.as_ref().is_some_and(|controls| controls.stop.is_some())
    }

    /// Whether both send the events of one class to the same other class.
    pub(crate) fn shares_receiver(&self, other: &Self) -> bool {
        self.class.is_some() && self.class == other.class && self.source == other.source
    }

    fn append(&mut self, mut append: Append, agent: String, entry: &Entry) -> Option<Change> {
        if !append.continues(self.cursor, self.events) || self.class.is_some() && append.events.len() > 1 {
            return None;
        }
        (self.cursor, self.events) = append.end();
        self.appender = agent;
        let Some(event) = append.events.pop() else { return Some(Change::default()) };
        let Some(class) = self.class.clone() else {
            self.unsent_from.get_or_insert(entry.position);
            return Some(Change::default());
        };
        self.sent = self.events;
        match command::from_event(&event, self.path.as_deref(), self.controls.is_some()) {
            Ok(command) => {
                self.last_command = Some(entry.position);
                Some(Change { delivery: Some((class, command)) })
            }
            Err(reason) => {
                let details = Some(Details::of(&event, ""));
                let cause = event.at.cause;
                self.refuse(
                    Refused { number: self.sent, entry: entry.position, cause, reason, details },
                    entry,
                );
                Some(Change::default())
            }
        }
    }

    /// Moves past the first `count` events. `last_entry` holds the last of them.
    fn advance(&mut self, count: u64, last_entry: Position) -> Option<()> {
        if last_entry < self.unsent_from? || count <= self.sent || count > self.events {
            return None;
        }
        self.sent = count;
        self.unsent_from = (count < self.events).then_some(last_entry);
        Some(())
    }

    fn mark_sent(&mut self, sent: Sent, entry: &Entry) -> Option<()> {
        self.advance(sent.count, sent.entry)?;
        if let Some(controls) = &mut self.controls {
            controls.tentative = None;
        }
        if let Some((cause, status)) = sent.refusal {
            let reason = Reason::Status(status);
            self.refuse(
                Refused { number: sent.count, entry: sent.entry, cause, reason, details: None },
                entry,
            );
        }
        Some(())
    }

    fn refuse(&mut self, event: Refused, entry: &Entry) {
        let refusal = self.last_refusal.get_or_insert_default();
        refusal.cause = event.cause;
        refusal.status = event.reason.status();
        refusal.time = entry.log_time;
        self.refused += 1;
        if let Some(controls) = &mut self.controls {
            controls.list(Listed { event, time: entry.log_time, is_trimmed: false }, entry.position);
        }
    }

    fn control(&mut self, step: ControlStep, entry: &Entry) -> Option<()> {
        if self.class.is_some() {
            return None;
        }
        let position = entry.position;
        let next_event = self.next_event();
        let controls = self.controls.as_mut()?;
        match step {
            ControlStep::Refuse { event, is_tentative } => self.pass_over(event, is_tentative, entry),
            ControlStep::Stop { stop, after } => {
                (after == controls.requested_at).then(|| controls.stop = Some(stop))
            }
            ControlStep::Action(action) => controls.act(&action, next_event, position).ok(),
            ControlStep::Request(request) => {
                if controls.last_request.as_ref().is_some_and(|last| request.number <= last.request.number) {
                    return None;
                }
                let error = controls.act(&request.action, next_event, position).err();
                controls.last_request = Some(request.handled(entry.log_time, error));
                Some(())
            }
            ControlStep::Withdraw { number } => controls.withdraw(number, position),
            ControlStep::Copy { number, entry, event: Some(_) } => {
                controls.mark_copied(number, entry, position)
            }
            ControlStep::Copy { number, entry, event: None } => {
                controls.mark_trimmed(number, entry, position)
            }
            ControlStep::Resent { number, entry } => controls.mark_resent(number, entry, position),
        }
    }

    fn pass_over(&mut self, event: Refused, is_tentative: bool, entry: &Entry) -> Option<()> {
        let number = event.number;
        let controls = self.controls.as_mut()?;
        if controls.end_resend(number, event.entry, entry.position).is_some() {
            controls.list(Listed { event, time: entry.log_time, is_trimmed: false }, entry.position);
            return Some(());
        }
        if is_tentative {
            controls.tentative = Some(number);
        } else if number > self.sent + 1 {
            // The endpoint has accepted the events in between.
            controls.tentative = None;
        }
        self.advance(number, event.entry)?;
        self.refuse(event, entry);
        Some(())
    }
}
