//! Decides which requests are ordered now, which wait, and which are shed. No I/O and no clock.
//!
//! A command in the log must be applied by every replica, even if its client has left. A request in the queue can still
//! be dropped. Each command therefore needs a slot, which it keeps until the replica has resolved it.
//!
//! The *window* is the number of slots for each command that the application can apply at a time:
//!
//! | State | Window | Sheds |
//! | --- | --- | --- |
//! | Normal | The deliveries that fit in [`TARGET_DELAY`]. It grows with a request's wait, so that a backlog from other pods or producers cannot starve this pod. | Nothing |
//! | Overload, which the [`Detector`] reports | What this pod gets resolved within [`TARGET_DELAY`], so that all pods together keep the log short | Requests that are too old when their turn comes |
//!
//! The speed is that of past commands, and the next ones may be much slower. Like TCP's, the window therefore grows only
//! while it is in use: it is at most twice what recently resolved commands have needed.
//!
//! With keys, each key has its own window, and the number of keys with a slot is limited too. A few more slots are
//! reserved for keys that have nothing outstanding.
//!
//! An enriched request reaches the log long after its turn. If it waited for a free slot, the application would be idle
//! for that time. Without overload, its turn therefore comes earlier, by the time that enrichment takes.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::time::{Duration, Instant};

mod detector;
#[cfg(test)]
mod tests;

use detector::Detector;
pub(super) use detector::Shed;

/// How long a command should wait in the log. It must exceed the commit latency, or the application runs out of work.
pub(super) const TARGET_DELAY: Duration = Duration::from_millis(500);
/// Without overload, a queued request may be ordered behind `waited³ / AGING_TIME²` of work. That is little until
/// impatient clients have left, and reaches [`MAX_ALLOWANCE`] long before the default deadline.
const AGING_TIME: Duration = Duration::from_secs(12);
const MAX_ALLOWANCE: Duration = Duration::from_secs(6);
/// Without overload, one delivery can be ordered while another one is in progress.
const MIN_DELIVERIES: f64 = 2.0;
/// Bounds the commands without a client when a fast application stops.
const MAX_WINDOW: f64 = 1024.0;
/// The minimum number of slots that are reserved for idle keys.
const MIN_RESERVED: usize = 4;
/// An enrichment moves the average duration by its difference from it, divided by this.
const SMOOTHING: u32 = 8;

/// Identifies a request.
pub(super) type Id = u64;

/// What the application can do at present.
#[derive(Clone, Copy, Debug)]
pub(super) struct Capacity {
    /// The average duration of a delivery.
    pub(super) delivery: Duration,
    /// The maximum number of commands in a delivery.
    pub(super) batch: usize,
    /// The maximum number of concurrent deliveries.
    pub(super) concurrency: usize,
    /// Whether deliveries are finishing. Clients that fail during a pause are no sign of overload.
    pub(super) is_working: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Request<K> {
    pub(super) key: Option<K>,
    /// The time until its deadline.
    pub(super) limit: Duration,
    /// The client has not said how long it waits.
    pub(super) has_default_wait: bool,
    pub(super) is_enriched: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Admit,
    Shed(Shed),
    /// A request that need not wait has taken its place.
    Displaced,
}

/// How a client's wait ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Served,
    Left,
    TimedOut,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waiting,
    Slot,
    ReservedSlot,
    /// It has had its turn, and holds no slot.
    Enriching,
    /// Between two other stages. It is counted nowhere.
    Suspended,
}

