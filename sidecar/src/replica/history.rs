//! Records the statuses of a class's commands in the log, and checks every replay against those records. No I/O.
//!
//! One agent appends a record about once a second. Another takes over when the records stop. An agent that disagrees
//! with a record replies with its own digest, and then so does every other, which shows who is in a minority. Only the
//! agent that responded to the client may correct a recorded status. It also appends the status of a command that
//! finished early, because a record has to wait for all earlier commands.
//!
//! A rebuilt application may respond differently than it did to the clients. If all pods restart, these records are all
//! that is left to compare it with.
//!
//! A vote could record the wrong status. Suppose that each replica gave a new order a different ID. A client's update
//! of that order then succeeds in one replica, and gets 404 in the majority. What the client saw must count.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use decree_wire::comparison::{AnsweredCommand, ResponseFingerprint};
use decree_wire::position::Position;
use http::StatusCode;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::protocol::note::{Agreement, Comparison, HistoryRecord};
use crate::protocol::pacing::{Activity, Report};
use crate::protocol::vote::{CheckContext, Vote};

pub(crate) mod agreements;
mod early;
mod limits;
pub(crate) mod missing;
pub(crate) mod recent;
pub(crate) mod schedule;
#[cfg(test)]
mod tests;
pub(crate) mod unsettled;

use agreements::{Agreements, Span, response_hash};
use early::EarlyStatuses;
use limits::{MAX_COMMANDS, MAX_ITEMS};
use missing::MissingWrites;
use recent::RecentResponses;
use schedule::{LAST_RESORT_DELAY, Schedule};
use unsettled::UnsettledErrors;

/// How long the agent that appended the last record collects statuses for the next one.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);
/// How long any other agent waits, plus its jitter. Less if the class has no writer yet.
const TAKEOVER_DELAY: Duration = Duration::from_millis(1400);
const FIRST_RECORD_DELAY: Duration = Duration::from_millis(400);
/// How long after a response to a client a shutdown waits for the record.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Recorded commands that are kept for late corrections.
const RETAINED_COMMANDS: usize = 8192;

/// The status of a command that must not be compared.
pub(super) const UNCHECKED: u16 = 0;

/// Redirects count, because that is how many applications acknowledge a form.
pub(super) fn succeeded(status: u16) -> bool {
    (200..400).contains(&status)
}

fn conflict(a: u16, b: u16) -> bool {
    a != UNCHECKED && b != UNCHECKED && succeeded(a) != succeeded(b)
}

/// A command that the current application instance has processed.
#[derive(Clone, Copy, Debug)]
struct Applied {
    position: Position,
    status: u16,
    /// `None` if the digest does not cover the response.
    response: Option<ResponseFingerprint>,
    /// The status in the log, or [`UNCHECKED`] before its record.
    recorded: u16,
    /// `None` if the digests were reset since.
    digest: Option<u32>,
    /// It was ordered after this replica started. Otherwise it is a replay.
    is_live: bool,
    /// This agent returned the status to a client.
    is_acknowledged: bool,
    /// `recorded` is what a client saw.
    is_corrected: bool,
}

impl Applied {
    fn needs_correction(&self) -> bool {
        self.is_live && self.is_acknowledged && !self.is_corrected && conflict(self.status, self.recorded)
    }
}

/// What a record shows about a replayed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// It succeeded originally, and failed in this replay. Or the same revision refused it, and has accepted it now.
    Failed { position: Position, request: Option<String>, recorded: u16, replayed: u16 },
    /// The client saw what the replay got, or the agents did not agree on the refusal.
    Withdrawn(Position),
}

/// A differing digest that is reported as `NotDeterministic`.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReportedMismatch {
    pub(super) position: Position,
    /// It differs from a history record or a snapshot, so a later record or a rebuild can withdraw it.
    pub(super) in_log: bool,
}

/// The history as the replay check shares it with the task that appends its records.
#[derive(Debug, Default)]
pub(super) struct SharedHistory {
    history: Mutex<History>,
    pub(super) changed: Notify,
    pub(super) recent: Mutex<RecentResponses>,
    /// The note that waits to be appended.
    pub(super) comparison: Mutex<Option<Comparison>>,
    /// The same for pacing.
    pub(super) costs: Mutex<BTreeMap<Activity, Report>>,
}

