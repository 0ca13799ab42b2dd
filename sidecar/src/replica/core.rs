//! The replica's core: a state machine that turns log entries and the application's responses into effects.
//!
//! It has no I/O, clock or task. The driver passes in every input and performs every [`Effect`], in order.
//!
//! ```text
//!   append ─▶ decided entries ─ step ─▶ Deliver ─ responded ─▶ Record ─ recorded ─▶ Emit ─▶ Capture
//!                                 └───▶ Record, Skip, CheckState or Halt
//! ```
//!
//! A decision depends only on the log before the entry, never on a response. Entries can therefore be appended at any
//! time, including while an earlier command is in delivery. In a class with keys, [`overlap`] delivers several at once.
//!
//! A core lasts for one pass over the log. After a halt, the driver creates a new one from the journal's checkpoint.
//!
//! Every replica must reach the same decision about each entry, whatever crashes, retries and restores it goes through.
//! Such logic is hard to test when it is mixed with I/O, which is why the effects are separate. That includes retries:
//! `policy` says what follows a failed attempt, and `delivery::retry` does it. The deterministic simulation in
//! `e2e/simulation` tests the core together with its driver.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use decree_wire::command::Fingerprint;
use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::Position;

use super::diagnosis;
use super::schema::{ApplyResult, Chain, LastEntry};
use crate::app::Outcome;
use crate::log::StoredEntry;

pub(super) mod applied;
pub(crate) mod audience;
pub(crate) mod current;
pub(super) mod decision;
mod digest;
mod idempotent;
pub(super) mod identity;
pub(crate) mod log_index;
mod overlap;
pub(super) mod policy;
pub(super) mod restore;
pub(super) mod run;
pub(super) mod schedules;
mod step;
#[cfg(test)]
pub(super) mod tests;
pub(super) mod totals;

use applied::Applied;
use decision::{Decided, Decider, Input};
use identity::IdentityKey;
use overlap::state::Overlap;
use run::Conditions;
use step::Action;

/// The most entries that are decided ahead of delivery. It leaves room for the largest batch.
const LOOKAHEAD: usize = 1024;

/// What the driver must do.
#[derive(Debug)]
pub(super) enum Effect {
    /// Hash the application's state, because the next entry starts a new interval of log time or follows an abort.
    CheckState,
    /// Deliver these commands in one request, then call [`Core::responded`].
    Deliver(Vec<Arc<Decided>>),
    /// Begin to deliver these commands side by side. Call [`Core::finished`] or [`Core::returned`] for each, later.
    Start(Vec<Arc<Decided>>),
    /// Write these outcomes to the journal and pass them to their clients, although earlier entries have no result yet.
    RecordEarly(Vec<(Arc<Decided>, Outcome)>),
    /// Give a duplicate's client the recorded result of its original, although earlier entries have no result yet.
    ResolveDuplicate { position: Position, of: Position },
    /// The command at this position is skipped. Forget its failed attempts.
    Skip(Position),
    /// Write [`Core::unrecorded`], or its first entries, to the journal. Then call [`Core::recorded`].
    Record,
    /// Pass these recorded entries to the observers and the waiting clients.
    Emit(Vec<Applied>),
    /// The application is at a snapshot entry. Vote on its state or capture it, if the round requires that.
    Capture,
    /// Stop before the next entry.
    Halt(Stop),
}

/// Why the core cannot process the next entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// Other agents may be able to continue.
    Local(Trouble),
    /// Every agent halts here.
    Shared(Trouble),
    /// The application may have received the command at this position, which has since been skipped.
    ReceivedSkipped(Position),
    /// A handover keeps this agent from processing it.
    Handover,
}

/// The state of one pass over the log.
#[derive(Debug)]
pub(super) struct Core {
    decider: Decider,
    /// The first position that has not been appended.
    next: Position,
    /// The first position that a handover keeps this agent from processing.
    limit: Option<Position>,
    /// The identities of decided commands that the journal does not have yet.
    window: HashMap<IdentityKey, (Position, Fingerprint)>,
    /// Decided entries without a result.
    queue: VecDeque<Arc<Decided>>,
    overlap: Overlap,
    unrecorded: Vec<Applied>,
    /// The position, log time and digest of the last entry with a result.
    position: Option<Position>,
    log_time: i64,
    chain: Chain,
    /// The state was checked before the first entry in the queue.
    is_state_checked: bool,
    /// The last result is an aborted response, which the death of a worker process causes too.
    follows_abort: bool,
    /// A batch that began with the first entry in the queue applied nothing.
    has_batch_failed: bool,
    /// The entry that a replay must meet.
    replay_target: Option<Position>,
    effects: VecDeque<Effect>,
}