#[derive(Debug)]
struct Entry<K> {
    request: Request<K>,
    stage: Stage,
    arrived: Instant,
    was_queued: bool,
    /// When it took its slot, and the part of the window that was in use then.
    admitted: (Instant, f64),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct KeyUsage {
    slots: usize,
    waiting: usize,
    enriching: usize,
}

/// The slots and the queue of one pod. Call [`Self::dispatch`] after each change, and regularly while requests wait.
#[derive(Debug)]
pub(super) struct Policy<K> {
    next_id: Id,
    entries: HashMap<Id, Entry<K>>,
    /// In order of arrival.
    queue: VecDeque<Id>,
    keys: HashMap<Option<K>, KeyUsage>,
    keys_with_slots: usize,
    reserved_slots: usize,
    enriching: usize,
    /// The average duration of an enrichment.
    enrichment: Option<Duration>,
    /// The entries that are or were in the queue. An overload is over when there are none.
    delayed: usize,
    /// The largest part of the window that a recently resolved command was admitted into, and when it was resolved.
    used: Option<(f64, Instant)>,
    detector: Detector,
}

impl<K> Default for Policy<K> {
    fn default() -> Self {
        Self {
            next_id: 0,
            entries: HashMap::new(),
            queue: VecDeque::new(),
            keys: HashMap::new(),
            keys_with_slots: 0,
            reserved_slots: 0,
            enriching: 0,
            enrichment: None,
            delayed: 0,
            used: None,
            detector: Detector::default(),
        }
    }
}

impl<K: Copy + Eq + Hash> Policy<K> {
    /// Adds a request. It either has a slot at once, or [waits](Self::is_waiting).
    pub(super) fn arrive(&mut self, request: Request<K>, capacity: Capacity, now: Instant) -> Id {
        if self.entries.is_empty() {
            self.expire_use(now);
        }
        let stage = self.first_stage(request.key, request.is_enriched, capacity, now);
        let id = self.next_id;
        self.next_id += 1;
        let was_queued = stage == Stage::Waiting;
        let admitted = (now, self.load(request.key, capacity));
        self.entries
            .insert(id, Entry { request, stage: Stage::Suspended, arrived: now, was_queued, admitted });
        self.delayed += usize::from(was_queued);
        self.set_stage(id, stage);
        id
    }

    /// Whether a request may enter a full queue, because it would not have to wait. Without a key, it must also be alone.
    pub(super) fn admits_when_full(&self, key: Option<K>, capacity: Capacity, now: Instant) -> bool {
        (key.is_some() || !self.keys.contains_key(&key))
            && self.first_stage(key, false, capacity, now) != Stage::Waiting
    }

    /// If there are more than `limit` requests, removes the newest waiting one of the key that has the most.
    pub(super) fn displace(&mut self, limit: usize) -> Option<Id> {
        if self.entries.len() <= limit {
            return None;
        }
        let waiting = |id: &Id| self.keys.get(&self.entries[id].request.key).map_or(0, |usage| usage.waiting);
        let id = self.queue.iter().copied().max_by_key(waiting)?;
        self.remove(id);
        Some(id)
    }

    /// Gives the free slots to the oldest requests that can use them. A shed request is removed.
    pub(super) fn dispatch(&mut self, capacity: Capacity, now: Instant) -> Vec<(Id, Verdict)> {
        let mut verdicts = Vec::new();
        let mut index = 0;
        while let Some(&id) = self.queue.get(index) {
            let Entry { request, arrived, .. } = self.entries[&id];
            let waited = now - arrived;
            if !self.has_room(request.key, request.is_enriched, waited, capacity, now) {
                if self.keys.len() == 1 {
                    break;
                }
                index += 1;
                continue;
            }
            if let Some(why) =
                self.detector.reason_to_shed(waited, request.limit, request.has_default_wait, now)
            {
                self.detector.confirm(now);
                self.remove(id);
                verdicts.push((id, Verdict::Shed(why)));
            } else {
                self.occupy(id, request.key, capacity, now);
                verdicts.push((id, Verdict::Admit));
            }
        }
        verdicts
    }

    /// Frees the request's slot until [`Self::end_enrichment`].
    pub(super) fn await_enrichment(&mut self, id: Id) {
        self.set_stage(id, Stage::Enriching);
    }