impl SharedHistory {
    /// Queues a vote for the history writer. It replaces a queued vote, unless that would drop a state hash.
    pub(super) fn announce(&self, position: Position, vote: Vote, check: Option<CheckContext>, asks: bool) {
        let mut waiting = self.comparison.lock();
        let asks = asks || waiting.as_ref().is_some_and(|waiting| waiting.asks);
        match waiting.as_mut() {
            Some(waiting) if !vote.has_state() && Vote(waiting.vote.clone()).has_state() => {
                waiting.asks = asks
            }
            _ => *waiting = Some(Comparison { position, vote: vote.0, asks, check }),
        }
        self.changed.notify_one();
    }

    /// Whether the history writer has nothing to do until it is notified.
    pub(super) fn is_idle(&self) -> bool {
        self.read().is_idle() && self.comparison.lock().is_none() && self.costs.lock().is_empty()
    }

    /// The first command whose server error may still turn out to be a missing write.
    pub(super) fn first_unsettled(&self, is_paused: bool) -> Option<Position> {
        self.history.lock().unsettled.first(is_paused)
    }

    pub(super) fn read(&self) -> impl std::ops::Deref<Target = History> {
        self.history.lock()
    }

    pub(super) fn write(&self) -> MutexGuard<'_, History> {
        let history = self.history.lock();
        self.changed.notify_one();
        history
    }
}

/// The recent history of one application instance.
#[derive(Debug, Default)]
pub(super) struct History {
    commands: VecDeque<Applied>,
    early: EarlyStatuses,
    /// The requests that failed in the replay.
    failed_requests: BTreeMap<Position, String>,
    /// The end of the furthest record.
    covered: Option<Position>,
    /// The first live command without a record, and since when it waits.
    unrecorded: Option<(Position, Instant)>,
    /// The newest command that was returned to a client, and when.
    acknowledged: Option<(Position, Instant)>,
    /// Whether this agent appended the last record. `None` if it has seen no live one.
    is_writer: Option<bool>,
    /// The newest position at which this agent has appended its digest.
    voted: Option<Position>,
    vote_due: Option<Position>,
    corrections_due: bool,
    /// The first record whose digest the replay did not reproduce, unless it has matched an agent since.
    mismatch: Option<Position>,
    /// The last position at which a record had this instance's digest.
    confirmed: Option<Position>,
    /// From this position on, a recorded 4xx must not become a success. Before it, that may be another revision's fix.
    pub(super) refusals_from: Option<Position>,
    /// The commands for which it has.
    accepted_refusals: Vec<Position>,
    /// The first command whose recorded 429 has become a success in the replay.
    pub(super) first_lifted_limit: Option<Position>,
    /// The first command at a protocol level with agreements.
    pub(super) strict_from: Option<Position>,
    /// The end of the furthest record that was read from the log.
    observed: Option<Position>,
    pub(super) agreements: Agreements,
    /// The live commands in which the application has made a call without a record, until the log says so.
    unrecorded_calls: BTreeSet<Position>,
    pub(super) missing: MissingWrites,
    pub(super) unsettled: UnsettledErrors,
}

impl History {
    /// Adds a command. Positions must increase.
    pub(super) fn push(
        &mut self,
        position: Position,
        status: u16,
        digest: u32,
        is_live: bool,
        request: impl FnOnce() -> String,
    ) {
        if is_live {
            self.unrecorded.get_or_insert_with(|| (position, Instant::now()));
        } else if status != UNCHECKED && !succeeded(status) {
            self.failed_requests.insert(position, request());
            if self.failed_requests.len() > MAX_ITEMS {
                self.failed_requests.pop_first();
            }
        }
        if self.commands.len() == MAX_COMMANDS {
            self.commands.pop_front();
        }
        self.commands.push_back(Applied {
            position,
            status,
            response: None,
            recorded: UNCHECKED,
            digest: Some(digest),
            is_live,
            is_acknowledged: false,
            is_corrected: false,
        });
    }

    /// Completes the command that was pushed last, if it is at `position`.
    pub(super) fn set_response(&mut self, position: Position, response: Option<ResponseFingerprint>) {
        if let Some(last) = self.commands.back_mut().filter(|last| last.position == position) {
            last.response = response;
        }
    }

    /// The retained commands whose responses can be compared, oldest first.
    pub(super) fn answered(&self) -> Vec<AnsweredCommand> {
        let answered = |command: &Applied| {
            let recorded = (command.recorded != UNCHECKED).then_some(command.recorded);
            Some(AnsweredCommand::new(command.position, command.response?, recorded, command.is_acknowledged))
        };
        self.commands.iter().filter_map(answered).collect()
    }

