//! What one agent knows about the subscriptions. The replica and a second reader of the log both advance it. No I/O.

use std::collections::BTreeMap;

use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::document::skips::Place;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::{Incarnation, Position};
use decree_wire::subscription::{Subscription, SubscriptionReport};

use super::pending::Pending;
use super::quorum::Quorum;
use super::selection::CommandEvents;
use crate::features::events::carried::Carried;
use crate::features::events::outbox::AppliedCommand;
use crate::features::events::records::Origin;
use crate::protocol::note::{Ballot, DigestVote, Note};
use crate::protocol::subscriptions::ledger::{ActiveSubscription, Ledger};
use crate::protocol::subscriptions::record::Event;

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
    pub(super) carried: Option<Carried<(String, Event)>>,
    pub(super) quorum: Quorum,
    /// The highest digest generation that either reader has seen, and the entry that began it.
    digest_generation: u64,
    digests_reset_at: Position,
    /// By subscription, why its events have not been appended for some time.
    pub(super) append_problems: BTreeMap<String, String>,
    /// By subscription, this agent's last attempt, unless that succeeded.
    pub(super) send_failures: BTreeMap<String, SendFailure>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct SendFailure {
    pub(crate) why: String,
    /// The start of the endpoint's response.
    pub(crate) excerpt: String,
    /// The event has failed for long enough to report it.
    pub(super) is_stalled: bool,
}

/// A subscription's events that this agent has and the log does not.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Unconfirmed {
    pub(crate) count: u64,
    /// Why they have not been appended for some time.
    pub(crate) problem: Option<String>,
}

