//! The selected events that this replica has and the log does not, with the digests that confirm them. No I/O.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use decree_wire::position::Position;

use crate::features::events::outbox::{BACKLOG_BYTES, CAPACITY_BYTES};
use crate::protocol::note::DigestVote;
use crate::protocol::subscriptions::ledger::ActiveSubscription;
use crate::protocol::subscriptions::record::{Append, Cursor, Event};

/// Memory for one header, apart from its text.
const HEADER_OVERHEAD_BYTES: usize = 64;
/// A vote is not compared if this replica is more commands ahead of it.
const MAX_DIGESTS: usize = 1 << 16;
/// The most that is appended at once, unless it is a single event.
const MAX_EVENTS: usize = 256;
const MAX_BYTES: u64 = 512 << 10;
/// Events of this size are confirmed without waiting for more, well before they would make proposals fail.
const MAX_LINGERING_BYTES: u64 = BACKLOG_BYTES / 8;

#[derive(Debug, Default)]
pub(crate) struct Pending {
    /// The replica's next position.
    pub(super) next: Position,
    /// Commands before this position may have had events that are not here.
    pub(super) start: Position,
    /// Cursors must pass this even if it has no event. A replay through changed code could otherwise give it one.
    pub(super) last_command: Option<Position>,
    /// The last command before a snapshot, which waits for the cursors.
    pub(super) awaited: Option<Position>,
    /// The last selected command whose response body the digest does not cover, such as an idempotent one.
    pub(super) last_uncompared: Option<Position>,
    pub(super) is_rebuild_requested: bool,
    /// The number of events since this agent's last ballot.
    pub(super) new_events: u32,
    queues: BTreeMap<String, Queue>,
    bytes: u64,
    /// Each change of the digest.
    digests: VecDeque<DigestVote>,
}

#[derive(Debug, Default)]
struct Queue {
    events: VecDeque<Event>,
    /// The furthest cursor that was seen. A new epoch of the log can have an earlier one.
    discarded: Cursor,
    /// The commands of which this replica has only the response to a second delivery.
    redelivered: VecDeque<Position>,
}

fn size(event: &Event) -> u64 {
    (event.content.size() + event.content.headers.count() * HEADER_OVERHEAD_BYTES) as u64
}

impl Pending {
    pub(super) fn advance(&mut self, vote: DigestVote) {
        self.next = vote.next;
        if self.digests.back().is_none_or(|last| last.digest != vote.digest) {
            if self.digests.len() == MAX_DIGESTS {
                self.digests.pop_front();
            }
            self.digests.push_back(vote);
        }
    }

    pub(super) fn push(&mut self, name: &str, event: Event) {
        if let Some(queue) = self.queues.get_mut(name).filter(|queue| event.at >= queue.discarded) {
            self.bytes += size(&event);
            self.new_events = self.new_events.saturating_add(1);
            queue.events.push_back(event);
        }
    }

    /// The number of a subscription's events.
    pub(super) fn count(&self, name: &str) -> u64 {
        self.queues.get(name).map_or(0, |queue| queue.events.len() as u64)
    }

    /// Every event, with the name of its subscription.
    pub(super) fn events(&self) -> Vec<(String, Event)> {
        let named = self.queues.iter().flat_map(|(name, queue)| std::iter::repeat(name).zip(&queue.events));
        named.map(|(name, event)| (name.clone(), event.clone())).collect()
    }

    /// Adds the [`Self::events`] of the agent that took a resync's snapshot.
    pub(super) fn restore(&mut self, events: Vec<(String, Event)>) {
        for (name, event) in events {
            self.last_command = self.last_command.max(Some(event.at.cause));
            self.push(&name, event);
        }
    }

    /// Leaves the events of the command at `position` to an agent that delivered it only once.
    pub(super) fn defer(&mut self, name: &str, position: Position) {
        if let Some(queue) = self.queues.get_mut(name) {
            queue.redelivered.push_back(position);
        }
    }

    /// Whether the command at `cursor` is left to another agent.
    pub(super) fn defers(&self, name: &str, cursor: Cursor) -> bool {
        self.queues.get(name).is_some_and(|queue| queue.redelivered.front() == Some(&cursor.cause))
    }

    /// Stops waiting for another agent's events.
    pub(super) fn accept_redeliveries(&mut self) {
        for queue in self.queues.values_mut() {
            queue.redelivered.clear();
        }
    }