    /// Adds a live command that has finished before an earlier one.
    pub(super) fn push_early(&mut self, position: Position, status: u16) {
        self.early.push(position, status);
    }

    /// Notes that the checkpoint has reached a command with a key. Call this after [`Self::push`].
    pub(super) fn pass(&mut self, position: Position) {
        if self.early.pass(position)
            && let Some(command) = self.command_mut(position)
        {
            command.is_acknowledged = true;
            self.unsettled.settle(position);
        }
    }

    /// Notes that a client received the outcome of the command at `position` from this agent.
    pub(super) fn acknowledge(&mut self, position: Position) {
        self.unsettled.settle(position);
        if let Some(command) = self.command_mut(position) {
            command.is_acknowledged = true;
            self.corrections_due |= command.needs_correction();
        } else if !self.early.acknowledge(position) {
            return;
        }
        let newest = self.acknowledged.map_or(position, |(before, _)| before.max(position));
        self.acknowledged = Some((newest, Instant::now()));
    }

    pub(super) fn has_recorded(&self, position: Position) -> bool {
        self.observed >= Some(position)
    }

    /// Forgets every digest, because a new generation begins. Statuses are still checked.
    pub(super) fn reset_digests(&mut self) {
        for command in &mut self.commands {
            command.digest = None;
        }
        self.vote_due = None;
        self.mismatch = None;
        self.agreements = Agreements::default();
        self.first_lifted_limit = None;
        self.missing = MissingWrites::default();
    }

    /// Compares a record from the log with this instance's results. `other` is its agent, unless that is this one.
    /// `skips` is the number of commands up to its end that this replica skips.
    pub(super) fn observe(
        &mut self,
        record: &HistoryRecord,
        other: Option<&str>,
        skips: usize,
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (first, end, status) in record.runs() {
            for index in self.index(first)..self.index(end) {
                if self.commands[index].recorded == UNCHECKED {
                    findings.extend(self.compare_status(index, status));
                }
            }
        }
        for (position, status) in &record.corrections {
            let Some(command) = self.command_mut(*position) else { continue };
            // If clients saw both results, the success counts.
            if !(std::mem::replace(&mut command.is_corrected, true) && succeeded(command.recorded)) {
                findings.extend(self.compare_status(self.index(*position), *status));
            }
        }
        // A reply shows that the agents differed, so the refusal may have been a minority's.
        if record.first().is_none() && record.digest.is_some() {
            let disputed = self.accepted_refusals.extract_if(.., |position| *position <= record.last);
            findings.extend(disputed.map(Finding::Withdrawn));
        }
        if let Some(span) = self.new_span(record).filter(|_| record.skips == skips) {
            self.agreements.push(span);
        }
        if let Some(digest) = record.digest
            && record.skips == skips
        {
            self.compare_digest(record, digest, other);
            if other.is_some() {
                self.agreements.compare_digest(record.last, digest);
            }
        }
        if record.first().is_some() {
            if self.commands.back().is_some_and(|newest| newest.is_live) {
                self.is_writer = Some(other.is_none());
            }
            self.cover(record);
        }
        findings
    }

    /// The commands that `record` adds to the earlier ones, if agreements can cover them.
    fn new_span(&mut self, record: &HistoryRecord) -> Option<Span> {
        let from = record.first()?.max(self.observed.map(Position::next).unwrap_or_default());
        self.observed = self.observed.max(Some(record.last));
        let start = self.index(from);
        let commands = self.commands.range(start..self.index(record.last.next()).max(start));
        let first = commands.clone().next().filter(|first| first.digest.is_some())?;
        let last = commands.clone().next_back().filter(|last| last.position == record.last)?;
        let hashes = commands.filter_map(|command| Some(response_hash(command.position, command.response?)));
        (first.position >= self.strict_from?).then_some(Span {
            first: first.position,
            last: last.position,
            digest: last.digest?,
            responses: hashes.fold(0, u32::wrapping_add),
            skips: record.skips,
            is_whole: start > 0 || first.position == from,
            is_replayed: !first.is_live,
            was_served: first.is_live || record.digest == last.digest,
        })
    }