/// The replica's side.
impl State {
    /// Forgets what was read ahead of the replica if the log has entered another epoch.
    pub(crate) fn set_log(&mut self, class: &str, log: &Incarnation) {
        if self.log.as_ref() != Some(log) {
            self.class = class.to_owned();
            self.log = Some(log.clone());
            self.ledger = self.applied.clone();
            self.next = self.pending.next;
            self.digests_reset_at = self.digests_reset_at.min(self.next);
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
        self.quorum.compare(&self.pending, self.next);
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

    /// Adds a command's events to the `subscriptions`, which select its request.
    pub(crate) fn add_events(
        &mut self,
        subscriptions: &[(&String, &Subscription)],
        origin: &Origin,
        command: &Command,
        applied: &AppliedCommand,
    ) {
        let events = CommandEvents::new(origin, command, applied);
        for (name, subscription) in subscriptions {
            for event in events.select(subscription) {
                self.pending.push(name, event);
            }
            if applied.is_redelivery {
                self.pending.defer(name, applied.position);
            }
        }
    }

    /// Takes the class's digest generation in the settings at `position`.
    pub(crate) fn observe_digest_generation(&mut self, generation: u64, position: Position) {
        if generation > self.digest_generation {
            self.digest_generation = generation;
            self.digests_reset_at = position;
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

    /// The position before which this agent may append its events. `None` until it has found the other agents.
    ///
    /// A reset of the digests confirms every earlier event once the replicas reach it. They cannot if those events fill
    /// their queues first, so a long queue needs no majority up to a reset.
    pub(super) fn confirmed(&self, is_disputed: bool) -> Option<Position> {
        let mut agreed = self.quorum.confirmed(self.pending.next, is_disputed)?;
        // Ballots have only the digest, so the very agent whose state differs would confirm these events.
        if is_disputed && self.pending.has_uncompared() {
            agreed = Position(0);
        }
        if self.pending.has_backlog() {
            Some(agreed.max(self.digests_reset_at.min(self.pending.next)))
        } else {
            Some(agreed)
        }
    }

    /// Takes the second reader's next entry. Returns whether it concerns the subscriptions.
    pub(super) fn observe(&mut self, entry: &Entry) -> bool {
        let is_change = entry.position >= self.next && self.ledger.observe(entry).is_some();
        self.next = self.next.max(entry.position.next());
        if is_change {
            self.discard_appended();
        }
        if let Body::Control(Control::Settings(settings)) = &entry.body
            && let Some(class) = settings.classes.get(&self.class)
        {
            self.observe_digest_generation(class.digest_generation, entry.position);
        }
        let Some((agent, ballot)) = Note::ballot(&entry.body, &self.class) else { return is_change };
        let passed = ballot.lacks.filter(|last| *last < self.pending.next);
        self.pending.last_command = self.pending.last_command.max(passed);
        self.quorum.observe(agent, ballot, entry.position, entry.log_time);
        self.quorum.compare(&self.pending, self.next);
        true
    }

    pub(super) fn ballot(&self, vote: Option<DigestVote>, asks: bool) -> Ballot {
        let start = self.pending.start;
        let lacks = self.quorum.has_joined() && self.own().any(|(_, active)| active.cursor.cause < start);
        Ballot { lacks: lacks.then(|| Position(start.0 - 1)), ..self.quorum.ballot(vote, asks) }
    }

    fn discard_appended(&mut self) {
        let of_class = self.ledger.iter().filter(|(_, active)| active.source == self.class);
        self.pending.retain(&of_class.map(|(name, active)| (name, active.cursor)).collect());
    }

    /// Whether new proposals must be rejected.
    pub(crate) fn has_backlog(&self) -> bool {
        self.pending.has_backlog() || self.ledger.iter().any(|(_, active)| active.is_full())
    }

    /// What decides the agent's next step, without the content of events.
    pub(crate) fn describe(&self) -> String {
        let Self { next, pending, quorum, append_problems, send_failures, .. } = self;
        let vote = pending.vote_at(pending.next);
        let own = self.own().collect::<Vec<_>>();
        format!(
            "read up to {next}, {vote:?}, outcomes from {} to {:?}, {quorum:?}, {own:?}, {append_problems:?}, {send_failures:?}",
            pending.start, pending.last_command
        )
    }

    pub(crate) fn reports(&self) -> Vec<SubscriptionReport> {
        self.own().map(|(name, active)| self.report(name, active)).collect()
    }

    fn report(&self, name: &str, active: &ActiveSubscription) -> SubscriptionReport {
        let mut report = SubscriptionReport {
            name: name.to_owned(),
            events: active.events,
            last_command: active.last_command,
            backlog: active.backlog(),
            full: active.is_full(),
            last_refusal: active.last_refusal,
            drained: self.pending.is_drained(name, active.cursor),
            sender: self.quorum.is_sender(),
            ..SubscriptionReport::default()
        };
        if let Some(controls) = &active.controls {
            report.resent = controls.resent();
            report.last_refusal = controls.last_refusal();
            report.tentative_refusal = controls.tentative_event().map(|event| event.number);
            report.last_request.clone_from(&controls.last_request);
            report.stopped = active.is_stopped();
        }
        report.refused = active.still_refused();
        let failure = self.send_failure(name, active).filter(|failure| failure.is_stalled);
        if let Some(failure) = failure {
            report.problem = Some(failure.why);
            report.next_event = active.controls.as_ref().and(active.next_event());
        } else {
            report.problem = self.unconfirmed(name, active).problem;
        }
        report
    }

    pub(crate) fn unconfirmed(&self, name: &str, active: &ActiveSubscription) -> Unconfirmed {
        if self.pending.is_drained(name, active.cursor) {
            return Unconfirmed::default();
        }
        Unconfirmed { count: self.pending.count(name), problem: self.append_problems.get(name).cloned() }
    }

    /// Why the subscription's next event is not sent, as far as this agent knows.
    pub(crate) fn send_failure(&self, name: &str, active: &ActiveSubscription) -> Option<SendFailure> {
        if let Some(stop) = active.controls.as_ref().and_then(|controls| controls.stop.clone()) {
            return Some(SendFailure { why: stop.why, excerpt: stop.excerpt, is_stalled: true });
        }
        if self.quorum.is_sender() && active.backlog() > 0 {
            self.send_failures.get(name).cloned()
        } else {
            None
        }
    }

    /// Whether this agent follows the log for the subscription, so that its ledger is current.
    pub(crate) fn follows(&self, name: &str) -> bool {
        self.quorum.is_reading && self.is_own(name)
    }

    pub(super) fn is_own(&self, name: &str) -> bool {
        self.own().any(|(own_name, _)| own_name == name)
    }
}