impl Core {
    /// Continues after the entry `last`, at which the digest was `chain`.
    pub(super) fn new(decider: Decider, last: Option<LastEntry>, chain: Chain) -> Self {
        let position = last.map(|last| last.position);
        Self {
            next: position.map_or(Position(0), Position::next),
            limit: None,
            window: HashMap::new(),
            queue: VecDeque::new(),
            overlap: Overlap::default(),
            unrecorded: Vec::new(),
            position,
            log_time: decider.log_time(),
            chain,
            is_state_checked: false,
            follows_abort: false,
            replay_target: None,
            has_batch_failed: false,
            effects: VecDeque::new(),
            decider,
        }
    }

    /// Takes the handover's limit. It may move before entries that were appended already.
    pub(super) fn set_limit(&mut self, limit: Option<Position>) {
        self.limit = limit;
    }

    /// Whether `position` is before the handover's limit.
    pub(super) fn admits(&self, position: Position) -> bool {
        self.limit.is_none_or(|limit| position < limit)
    }

    /// Whether the entry at `position` may be appended now.
    pub(super) fn can_append(&self, position: Position) -> bool {
        self.has_capacity() && self.admits(position)
    }

    /// Fails if the next entry is at the handover's limit. Call it before each [`Self::step`]. `waiting` is the first
    /// entry that has been read but not appended, because a log may skip positions.
    pub(super) fn check_limit(&self, waiting: Option<Position>) -> Result<(), Stop> {
        let following = self.position.map_or(Position(0), Position::next);
        let next = self.peek().map(Decided::position).or(waiting).unwrap_or(following);
        if self.admits(next) { Ok(()) } else { Err(Stop::Handover) }
    }

    /// Whether more entries fit in the queue. A totals record fills it, because it holds a copy of all totals.
    pub(super) fn has_capacity(&self) -> bool {
        if self.has_keys() {
            return self.overlap.has_capacity(self.queue.len());
        }
        self.queue.len() < LOOKAHEAD && self.queue.back().is_none_or(|last| last.totals.is_none())
    }

    /// Whether there is a next entry, and commands may overlap there.
    pub(super) fn has_keys(&self) -> bool {
        self.peek().is_some_and(|next| next.settings.class.extensions.concurrency.is_some())
    }

    /// Prepares an entry for [`Self::append`]. Returns `None` if the core has already had its position.
    pub(super) fn identify(&self, stored: StoredEntry) -> Option<Input> {
        (stored.entry.position >= self.next).then(|| self.decider.identify(stored))
    }

    /// Decides the next entry. `journaled` is what the journal has under [`Input::key`] now.
    pub(super) fn append(&mut self, input: Input, journaled: Option<(Position, Fingerprint)>) {
        let earlier = input.key().and_then(|key| self.window.get(key).copied()).or(journaled);
        let mut decided = self.decider.decide(input, earlier);
        // With keys, the responses for all commands in flight would otherwise wait here.
        decided.remove_call_data();
        if let Some((key, fingerprint)) = decided.window_row() {
            self.window.insert(key, (decided.position(), fingerprint));
        }
        self.next = decided.position().next();
        self.replace_call_entry(&mut decided);
        self.overlap.appended(&decided);
        self.queue.push_back(Arc::new(decided));
    }

    /// The entry that the next step starts with.
    pub(super) fn peek(&self) -> Option<&Decided> {
        self.queue.front().map(Arc::as_ref)
    }

    /// Whether the application aborted its response to the last entry.
    pub(super) fn follows_abort(&self) -> bool {
        self.follows_abort
    }

