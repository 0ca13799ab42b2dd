//! The queue of each key, and the results that wait for earlier entries.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::key::{BASE_CONCURRENCY, Key};
use decree_wire::position::Position;
use decree_wire::snapshot::{SnapshotEntry, Step};

use crate::replica::core::decision::Decided;
use crate::replica::core::run::Conditions;
use crate::replica::core::step::Action;
use crate::replica::schema::EarlyResult;

/// How far delivery may run ahead of the oldest unfinished command: in entries, and in the memory that they and their
/// outcomes take.
pub(super) const MAX_ENTRIES: usize = 16_384;
pub(super) const MAX_BYTES: u64 = 32 << 20;
/// What each [extra command](crate::scale) adds to those. The log grows faster with more commands in flight.
pub(super) const ENTRIES_PER_COMMAND: usize = MAX_ENTRIES / BASE_CONCURRENCY as usize;
const BYTES_PER_COMMAND: u64 = 64 << 10;

#[derive(Debug, Default)]
pub(crate) struct Overlap {
    /// The number of entries at the front of the queue that have been scheduled.
    pub(crate) scheduled: usize,
    /// The unfinished commands of each key, in log order.
    pub(super) keys: HashMap<Key, VecDeque<Arc<Decided>>>,
    /// The first of each key, unless it is running.
    pub(super) ready: BTreeMap<Position, Arc<Decided>>,
    pub(super) running: usize,
    pub(crate) furthest: Position,
    pub(super) returned: BTreeSet<Position>,
    pub(super) finished: BTreeMap<Position, EarlyResult>,
    /// The commands that have finished since the last step.
    pub(super) fresh: Vec<Arc<Decided>>,
    /// The positions of duplicates that wait, and of their originals.
    pub(super) duplicates: Vec<(Position, Position)>,
    pub(super) bytes: u64,
    /// The commands that this replica may overlap beyond [`BASE_CONCURRENCY`].
    pub(super) extra: usize,
    /// The last request for a snapshot of the class that was scheduled or has left the queue.
    pub(super) last_snapshot_request: Option<Position>,
}

pub(super) fn size(entry: &Decided) -> u64 {
    match entry.body() {
        // It holds a copy of all totals.
        _ if entry.totals.is_some() => MAX_BYTES / 32,
        Body::Command(command) => command.payload.len() as u64,
        Body::Control(Control::Barrier(note)) => note.agent.len() as u64,
        Body::Control(_) | Body::Void(_) => 0,
    }
}

/// If `entry` asks for a snapshot of the replica's class, the position that its agent had reached.
fn snapshot_request(entry: &Decided) -> Option<Position> {
    match entry.body() {
        Body::Control(Control::Snapshot(SnapshotEntry {
            class, step: Step::Start { after, .. }, ..
        })) => (*class == entry.role.class).then_some(*after),
        _ => None,
    }
}

impl Overlap {
    pub(crate) fn has_capacity(&self, entries: usize) -> bool {
        entries < MAX_ENTRIES + self.extra * ENTRIES_PER_COMMAND && self.bytes < self.max_bytes()
    }

    fn max_bytes(&self) -> u64 {
        MAX_BYTES + self.extra as u64 * BYTES_PER_COMMAND
    }

    /// Whether `entry`, which is the next to be scheduled, starts a snapshot round of the class.
    ///
    /// All agents ask for a due snapshot at about the same time. A request loses to any that its agent had not processed.
    pub(super) fn starts_round(&self, entry: &Decided) -> bool {
        snapshot_request(entry).is_some_and(|after| self.last_snapshot_request <= Some(after))
    }

    fn note_snapshot_request(&mut self, entry: &Decided) {
        if snapshot_request(entry).is_some() {
            self.last_snapshot_request = self.last_snapshot_request.max(Some(entry.position()));
        }
    }

    pub(crate) fn appended(&mut self, entry: &Decided) {
        self.bytes += size(entry);
    }

    /// Forgets the entry that has left the front of the queue.
    pub(crate) fn removed(&mut self, entry: &Decided) {
        self.scheduled = self.scheduled.saturating_sub(1);
        self.bytes -= size(entry);
        self.note_snapshot_request(entry);
        if self.ready.remove(&entry.position()).is_some() {
            self.returned.remove(&entry.position());
            self.release_key(entry);
        }
    }

    pub(super) fn schedule(&mut self, entry: &Arc<Decided>) {
        self.scheduled += 1;
        self.note_snapshot_request(entry);
        if let Action::Duplicate(of) = entry.action {
            self.duplicates.push((entry.position(), of));
        } else if let Some(key) = entry.key
            && !self.finished.contains_key(&entry.position())
        {
            let commands = self.keys.entry(key).or_default();
            if commands.is_empty() {
                self.ready.insert(entry.position(), Arc::clone(entry));
            }
            commands.push_back(Arc::clone(entry));
        }
    }

    pub(super) fn release_key(&mut self, entry: &Decided) {
        let Some(key) = entry.key else { return };
        let commands = self.keys.entry(key).or_default();
        commands.pop_front();
        match commands.front() {
            Some(next) => _ = self.ready.insert(next.position(), Arc::clone(next)),
            None => _ = self.keys.remove(&key),
        }
    }

    pub(super) fn add_result(&mut self, result: EarlyResult) {
        self.bytes += result.outcome.size_in_memory();
        self.furthest = self.furthest.max(result.entry.position);
        self.finished.insert(result.entry.position, result);
    }

    /// Takes the commands that may start now. `first` is at the front of the queue.
    pub(super) fn take_ready(&mut self, first: &Decided, conditions: &Conditions<'_>) -> Vec<Arc<Decided>> {
        let limit = first
            .settings
            .class
            .extensions
            .concurrency
            .as_ref()
            .map_or(0, |concurrency| concurrency.limit as usize)
            .min(BASE_CONCURRENCY as usize + self.extra);
        let is_full = self.bytes >= self.max_bytes() + MAX_BYTES || conditions.is_short_of_space;
        let Some(from) = conditions.overlap_from else { return Vec::new() };
        let mut started = Vec::new();
        while self.running < limit
            && let Some(next) = self.ready.first_entry()
        {
            let position = *next.key();
            let entry = next.get();
            let is_too_far = is_full || conditions.overlap_until.is_some_and(|last| position > last);
            if position < from
                || is_too_far && position != first.position()
                || self.returned.contains(&position)
                || conditions.attempts.is_suspect(position)
                || conditions.is_skipped(entry)
                || !conditions.admits(entry)
            {
                break;
            }
            self.running += 1;
            self.furthest = self.furthest.max(position);
            started.push(next.remove());
        }
        started
    }
}