    /// Gives the enriched request a slot of its final `key` at once.
    pub(super) fn end_enrichment(&mut self, id: Id, key: Option<K>, capacity: Capacity, now: Instant) {
        if let Some(Entry { admitted: (since, _), .. }) = self.entries.get(&id) {
            let elapsed = now - *since;
            let average = self.enrichment.unwrap_or(elapsed);
            self.enrichment = Some((average * (SMOOTHING - 1) + elapsed) / SMOOTHING);
        }
        self.occupy(id, key, capacity, now);
    }

    fn suspend(&mut self, id: Id) {
        self.set_stage(id, Stage::Suspended);
    }

    /// Gives the request a slot of `key`, whether or not one is free.
    fn occupy(&mut self, id: Id, key: Option<K>, capacity: Capacity, now: Instant) {
        self.suspend(id);
        let load = self.load(key, capacity);
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.request.key = key;
            entry.admitted = (now, load);
        }
        self.set_stage(id, Stage::Slot);
    }

    /// Records what became of the client. This frees no slot.
    pub(super) fn end_wait(&mut self, id: Id, ending: Ending, capacity: Capacity, now: Instant) {
        let Some(entry) = self.entries.get(&id).filter(|entry| entry.was_queued) else { return };
        match ending {
            Ending::Served => self.detector.record_success(),
            Ending::Left | Ending::TimedOut if !capacity.is_working => {}
            Ending::Left => self.detector.record_failure(Some(now - entry.arrived), self.queue.len(), now),
            Ending::TimedOut => self.detector.record_failure(None, self.queue.len(), now),
        }
    }

    /// Records that a request found no room in the queue.
    pub(super) fn record_overflow(&mut self, capacity: Capacity, now: Instant) {
        if capacity.is_working && !self.queue.is_empty() {
            self.detector.record_failure(None, self.queue.len(), now);
        }
    }

    /// Removes a command that the replica has resolved.
    pub(super) fn resolve(&mut self, id: Id, now: Instant) {
        if let Some(&Entry { was_queued, admitted: (since, load), .. }) = self.entries.get(&id) {
            if was_queued {
                self.detector.record_resolution(now - since, load + 1.0);
            }
            self.expire_use(now);
            if self.used.is_none_or(|(used, _)| used <= load + 1.0) {
                self.used = Some((load + 1.0, now));
            }
        }
        self.remove(id);
    }

    fn expire_use(&mut self, now: Instant) {
        self.used.take_if(|(_, time)| now - *time > TARGET_DELAY);
    }

    /// Removes a request at any stage.
    pub(super) fn remove(&mut self, id: Id) {
        self.suspend(id);
        if self.entries.remove(&id).is_some_and(|entry| entry.was_queued) {
            self.delayed -= 1;
            if self.delayed == 0 {
                self.detector.reset();
            }
        }
    }