    /// Starts on the next entries. Call it only once every earlier effect has been performed.
    pub(super) fn step(&mut self, conditions: &Conditions<'_>) {
        self.replay_target = conditions.replay_target.map(|target| target.last.position);
        if self.has_keys() && self.step_overlapping(conditions) {
            return;
        }
        let Some(first) = self.queue.front().cloned() else { return };
        let is_state_suspect = self.follows_abort && conditions.state_check_interval_ms.is_some();
        if (is_state_suspect || conditions.is_state_check_due(self.log_time, &first))
            && !self.is_state_checked
        {
            self.is_state_checked = true;
            return self.effects.push_back(Effect::CheckState);
        }
        if let Some(target) = conditions.replay_target.filter(|target| !target.admits(first.last())) {
            return self.halt(Stop::Local(diagnosis::replay_target_differs(target.last.position)));
        }
        if first.starts_class() {
            return self.halt(Stop::Local(diagnosis::started_early(&first.role.class, first.position())));
        }
        match &first.action {
            Action::Halt(trouble) => self.halt(Stop::Local(trouble.clone())),
            Action::HaltAll(trouble) => self.halt(Stop::Shared(trouble.clone())),
            Action::Deliver if conditions.is_skipped(&first) => self.skip(first.position(), conditions),
            Action::Deliver => {
                let batch = if self.has_batch_failed { None } else { conditions.batch_limits };
                let commands = run::commands(&self.queue, self.log_time, batch, conditions);
                self.effects.push_back(Effect::Deliver(commands));
            }
            Action::Duplicate(_)
            | Action::Reused(_)
            | Action::Void(_)
            | Action::Settings(_)
            | Action::Pass => {
                for _ in 0..run::undelivered(&self.queue, self.log_time, conditions) {
                    self.finish_first(None, false);
                }
                self.effects.push_back(Effect::Record);
            }
        }
    }

    /// Takes the outcomes of the leading commands of a delivery. If a batch has none, the next step delivers its first
    /// command alone. `is_retry` tells that the application may have processed an earlier attempt.
    pub(super) fn responded(&mut self, outcomes: Vec<Outcome>, is_retry: bool) {
        if outcomes.is_empty() {
            self.has_batch_failed = true;
            return;
        }
        for outcome in outcomes {
            while self.peek().is_some_and(|between| !between.is_delivered()) {
                self.finish_first(None, false);
            }
            self.finish_first(Some(ApplyResult::Applied(outcome)), is_retry);
        }
        self.effects.push_back(Effect::Record);
    }

    /// The entries that have a result and are not in the journal yet.
    pub(super) fn unrecorded(&self) -> &[Applied] {
        &self.unrecorded
    }

    /// Takes note that the journal has the first `count` unrecorded entries.
    pub(super) fn recorded(&mut self, count: usize) {
        let rest = self.unrecorded.split_off(count);
        let recorded = std::mem::replace(&mut self.unrecorded, rest);
        for Applied { entry, .. } in &recorded {
            if let Some((key, fingerprint)) = entry.window_row()
                && self.window.get(&key) == Some(&(entry.position(), fingerprint))
            {
                self.window.remove(&key);
            }
        }
        let is_at_snapshot_entry = recorded
            .last()
            .is_some_and(|last| matches!(last.entry.body(), Body::Control(Control::Snapshot(_))));
        // The step's other effects wait until everything is recorded.
        if !self.unrecorded.is_empty() {
            self.effects.push_front(Effect::Record);
        } else if is_at_snapshot_entry {
            self.effects.push_front(Effect::Capture);
        }
        self.effects.push_front(Effect::Emit(recorded));
    }

    /// Removes the oldest effect that the driver has not performed.
    pub(super) fn take_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn halt(&mut self, stop: Stop) {
        self.effects.push_back(Effect::Halt(stop));
    }

    fn skip(&mut self, position: Position, conditions: &Conditions<'_>) {
        if conditions.may_have_received(position) {
            return self.halt(Stop::ReceivedSkipped(position));
        }
        self.finish_first(Some(ApplyResult::Skipped), false);
        self.effects.extend([Effect::Skip(position), Effect::Record]);
    }

    /// Moves the first entry from the queue to the unrecorded ones. `delivery` is the result of a command that was to
    /// be delivered.
    fn finish_first(&mut self, delivery: Option<ApplyResult>, is_retry: bool) {
        let Some(entry) = self.queue.pop_front() else { return };
        let is_overtaken = self.overlap.scheduled > 0 || self.overlap.furthest > entry.position();
        self.overlap.removed(&entry);
        let mut applied = Applied::new(entry, self.position, self.chain.clone(), delivery, is_retry);
        applied.is_overtaken = is_overtaken;
        self.position = Some(applied.entry.position());
        self.log_time = applied.entry.log_time;
        self.chain.clone_from(&applied.chain);
        self.is_state_checked = false;
        self.has_batch_failed = false;
        self.follows_abort = applied.exchange().is_some_and(|(_, outcome)| outcome.is_aborted());
        self.unrecorded.push(applied);
    }
}