    fn compare_status(&mut self, index: usize, recorded: u16) -> Option<Finding> {
        let command = &mut self.commands[index];
        let before = std::mem::replace(&mut command.recorded, recorded);
        self.corrections_due |= command.needs_correction();
        let Applied { position, status: replayed, is_live, .. } = *command;
        if is_live {
            self.missing.compare(position, replayed, succeeded(recorded));
            self.unsettled.compare(position, succeeded(recorded));
            None
        } else if succeeded(replayed) {
            self.compare_refusal(position, recorded, replayed)
        } else if conflict(recorded, replayed) {
            let request = self.failed_requests.get(&position).cloned();
            Some(Finding::Failed { position, request, recorded, replayed })
        } else {
            conflict(before, replayed).then_some(Finding::Withdrawn(position))
        }
    }

    /// A 5xx may have been one pod's passing failure, so only a 4xx counts.
    fn compare_refusal(&mut self, position: Position, recorded: u16, replayed: u16) -> Option<Finding> {
        if recorded == StatusCode::TOO_MANY_REQUESTS.as_u16() {
            self.first_lifted_limit.get_or_insert(position);
        }
        let was_found = self.accepted_refusals.extract_if(.., |found| *found == position).count() > 0;
        let is_checked = self.refusals_from.is_some_and(|from| position >= from);
        if !is_checked || !(400..500).contains(&recorded) {
            return was_found.then_some(Finding::Withdrawn(position));
        }
        if self.accepted_refusals.len() == MAX_ITEMS {
            return None;
        }
        self.accepted_refusals.push(position);
        Some(Finding::Failed { position, request: None, recorded, replayed })
    }

    fn compare_digest(&mut self, record: &HistoryRecord, digest: u32, other: Option<&str>) {
        let position = record.last;
        let is_reply = record.first().is_none();
        let Some(&mut Applied { digest: Some(own_digest), is_live, .. }) = self.command_mut(position) else {
            return;
        };
        if own_digest == digest {
            // The digest is a chain, so this covers everything before it.
            self.mismatch.take_if(|mismatch| *mismatch <= position);
            self.confirmed = self.confirmed.max(Some(position));
        } else if !is_live && !is_reply {
            self.mismatch.get_or_insert(position);
        }
        if is_live && other.is_some() && own_digest != digest && self.voted < Some(position) {
            self.vote_due = self.vote_due.max(Some(position));
        }
    }

    /// Moves past the commands whose statuses are in `record`.
    fn cover(&mut self, record: &HistoryRecord) {
        self.early.cover(record);
        self.covered = self.covered.max(Some(record.last));
        let oldest = self.unrecorded.and_then(|(first, _)| self.commands.get(self.index(first)));
        if oldest.is_some_and(|oldest| record.covers(oldest.position)) {
            let next = self.commands.get(self.index(record.last.next()));
            self.unrecorded = next.map(|next| (next.position, Instant::now()));
        }
        let needed =
            self.unrecorded.map(|(first, _)| first).into_iter().chain(self.covered.map(Position::next));
        let done = needed.min().map_or(0, |needed| self.index(needed));
        self.commands.drain(..done.saturating_sub(RETAINED_COMMANDS));
        if self.commands.capacity() > 4 * self.commands.len().max(RETAINED_COMMANDS) {
            self.commands.shrink_to_fit();
        }
    }

    /// The record that this agent should append now, without its number of skips.
    pub(super) fn due(&self, schedule: Schedule) -> Option<HistoryRecord> {
        if self.vote_due.is_some() || self.corrections_due {
            return Some(self.reply());
        }
        self.early.due(schedule.is_draining).or_else(|| self.due_in_order(schedule))
    }

    fn due_in_order(&self, schedule: Schedule) -> Option<HistoryRecord> {
        let (first, since) = self.unrecorded?;
        let delay = match self.is_writer {
            _ if schedule.is_draining && self.awaits_record() => Duration::ZERO,
            Some(true) if !schedule.is_outvoted => RECORD_INTERVAL,
            _ if schedule.is_last_resort || schedule.is_outvoted => LAST_RESORT_DELAY,
            Some(_) => TAKEOVER_DELAY + schedule.jitter,
            None => FIRST_RECORD_DELAY + schedule.jitter,
        };
        if since.elapsed() < delay {
            return None;
        }
        let mut record = HistoryRecord::default();
        for command in self.commands.range(self.index(first)..) {
            if record.statuses.last().is_none_or(|(_, status)| *status != command.status) {
                if record.statuses.len() == MAX_ITEMS {
                    break;
                }
                record.statuses.push((command.position, command.status));
            }
            record.last = command.position;
            record.digest = command.digest;
        }
        Some(record)
    }