    /// Keeps only the events of these subscriptions, from their cursors on.
    pub(super) fn retain(&mut self, cursors: &BTreeMap<&String, Cursor>) {
        for (_, removed) in self.queues.extract_if(.., |name, _| !cursors.contains_key(name)) {
            self.bytes -= removed.events.iter().map(size).sum::<u64>();
        }
        for (name, cursor) in cursors {
            let Queue { events, discarded, redelivered } = self.queues.entry((*name).clone()).or_default();
            redelivered.drain(..redelivered.partition_point(|position| *position < cursor.cause));
            let count = events.partition_point(|event| event.at < *cursor);
            self.bytes -= events.drain(..count).map(|event| size(&event)).sum::<u64>();
            *discarded = *cursor.max(discarded);
        }
        let lowest = cursors.values().min().map_or(self.next, |cursor| cursor.cause);
        self.digests.drain(..self.digests.partition_point(|vote| vote.next <= lowest).saturating_sub(1));
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes > CAPACITY_BYTES
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.bytes > BACKLOG_BYTES
    }

    /// This replica's vote on the entries before `next`.
    pub(super) fn vote_at(&self, next: Position) -> Option<DigestVote> {
        let index = self.digests.partition_point(|vote| vote.next <= next).checked_sub(1)?;
        (next <= self.next).then(|| DigestVote { next, ..self.digests[index] })
    }

    /// Whether an agent with the same digest could have other events.
    pub(super) fn has_uncompared(&self) -> bool {
        let mut oldest = self.queues.values().filter_map(|queue| queue.events.front());
        oldest.any(|event| Some(event.at.cause) <= self.last_uncompared)
    }

    /// The last command whose confirmation something waits for.
    pub(super) fn last_urgent(&self) -> Option<Position> {
        self.queues.values().filter_map(|queue| Some(queue.events.back()?.at.cause)).max().max(self.awaited)
    }

    /// Whether an event of the command at `position`, or of an earlier one, is not in the log yet.
    pub(super) fn has_events_until(&self, position: Position) -> bool {
        self.queues.values().filter_map(|queue| queue.events.front()).any(|event| event.at.cause <= position)
    }

    /// Whether the ballot on the commands from `voted` on may wait for more events.
    pub(super) fn may_linger(&self, voted: Position) -> bool {
        self.awaited < Some(voted) && self.bytes < MAX_LINGERING_BYTES
    }

    /// Whether events right after `cursor` may be missing here.
    pub(super) fn lacks(&self, name: &str, cursor: Cursor) -> bool {
        cursor.cause < self.start || self.queues.get(name).is_none_or(|queue| cursor < queue.discarded)
    }

    /// The commands from `cursor` on whose events may be missing here.
    pub(super) fn missing(&self, name: &str, cursor: Cursor) -> Option<Range<Position>> {
        let is_complete_from_start = self.queues.get(name).is_some_and(|queue| cursor >= queue.discarded);
        let end = if is_complete_from_start { self.start } else { self.next };
        self.lacks(name, cursor).then_some(cursor.cause..end)
    }

    /// Whether `cursor` has passed every command that this replica has applied.
    pub(super) fn is_drained(&self, name: &str, cursor: Cursor) -> bool {
        self.last_command < Some(cursor.cause) && !self.lacks(name, cursor)
    }

    /// The next records for the commands before `confirmed`.
    pub(super) fn plan(&self, name: &str, active: &ActiveSubscription, confirmed: Position) -> Vec<Append> {
        let Some(Queue { events, redelivered, .. }) = self.queues.get(name) else { return Vec::new() };
        let end = Cursor::at(redelivered.front().map_or(confirmed, |deferred| confirmed.min(*deferred)));
        let mut from = active.cursor;
        let mut sequence = active.events;
        if from >= end || self.lacks(name, from) || self.is_drained(name, from) {
            return Vec::new();
        }
        let mut waiting = events.iter().take_while(|event| event.at < end).peekable();
        let mut records = Vec::new();
        let mut batch = Vec::new();
        let mut bytes = 0;
        for count in 1.. {
            batch.extend(waiting.next().inspect(|event| bytes += size(event)).cloned());
            let following = waiting.peek();
            let is_last =
                count == MAX_EVENTS || following.is_none_or(|event| bytes + size(event) > MAX_BYTES);
            if is_last || active.class.is_some() {
                let to = following.map_or(end, |event| event.at);
                let record = Append { from, to, sequence, events: std::mem::take(&mut batch) };
                (from, sequence) = record.end();
                records.push(record);
            }
            if is_last {
                break;
            }
        }
        records
    }
}