    pub(super) fn is_waiting(&self, id: Id) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.stage == Stage::Waiting)
    }

    pub(super) fn waiting(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn is_overloaded(&self, now: Instant) -> bool {
        self.detector.is_overloaded(now)
    }

    /// Whether to warn of overload. The warning outlasts a short one, so that it can be seen.
    pub(super) fn warns(&self, now: Instant) -> bool {
        self.detector.warns(now)
    }

    fn first_stage(&self, key: Option<K>, is_enriched: bool, capacity: Capacity, now: Instant) -> Stage {
        let usage = self.keys.get(&key).copied().unwrap_or_default();
        if usage.waiting > 0 {
            Stage::Waiting
        } else if self.has_room(key, is_enriched, Duration::ZERO, capacity, now) {
            Stage::Slot
        } else if usage.slots == 0 && self.reserved_slots < capacity.concurrency.max(MIN_RESERVED) {
            Stage::ReservedSlot
        } else {
            Stage::Waiting
        }
    }

    fn has_room(
        &self,
        key: Option<K>,
        is_enriched: bool,
        waited: Duration,
        capacity: Capacity,
        now: Instant,
    ) -> bool {
        let mut window = self.window(waited, capacity, now);
        if is_enriched && !self.is_overloaded(now) {
            window += self.progress_during_enrichment(key, capacity);
        }
        self.load(key, capacity) < window
    }

    /// By how much the key's load will fall while a new request is enriched. Earlier enrichments end meanwhile.
    fn progress_during_enrichment(&self, key: Option<K>, capacity: Capacity) -> f64 {
        let applied =
            self.enrichment.unwrap_or_default().div_duration_f64(capacity.delivery) * capacity.batch as f64;
        let of_key = self.keys.get(&key).map_or(0, |usage| usage.enriching);
        let arriving = of_key.max(self.enriching / capacity.concurrency);
        (applied.min(MAX_WINDOW) - arriving as f64).max(0.0)
    }

    /// The number of this pod's commands that run one after another before a new command with this key can start.
    fn load(&self, key: Option<K>, capacity: Capacity) -> f64 {
        let busy_keys = self.keys_with_slots.saturating_sub(self.reserved_slots);
        let keys_per_delivery = busy_keys as f64 / capacity.concurrency as f64;
        match self.keys.get(&key).map_or(0, |usage| usage.slots) {
            0 => keys_per_delivery,
            slots => slots as f64 * keys_per_delivery.max(1.0),
        }
    }

    fn window(&self, waited: Duration, capacity: Capacity, now: Instant) -> f64 {
        let batch = capacity.batch as f64;
        let commands_within = |time: Duration| {
            let deliveries = time.div_duration_f64(capacity.delivery).max(MIN_DELIVERIES);
            (deliveries * batch).min(MAX_WINDOW)
        };
        if self.is_overloaded(now) {
            let share = self.detector.throughput() * TARGET_DELAY.as_secs_f64();
            share.min(commands_within(TARGET_DELAY)).max(batch)
        } else {
            let allowance = waited.mul_f64(waited.div_duration_f64(AGING_TIME).powi(2));
            let allowance = allowance.clamp(TARGET_DELAY, MAX_ALLOWANCE);
            let proven = self.used.map_or(0.0, |(used, _)| 2.0 * used).max(MIN_DELIVERIES * batch);
            commands_within(allowance).min(proven * allowance.div_duration_f64(TARGET_DELAY))
        }
    }

    /// Moves an entry to `stage`, and updates the queue and the counts.
    fn set_stage(&mut self, id: Id, stage: Stage) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        let previous = std::mem::replace(&mut entry.stage, stage);
        let key = entry.request.key;
        let usage = self.keys.entry(key).or_default();
        self.keys_with_slots -= usize::from(usage.slots > 0);
        self.reserved_slots -= usize::from(previous == Stage::ReservedSlot);
        self.enriching -= usize::from(previous == Stage::Enriching);
        match previous {
            Stage::Waiting => {
                usage.waiting -= 1;
                if let Ok(index) = self.queue.binary_search(&id) {
                    self.queue.remove(index);
                }
            }
            Stage::Slot | Stage::ReservedSlot => usage.slots -= 1,
            Stage::Enriching => usage.enriching -= 1,
            Stage::Suspended => {}
        }
        match stage {
            Stage::Waiting => {
                usage.waiting += 1;
                self.queue.push_back(id);
            }
            Stage::Slot | Stage::ReservedSlot => usage.slots += 1,
            Stage::Enriching => usage.enriching += 1,
            Stage::Suspended => {}
        }
        self.keys_with_slots += usize::from(usage.slots > 0);
        self.reserved_slots += usize::from(stage == Stage::ReservedSlot);
        self.enriching += usize::from(stage == Stage::Enriching);
        if *usage == KeyUsage::default() {
            self.keys.remove(&key);
        }
    }
}