    fn reply(&self) -> HistoryRecord {
        let wrong = self.commands.iter().filter(|command| command.needs_correction()).take(MAX_ITEMS);
        let disputed = self.vote_due.and_then(|position| self.commands.get(self.index(position)));
        HistoryRecord {
            last: disputed.map(|command| command.position).unwrap_or_default(),
            digest: disputed.and_then(|command| command.digest),
            corrections: wrong.map(|command| (command.position, command.status)).collect(),
            ..HistoryRecord::default()
        }
    }

    /// Notes that a record from [`Self::due`] is committed. The replica may be far from reading it.
    pub(super) fn appended(&mut self, record: &HistoryRecord) {
        self.voted = self.voted.max(Some(record.last));
        self.vote_due.take_if(|due| *due <= record.last);
        for (position, status) in &record.corrections {
            self.early.appended(*position);
            if let Some(command) = self.command_mut(*position) {
                command.recorded = *status;
                command.is_corrected = true;
            }
        }
        self.corrections_due = self.corrections_due && self.commands.iter().any(Applied::needs_correction);
        if record.first().is_some() {
            self.is_writer = Some(true);
            self.cover(record);
            // A full record leaves a backlog that must not wait for another interval.
            if let Some((_, since)) = self.unrecorded.as_mut()
                && record.statuses.len() == MAX_ITEMS
            {
                *since = since.checked_sub(RECORD_INTERVAL).unwrap_or(*since);
            }
        }
    }

    /// The agreement that this agent should append now.
    pub(super) fn due_agreement(&self, schedule: Schedule) -> Option<Agreement> {
        self.agreements.due(schedule, self.unrecorded.is_some())
    }

    /// Notes that the application has made a call without a record in a live command.
    pub(super) fn add_unrecorded_call(&mut self, command: Position) {
        if self.unrecorded_calls.len() < MAX_ITEMS && self.strict_from.is_some_and(|from| command >= from) {
            self.unrecorded_calls.insert(command);
        }
    }

    /// Those commands, unless the log has them.
    pub(super) fn unrecorded_calls(&self) -> Vec<Position> {
        self.unrecorded_calls.iter().copied().collect()
    }

    /// Notes that the log has these.
    pub(super) fn remove_unrecorded_calls(&mut self, commands: &[Position]) {
        for command in commands {
            self.unrecorded_calls.remove(command);
        }
    }

    /// Whether nothing is due until the history changes.
    pub(super) fn is_idle(&self) -> bool {
        let is_recorded =
            self.unrecorded.is_none() && self.early.is_idle() && self.unrecorded_calls.is_empty();
        is_recorded
            && self.vote_due.is_none()
            && !self.corrections_due
            && self.agreements.pending_since().is_none()
    }

    /// Whether a shutdown should wait, because the log lacks an agreement that this agent has just found.
    pub(super) fn awaits_agreement(&self) -> bool {
        self.agreements.pending_since().is_some_and(|since| since.elapsed() < FLUSH_TIMEOUT)
    }

    /// Whether a shutdown should wait, because the log lacks what this agent has just told a client.
    pub(super) fn awaits_record(&self) -> bool {
        self.acknowledged.is_some_and(|(newest, at)| {
            let is_unrecorded =
                self.unrecorded.is_some_and(|(first, _)| first <= newest) || !self.early.is_idle();
            at.elapsed() < FLUSH_TIMEOUT && (is_unrecorded || self.corrections_due || self.vote_due.is_some())
        })
    }

    /// The commands that failed in the replay.
    pub(super) fn failed(&self) -> impl Iterator<Item = Position> {
        self.failed_requests.keys().copied()
    }

    pub(super) fn mismatch(&self) -> Option<Position> {
        self.mismatch
    }

    pub(super) fn confirmed(&self) -> Option<Position> {
        self.confirmed
    }

    /// The index of the first command at or after `position`.
    fn index(&self, position: Position) -> usize {
        self.commands.partition_point(|command| command.position < position)
    }

    fn command_mut(&mut self, position: Position) -> Option<&mut Applied> {
        let index = self.index(position);
        self.commands.get_mut(index).filter(|command| command.position == position)
    }
}
