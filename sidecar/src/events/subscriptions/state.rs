//! What one agent knows about the subscriptions. The replica and a second reader of the log both advance it. No I/O.

use std::collections::BTreeMap;

use decree_wire::attributes::name;
use decree_wire::command::Command;
use decree_wire::document::skips::Place;
use decree_wire::entry::Entry;
use decree_wire::position::{Incarnation, Position};
use decree_wire::subscription::{Subscription, SubscriptionReport};

use super::ledger::{ActiveSubscription, Ledger};
use super::pending::Pending;
use super::quorum::Quorum;
use super::record::{Cursor, Event};
use crate::events::outbox::AppliedCommand;
use crate::events::records::Origin;
use crate::log::note::{Ballot, DigestVote, Note};

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(super) class: String,
    pub(super) log: Option<Incarnation>,
    /// The ledger for the entries before `next`, from whichever reader is further.
    pub(crate) ledger: Ledger,
    pub(super) next: Position,
    /// The ledger at the replica's position.
    applied: Ledger,
    pub(crate) pending: Pending,
    pub(super) quorum: Quorum,
    /// By subscription, why its events have not been appended for some time, and why they have not been sent.
    pub(super) append_problems: BTreeMap<String, String>,
    pub(super) send_problems: BTreeMap<String, String>,
}

/// The replica's side.
impl State {
    /// Forgets what was read ahead of the replica if the log has entered another epoch.
    pub(crate) fn set_log(&mut self, class: &str, log: &Incarnation) {
        if self.log.as_ref() != Some(log) {
            (self.class, self.log) = (class.to_owned(), Some(log.clone()));
            (self.ledger, self.next) = (self.applied.clone(), self.pending.next);
            self.discard_appended();
        }
    }

    /// Starts over at `at`. The events of the commands before `start` may not all be in the log.
    pub(crate) fn restart(&mut self, at: DigestVote, start: Position, ledger: &Ledger) {
        self.pending = Pending::default();
        self.pending.start = start;
        self.quorum.reset();
        self.advance(at, Some(ledger));
        self.discard_appended();
    }

    /// Takes the replica's position and digest after an entry, and the ledger if the entry changed it.
    pub(crate) fn advance(&mut self, at: DigestVote, ledger: Option<&Ledger>) {
        self.pending.advance(at);
        self.quorum.compare(&self.pending);
        if let Some(ledger) = ledger {
            self.applied = ledger.clone();
            if at.next > self.next {
                self.ledger = ledger.clone();
                self.discard_appended();
            }
        }
        self.next = self.next.max(at.next);
    }

    /// Takes note of a command, whatever its result.
    pub(crate) fn add_command(&mut self, position: Position) {
        self.pending.last_command = Some(position);
    }

    /// Whether the log may lack a subscription's events for the command at `position`.
    pub(crate) fn needs(&self, name: &str, position: Position) -> bool {
        self.ledger.get(name).is_some_and(|active| active.cursor.cause <= position)
    }

    /// Adds a command's events to the subscriptions that select it.
    pub(crate) fn add_events(
        &mut self,
        subscriptions: &[(&String, &Subscription)],
        origin: &Origin,
        command: &Command,
        applied: &AppliedCommand,
    ) {
        let hops = command.extensions.get(name::HOPS).and_then(|hops| hops.parse::<u32>().ok());
        let hops = hops.unwrap_or(0).saturating_add(1);
        for (index, content) in (0..).zip(origin.records(applied)) {
            let (at, kind) = (Cursor { cause: applied.position, index }, content.attribute(name::TYPE));
            for (name, Subscription { types, .. }) in subscriptions {
                if types.is_empty() || types.iter().any(|own| Some(own.as_str()) == kind) {
                    self.pending.push(name, Event { at, hops, content: content.clone() });
                }
            }
        }
    }

