//! Schedules commands with different keys side by side, and puts their results back in log order.
//!
//! ```text
//!   queue ─▶ behind its key ─▶ ready ─ Start ─▶ running ─ finished ─▶ RecordEarly ─▶ Record, at the queue's front
//!                                ▲                 │
//!                                └─── returned ────┘  and then delivered alone
//! ```
//!
//! Scheduling stops at an entry that needs a quiet point. The core handles that as it does in a class without keys.
//! Only a snapshot gives way to a blocked key: the replica takes no part in that round.
//!
//! Overlapping must not change any result, and a crash must still leave a known state. The digest, the events and the
//! checkpoint therefore stay in log order.
//!
//! - At a quiet point, nothing is in flight and no later command has started. These entries need one: a command without
//!   a key, settings, the start of the class's own snapshot, and a handover's `Begin`. New settings can change how keys
//!   are derived, so old and new keys never overlap.
//! - Running ahead is bounded. If outcomes in memory add 32 MiB to a full queue, or the space for large bodies is short, only the
//!   oldest command may start.
//! - A class with keys cannot hand over before a blocked command, because later commands may have been acknowledged.
//!
//! The other parts are in `replica`:
//!
//! | Module | Role |
//! | --- | --- |
//! | `apply::driver::overlap` | Polls the deliveries, and passes their results to the core |
//! | `apply::driver::blocked` | Lets a replica become ready despite a blocked key |
//! | `apply::driver::rounds` | Measures a snapshot's wait for the running commands, and reads its round ahead of them |
//! | `delivery::pool` | Gives each command in flight a lane: its own connection and retries |
//! | `journal::early` | Stores the results that lie beyond the checkpoint |
//! | `state::read_gate` | Coordinates barrier reads with the commands in flight |

use std::collections::VecDeque;
use std::sync::Arc;

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::key::{Concurrency, Key};
use decree_wire::position::Position;

use super::decision::Decided;
use super::run::Conditions;
use super::step::Action;
use super::{Core, Effect, Stop};
use crate::app::Outcome;
use crate::replica::diagnosis;
use crate::replica::schema::{ApplyResult, EarlyResult};

pub(super) mod state;
#[cfg(test)]
mod tests;

use state::{Overlap, size};

/// The length of the queue from which entries of recorded calls replace each other.
const REPLACE_FROM: usize = 1024;

/// Whether the application must have finished every earlier command at `entry`, and begun no later one.
fn needs_quiet_point(entry: &Decided, overlap: &Overlap, conditions: &Conditions<'_>) -> bool {
    match (&entry.action, entry.body()) {
        (Action::Deliver, _) => entry.key.is_none(),
        (Action::Halt(_) | Action::HaltAll(_), _) | (_, Body::Control(Control::Settings(_))) => true,
        _ => overlap.starts_round(entry) && !conditions.is_key_blocked,
    }
}

impl Core {
    /// Adds the results that an earlier pass got from the same application instance, beyond its checkpoint.
    pub(crate) fn with_early_results(mut self, results: Vec<EarlyResult>) -> Self {
        for result in results {
            self.overlap.add_result(result);
        }
        self
    }

    /// Schedules by these keys, if there are any, instead of the log's.
    pub(crate) fn with_proposed_keys(mut self, keys: Option<Concurrency>) -> Self {
        self.decider.propose_keys(keys);
        self
    }

    /// Takes the number of [extra commands](crate::scale) that this replica may overlap.
    pub(crate) fn set_extra_commands(&mut self, extra: usize) {
        self.overlap.extra = extra;
    }

    /// In a long queue, lets `next` take the place of the last entry if both are about recorded calls. The replica does
    /// nothing with those, so they must not count toward how far it may run ahead.
    pub(super) fn replace_call_entry(&mut self, next: &mut Decided) {
        // A running command shows that a step has told the core about the replay's target.
        if !next.is_call || self.queue.len() < REPLACE_FROM || self.overlap.running == 0 {
            return;
        }
        let is_replaceable = |last: &mut Arc<Decided>| {
            last.is_call
                && last.schedules.is_none()
                && last.subscriptions.is_none()
                && Some(last.position()) != self.replay_target
        };
        let Some(last) = self.queue.pop_back_if(is_replaceable) else { return };
        self.overlap.scheduled = self.overlap.scheduled.min(self.queue.len());
        self.overlap.bytes -= size(&last);
        next.removed_bytes += last.removed_bytes + size(&last) as usize;
    }

    /// Whether later commands are held back, because a snapshot waits for the running ones.
    pub(crate) fn is_draining_for_snapshot(&self) -> bool {
        let next = self.queue.get(self.overlap.scheduled);
        self.overlap.running > 0 && next.is_some_and(|next| self.overlap.starts_round(next))
    }

    /// The entries from `first` on that have no result yet.
    pub(crate) fn entries_from(&self, first: Position) -> impl Iterator<Item = &Decided> {
        let start = self.queue.partition_point(|entry| entry.position() < first);
        self.queue.range(start..).map(Arc::as_ref)
    }

