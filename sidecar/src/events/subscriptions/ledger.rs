//! How far each subscription has got, as a function of the log. No I/O.
//!
//! A record counts only if it continues the cursor. Any agent may therefore append one, any number of times.

use std::collections::BTreeMap;
use std::sync::Arc;

use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use decree_wire::settings::{SUBSCRIPTIONS_LEVEL, Settings};
use decree_wire::subscription::Refusal;
use serde::{Deserialize, Serialize};

use super::command;
use super::record::{Append, Cursor, Record, Sent, Step};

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
    pub(crate) refused: u64,
    pub(crate) last_refusal: Option<Refusal>,
    /// The last entry that became a command.
    pub(crate) last_command: Option<Position>,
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

    /// The first entry that any subscription still has to send.
    pub(crate) fn unsent_from(&self) -> Option<Position> {
        self.0.values().filter_map(|active| active.unsent_from).min()
    }

    pub(crate) fn rename_classes(&mut self, rename: impl Fn(&str) -> String) {
        for active in Arc::make_mut(&mut self.0).values_mut() {
            (active.source, active.class) = (rename(&active.source), active.class.as_deref().map(&rename));
        }
    }

    /// Takes the log's next entry. Returns `None` if it changes nothing.
    pub(crate) fn observe(&mut self, entry: &Entry) -> Option<Change> {
        if let Body::Control(Control::Settings(settings)) = &entry.body {
            let adopted = self.adopt(settings, entry.position);
            return (std::mem::replace(self, adopted) != *self).then(Change::default);
        }
        let Record { subscription, agent, step } = Record::read(&entry.body)?;
        let mut active = self.get(&subscription)?.clone();
        let change = match step {
            Step::Append(append) => active.append(append, agent, entry)?,
            Step::Sent(sent) => active.mark_sent(sent, entry)?,
        };
        Arc::make_mut(&mut self.0).insert(subscription, active);
        Some(change)
    }

    /// A subscription keeps its progress for as long as it keeps its name and its classes.
    fn adopt(&self, settings: &Settings, position: Position) -> Self {
        let mut adopted = BTreeMap::new();
        for (source, class) in settings.classes.iter().filter(|_| settings.level() >= SUBSCRIPTIONS_LEVEL) {
            for (name, wanted) in &class.extensions.subscriptions {
                let kept = self.get(name).filter(|own| own.source == *source && own.class == wanted.class);
                let active = kept.cloned().unwrap_or_else(|| ActiveSubscription {
                    source: source.clone(),
                    class: wanted.class.clone(),
                    since: position,
                    cursor: Cursor::at(position),
                    ..ActiveSubscription::default()
                });
                let (path, max_backlog) = (wanted.path.clone(), wanted.max_backlog);
                adopted.insert(name.clone(), ActiveSubscription { path, max_backlog, ..active });
            }
        }
        Self(Arc::new(adopted))
    }
}

impl ActiveSubscription {
    pub(crate) fn backlog(&self) -> u64 {
        self.events.saturating_sub(self.sent)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.max_backlog.is_some_and(|bound| self.backlog() >= bound)
    }

    fn append(&mut self, mut append: Append, agent: String, entry: &Entry) -> Option<Change> {
        if !append.continues((self.cursor, self.events)) || self.class.is_some() && append.events.len() > 1 {
            return None;
        }
        ((self.cursor, self.events), self.appender) = (append.end(), agent);
        let mut delivery = None;
        match (append.events.pop(), self.class.clone()) {
            (None, _) => {}
            (Some(_), None) => _ = self.unsent_from.get_or_insert(entry.position),
            (Some(event), Some(class)) => {
                let cause = event.at.cause;
                self.sent = self.events;
                match command::from_event(event, self.path.as_deref()) {
                    Ok(command) => {
                        (delivery, self.last_command) = (Some((class, command)), Some(entry.position))
                    }
                    Err(status) => self.refuse((cause, status), entry),
                }
            }
        }
        Some(Change { delivery })
    }

    fn mark_sent(&mut self, sent: Sent, entry: &Entry) -> Option<Change> {
        if sent.entry < self.unsent_from? || sent.count <= self.sent || sent.count > self.events {
            return None;
        }
        (self.sent, self.unsent_from) = (sent.count, (sent.count < self.events).then_some(sent.entry));
        sent.refusal.into_iter().for_each(|refusal| self.refuse(refusal, entry));
        Some(Change::default())
    }

    fn refuse(&mut self, (cause, status): (Position, u16), entry: &Entry) {
        let refusal = self.last_refusal.get_or_insert_default();
        (refusal.cause, refusal.status, refusal.time) = (cause, status, entry.log_time);
        self.refused += 1;
    }
}