    /// Moves the cursors past the applied commands without the usual delay.
    pub(crate) fn flush(&mut self) {
        self.pending.awaited = self.pending.last_command;
    }

    /// Whether the log has the events of every command up to `position`, which the replica has applied.
    pub(crate) fn has_appended(&self, position: Position) -> bool {
        self.own().all(|(name, active)| {
            active.cursor.cause > position
                || self.pending.next > position && self.pending.is_drained(name, active.cursor)
        })
    }

    /// The last entry that the ledger includes.
    pub(crate) fn last_read(&self) -> Option<Place> {
        Some(Place { log: self.log.clone()?, position: Position(self.next.0.checked_sub(1)?) })
    }

    pub(crate) fn wants_rebuild(&self) -> bool {
        self.pending.is_rebuild_requested
            && self.own().any(|(name, active)| self.pending.lacks(name, active.cursor))
    }
}

impl State {
    /// The subscriptions to this class's events.
    pub(super) fn own(&self) -> impl Iterator<Item = (&String, &ActiveSubscription)> {
        self.ledger.iter().filter(|(_, active)| active.source == self.class)
    }

    /// Takes the second reader's next entry. Returns whether it concerns the subscriptions.
    pub(super) fn observe(&mut self, entry: &Entry) -> bool {
        let is_change = entry.position >= self.next && self.ledger.observe(entry).is_some();
        self.next = self.next.max(entry.position.next());
        if is_change {
            self.discard_appended();
        }
        let Some((agent, ballot)) = Note::ballot(&entry.body, &self.class) else { return is_change };
        let passed = ballot.lacks.filter(|last| *last < self.pending.next);
        self.pending.last_command = self.pending.last_command.max(passed);
        self.quorum.observe(agent, ballot, entry.log_time);
        self.quorum.compare(&self.pending);
        true
    }

    pub(super) fn ballot(&self, vote: Option<DigestVote>, asks: bool) -> Ballot {
        let start = self.pending.start;
        let lacks = self.quorum.has_joined() && self.own().any(|(_, active)| active.cursor.cause < start);
        Ballot { lacks: lacks.then(|| Position(start.0 - 1)), ..self.quorum.ballot(vote, asks) }
    }

    fn discard_appended(&mut self) {
        let own = self.ledger.iter().filter(|(_, active)| active.source == self.class);
        self.pending.retain(&own.map(|(name, active)| (name, active.cursor)).collect());
    }

    /// Whether new proposals must be rejected.
    pub(crate) fn has_backlog(&self) -> bool {
        self.pending.has_backlog() || self.ledger.iter().any(|(_, active)| active.is_full())
    }

    /// What decides the agent's next step, without the content of events.
    pub(crate) fn describe(&self) -> String {
        let Self { next, pending, quorum, append_problems, send_problems, .. } = self;
        let (vote, own) = (pending.vote_at(pending.next), self.own().collect::<Vec<_>>());
        format!(
            "read up to {next}, {vote:?}, outcomes from {} to {:?}, {quorum:?}, {own:?}, {append_problems:?}, {send_problems:?}",
            pending.start, pending.last_command
        )
    }

    pub(crate) fn reports(&self) -> Vec<SubscriptionReport> {
        let report = |(name, active): (&String, &ActiveSubscription)| {
            let mut report = SubscriptionReport::default();
            (report.name, report.events, report.last_command) =
                (name.clone(), active.events, active.last_command);
            (report.backlog, report.full) = (active.backlog(), active.is_full());
            (report.refused, report.last_refusal) = (active.refused, active.last_refusal);
            (report.drained, report.sender) =
                (self.pending.is_drained(name, active.cursor), self.quorum.is_sender());
            let unsent = self.send_problems.get(name).filter(|_| report.sender && report.backlog > 0);
            report.problem = self.append_problems.get(name).filter(|_| !report.drained).or(unsent).cloned();
            report
        };
        self.own().map(report).collect()
    }
}