    /// Takes the outcome of a command from [`Effect::Start`].
    pub(crate) fn finished(&mut self, entry: Arc<Decided>, outcome: Outcome) {
        self.overlap.running -= 1;
        self.overlap.release_key(&entry);
        self.overlap.add_result(EarlyResult { entry: entry.last(), outcome });
        self.overlap.fresh.push(entry);
    }

    /// Takes back a started command that has no outcome. Nothing after it starts until it has been delivered alone.
    pub(crate) fn returned(&mut self, entry: Arc<Decided>) {
        self.overlap.running -= 1;
        self.overlap.returned.insert(entry.position());
        self.overlap.ready.insert(entry.position(), entry);
    }

    /// The furthest command that may have overlapped another.
    pub(crate) fn furthest_started(&self) -> Position {
        self.overlap.furthest
    }

    /// Whether every appended command up to `last` is finished, if it has this key or none.
    pub(crate) fn is_key_settled(&self, key: Key, last: Position) -> bool {
        let unfinished = self.overlap.keys.get(&key).and_then(VecDeque::front);
        unfinished
            .into_iter()
            .chain(self.queue.get(self.overlap.scheduled))
            .all(|entry| entry.position() > last)
    }

    /// Whether every appended command before `end` is finished, running, or behind a running one with its key.
    pub(crate) fn has_started_all_keys(&self, end: Position) -> bool {
        let mut waiting =
            self.overlap.ready.values().next().into_iter().chain(self.queue.get(self.overlap.scheduled));
        waiting.all(|entry| entry.position() >= end)
    }

    /// The entries beyond the last recorded one, each with its outcome if it has finished early.
    pub(crate) fn entries_ahead(&self) -> impl Iterator<Item = (&Decided, Option<&Outcome>)> + Clone {
        self.queue.iter().map(|entry| {
            let early = self.overlap.finished.get(&entry.position());
            (entry.as_ref(), early.map(|early| &early.outcome))
        })
    }

    /// The oldest entry that waits for anything but its own key.
    pub(crate) fn oldest_waiting(&self) -> Option<&Decided> {
        let waiting = self.overlap.ready.values().next().or(self.queue.get(self.overlap.scheduled));
        let last_if_full = if self.has_capacity() { None } else { self.queue.back() };
        waiting.or(last_if_full).map(Arc::as_ref)
    }

    /// The part of a step that needs no quiet point. Returns `false` if the first entry needs one, and has it.
    pub(crate) fn step_overlapping(&mut self, conditions: &Conditions<'_>) -> bool {
        while let Some(entry) = self.queue.get(self.overlap.scheduled)
            && !needs_quiet_point(entry, &self.overlap, conditions)
        {
            self.overlap.schedule(entry);
        }
        let stop = self.finish_leading(conditions).err();
        let Self { overlap, effects, queue, position, unrecorded, .. } = self;
        let with_outcome = |entry: Arc<Decided>| {
            let outcome = overlap.finished.get(&entry.position())?.outcome.clone();
            Some((entry, outcome))
        };
        let early: Vec<_> = overlap.fresh.drain(..).filter_map(with_outcome).collect();
        // These come first, because the record may end the delivery intent.
        effects.extend((!early.is_empty()).then_some(Effect::RecordEarly(early)));
        effects.extend((!unrecorded.is_empty()).then_some(Effect::Record));
        let has_result =
            |(_, of): &mut (_, Position)| Some(*of) <= *position || overlap.finished.contains_key(of);
        let duplicates =
            overlap.duplicates.extract_if(.., has_result).filter(|(at, _)| Some(*at) > *position);
        effects.extend(duplicates.map(|(position, of)| Effect::ResolveDuplicate { position, of }));
        if let Some(stop) = stop {
            effects.push_back(Effect::Halt(stop));
        } else if let Some(first) = queue.front() {
            let started = overlap.take_ready(first, conditions);
            effects.extend((!started.is_empty()).then_some(Effect::Start(started)));
        }
        overlap.running > 0 || !effects.is_empty()
    }

    /// Finishes the entries at the front of the queue that have their outcome or need none.
    fn finish_leading(&mut self, conditions: &Conditions<'_>) -> Result<(), Stop> {
        while let Some(first) = self.queue.front().filter(|first| conditions.admits(first)) {
            let position = first.position();
            let result =
                match self.overlap.finished.first_entry().filter(|finished| *finished.key() <= position) {
                    Some(result) if !result.get().entry.is_same_entry(first.last()) => {
                        return Err(Stop::Local(diagnosis::early_entry_differs(*result.key())));
                    }
                    Some(_) if conditions.is_skipped(first) => return Err(Stop::ReceivedSkipped(position)),
                    Some(result) => Some(result.remove().outcome),
                    None if first.is_delivered() || self.overlap.scheduled == 0 => break,
                    None => None,
                };
            self.overlap.bytes -= result.as_ref().map_or(0, Outcome::size_in_memory);
            self.finish_first(result.map(ApplyResult::Applied), false);
        }
        Ok(())
    }
}
