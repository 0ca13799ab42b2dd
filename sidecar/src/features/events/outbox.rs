//! The outcomes that this replica has and that its class has not emitted yet. No I/O.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::attributes::{header, name};
use decree_wire::command::{Command, Identity};
use decree_wire::position::Position;
use decree_wire::settings::EventSettings;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::carried::Carried;
use crate::app::{Delivery, Outcome};
use crate::replica::Applied;
use crate::snapshot::manifest::Lineage;

/// Proposals are rejected above this size.
pub(crate) const BACKLOG_BYTES: u64 = 16 << 20;
/// The replica waits above this size. Only commands from Kafka clients get it there.
pub(crate) const CAPACITY_BYTES: u64 = 2 * BACKLOG_BYTES;
/// Memory for one outcome, apart from its strings and body.
const OVERHEAD_BYTES: u64 = 384;
/// An outcome's source quotes that of its command, so it grows with every hop. A longer one is replaced by its hash.
const MAX_CHAINED_SOURCE_BYTES: usize = 128;

/// An applied command, with what its events need. A resync's snapshot stores this with postcard.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppliedCommand {
    pub(crate) position: Position,
    pub(crate) log_time: i64,
    /// The log's protocol level at the command.
    pub(crate) level: u32,
    pub(crate) identity: Identity,
    /// The method and target of a replicated request.
    pub(crate) subject: Option<String>,
    pub(crate) traceparent: Option<String>,
    pub(crate) tracestate: Option<String>,
    pub(crate) outcome: Outcome,
    /// The outcome may be the response to a second delivery, such as 200 where the first got 201. No digest covers it.
    #[serde(skip)]
    pub(crate) is_redelivery: bool,
}

impl AppliedCommand {
    pub(crate) fn new(
        position: Position,
        log_time: i64,
        level: u32,
        mut identity: Identity,
        command: &Command,
        Outcome { status, headers, body, omitted }: &Outcome,
    ) -> Self {
        if identity.source.len() > MAX_CHAINED_SOURCE_BYTES && command.extensions.contains_key(name::HOPS) {
            identity.source = format!("{:x}", Sha256::digest(&identity.source));
        }
        let describes_body =
            |name: &str| matches!(name, "content-type" | "content-encoding" | header::ABORTED);
        let headers = headers.iter().filter(|(name, _)| describes_body(name)).cloned().collect();
        Self {
            position,
            log_time,
            level,
            identity,
            subject: command.request.as_ref().map(|request| format!("{} {}", request.method, request.target)),
            traceparent: command.traceparent.clone(),
            tracestate: command.tracestate.clone(),
            outcome: Outcome { status: *status, headers, body: body.clone(), omitted: *omitted },
            is_redelivery: false,
        }
    }

    fn size(&self) -> u64 {
        let optional = [&self.subject, &self.traceparent, &self.tracestate].into_iter().flatten();
        let text: usize = optional.chain([&self.identity.id, &self.identity.source]).map(String::len).sum();
        OVERHEAD_BYTES + text as u64 + self.outcome.size()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// The log that the positions belong to, once the replica has verified it.
    lineage: Option<Lineage>,
    /// `None` while events are off at the replica's position.
    settings: Option<EventSettings>,
    /// `pending` has every outcome from this position up to `next`, apart from those that were emitted.
    start: Position,
    next: Position,
    pending: VecDeque<Arc<AppliedCommand>>,
    bytes: u64,
    /// The outcomes of second deliveries before this position may be emitted, because no agent had the first.
    accepted_before: Position,
    /// Everything before this position is known to be emitted.
    emitted: Position,
    /// Whether the cursors topic has been read to its end.
    is_cursor_known: bool,
    /// When the cursor last advanced, or was last up to date.
    progressed: Option<Instant>,
    wants_rebuild: bool,
    pub(super) carried: Option<Carried<AppliedCommand>>,
}

/// The replica's side.
impl Outbox {
    pub(crate) fn set_lineage(&mut self, lineage: Lineage) {
        self.lineage = Some(lineage);
    }

    /// Starts over at `next`, without the earlier outcomes.
    pub(crate) fn restart(&mut self, next: Position, settings: Option<EventSettings>) {
        self.start = next;
        self.next = next;
        self.settings = settings;
        self.pending = VecDeque::new();
        self.bytes = 0;
        self.wants_rebuild = false;
        self.accepted_before = Position(0);
        self.progressed = Some(Instant::now());
    }

    /// Follows [`Self::restart`] at a snapshot. Every earlier outcome is emitted, except those that it has `carried`.
    pub(super) fn restore(&mut self, carried: Vec<AppliedCommand>) {
        self.start = carried.first().map_or(self.next, |first| first.position);
        self.advance(self.start);
        let cursor = self.lowest_cursor();
        for applied in carried.into_iter().filter(|applied| applied.position >= cursor) {
            self.bytes += applied.size();
            self.pending.push_back(Arc::new(applied));
        }
    }

    pub(super) fn pending(&self) -> Vec<Arc<AppliedCommand>> {
        self.pending.iter().cloned().collect()
    }

    /// The positions after the cursor whose outcomes this replica lacks.
    pub(super) fn missing(&self) -> Option<Range<Position>> {
        self.lacks_outcomes().then(|| self.lowest_cursor()..self.start)
    }

    /// Records a processed entry, and the settings in effect after it.
    pub(crate) fn record(
        &mut self,
        position: Position,
        settings: Option<EventSettings>,
        applied: Option<AppliedCommand>,
    ) {
        if settings.is_none() {
            return self.restart(position.next(), None);
        }
        if !self.is_behind() {
            self.progressed = Some(Instant::now());
        }
        self.settings = settings;
        self.next = position.next();
        if let Some(applied) = applied
            && position >= self.emitted
        {
            self.bytes += applied.size();
            self.pending.push_back(Arc::new(applied));
        }
        // Without the cursor, a replay cannot tell which outcomes are needed. It must finish during an outage too.
        while !self.is_cursor_known && self.bytes > CAPACITY_BYTES {
            let Some(dropped) = self.pop() else { break };
            self.start = dropped.next();
        }
    }

    /// Whether the replica must wait before it applies more.
    pub(crate) fn is_full(&self) -> bool {
        self.is_cursor_known && self.bytes > CAPACITY_BYTES
    }

    /// Whether new proposals must be rejected.
    pub(crate) fn has_backlog(&self) -> bool {
        self.bytes > BACKLOG_BYTES
    }

    pub(crate) fn has_emitted(&self, position: Position) -> bool {
        position < self.emitted
    }

    /// Whether the application must be rebuilt to get the missing outcomes.
    pub(crate) fn wants_rebuild(&self) -> bool {
        self.wants_rebuild && self.lacks_outcomes()
    }

    /// Records that everything before `cursor` is emitted.
    pub(crate) fn advance(&mut self, cursor: Position) {
        if cursor > self.emitted {
            self.emitted = cursor;
            self.progressed = Some(Instant::now());
        }
        while self.pending.front().is_some_and(|first| first.position < cursor) {
            self.pop();
        }
    }

    fn pop(&mut self) -> Option<Position> {
        let first = self.pending.pop_front()?;
        self.bytes -= first.size();
        Some(first.position)
    }
}

/// The emitter's side.
impl Outbox {
    pub(crate) fn lineage(&self) -> Option<&Lineage> {
        self.lineage.as_ref()
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.settings.is_some()
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn set_cursor_known(&mut self, is_known: bool) {
        self.is_cursor_known = is_known;
    }

    /// The first position that has not been emitted, once that is known.
    pub(super) fn cursor(&self) -> Option<Position> {
        self.is_cursor_known.then(|| self.lowest_cursor())
    }

    fn lowest_cursor(&self) -> Position {
        self.emitted.max(self.settings.unwrap_or_default().since)
    }

    fn is_behind(&self) -> bool {
        self.is_enabled() && self.lowest_cursor() < self.next
    }

    /// How long the cursor has stood still behind this replica. `None` if it is not behind.
    pub(crate) fn waiting_for(&self) -> Option<Duration> {
        let since = self.progressed?;
        self.is_behind().then(|| since.elapsed())
    }

    /// Whether this replica misses outcomes right after the cursor.
    pub(crate) fn lacks_outcomes(&self) -> bool {
        self.is_behind() && self.lowest_cursor() < self.start
    }

    pub(crate) fn request_rebuild(&mut self) {
        self.wants_rebuild = true;
    }

    fn is_deferred(&self, applied: &AppliedCommand) -> bool {
        applied.is_redelivery && applied.position >= self.accepted_before
    }

    /// Whether the outcome at the cursor is from a second delivery, so that another agent should emit its own.
    pub(crate) fn defers_to_others(&self) -> bool {
        let first = self.pending.front();
        first.is_some_and(|first| self.is_deferred(first) && first.position == self.lowest_cursor())
    }

    /// Stops waiting for another agent's outcomes.
    pub(crate) fn accept_redeliveries(&mut self) {
        self.accepted_before = self.next;
    }

    /// Up to `limit` outcomes from the cursor on and before `end`, and the cursor after them. `None` if it cannot
    /// advance.
    pub(crate) fn unemitted(
        &self,
        limit: usize,
        end: Option<Position>,
    ) -> Option<(Vec<Arc<AppliedCommand>>, Position)> {
        let is_before_end = |position| end.is_none_or(|end| position < end);
        let waits = self.defers_to_others() || !is_before_end(self.lowest_cursor());
        if !self.is_behind() || self.lacks_outcomes() || waits {
            return None;
        }
        let outcomes = self.pending.iter().take(limit);
        let outcomes =
            outcomes.take_while(|applied| !self.is_deferred(applied) && is_before_end(applied.position));
        let outcomes: Vec<_> = outcomes.cloned().collect();
        let next = self.pending.get(outcomes.len()).map_or(self.next, |first_left| first_left.position);
        Some((outcomes, next))
    }
}

/// The command and its outcome, if the entry has events. `level` is the log's protocol level.
pub(crate) fn applied_command(applied: &Applied, level: u32) -> Option<AppliedCommand> {
    if applied.entry.totals.is_some() {
        return None;
    }
    let (Delivery { command, identity, place }, outcome) = applied.exchange()?;
    let mut result =
        AppliedCommand::new(place.position, place.log_time, level, identity.clone(), command, outcome);
    result.is_redelivery = is_redelivery(applied, outcome);
    Some(result)
}

/// An aborted response becomes the outcome only once it has been repeated, and is then the same in every replica.
pub(crate) fn is_redelivery(applied: &Applied, outcome: &Outcome) -> bool {
    applied.is_redelivery && !outcome.is_aborted()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::util::buffer::BufferedBytes;

    const ON: Option<EventSettings> = Some(EventSettings { since: Position(0) });

    pub(crate) fn applied(
        position: u64,
        content_type: &'static str,
        body: impl Into<BufferedBytes>,
    ) -> AppliedCommand {
        let identity = Identity { source: "/decree/shop/policy".into(), id: format!("id-{position}") };
        let headers =
            vec![("content-type".into(), content_type.into()), ("set-cookie".into(), "secret".into())];
        let outcome = Outcome { status: 200, headers, body: body.into(), omitted: None };
        let command = Command { traceparent: Some("00-a-b-01".into()), ..Command::default() };
        AppliedCommand::new(Position(position), 0, decree_wire::PROTOCOL_LEVEL, identity, &command, &outcome)
    }

    fn fill(outbox: &mut Outbox, positions: std::ops::Range<u64>, bytes: usize) {
        let body = bytes::Bytes::from(vec![0; bytes]);
        for n in positions {
            outbox.record(Position(n), ON, Some(applied(n, "a/b", body.clone())));
        }
    }

    fn unemitted(outbox: &Outbox, limit: usize) -> Option<(Vec<u64>, u64)> {
        let (outcomes, next) = outbox.unemitted(limit, None)?;
        Some((outcomes.iter().map(|applied| applied.position.0).collect(), next.0))
    }

    #[test]
    fn the_cursor_stops_at_an_outcome_that_must_wait() {
        let mut outbox = Outbox::default();
        fill(&mut outbox, 0..4, 1);
        let (outcomes, next) = outbox.unemitted(9, Some(Position(2))).unwrap();
        assert_eq!((outcomes.len(), next), (2, Position(2)));
        outbox.advance(next);
        assert!(outbox.unemitted(9, Some(Position(2))).is_none());
        assert_eq!(unemitted(&outbox, 9), Some((vec![2, 3], 4)));
    }

    #[test]
    fn outcomes_are_offered_from_the_cursor_and_a_replay_repeats_none() {
        let mut outbox = Outbox::default();
        fill(&mut outbox, 0..4, 1);
        outbox.record(Position(4), ON, None);
        assert_eq!(unemitted(&outbox, 3), Some((vec![0, 1, 2], 3)));
        outbox.advance(Position(3));
        assert_eq!(unemitted(&outbox, 3), Some((vec![3], 5)));
        outbox.restart(Position(0), None);
        fill(&mut outbox, 0..3, 1);
        assert_eq!((unemitted(&outbox, 3), outbox.waiting_for()), (None, None));
        fill(&mut outbox, 3..4, 1);
        assert_eq!(unemitted(&outbox, 3), Some((vec![3], 4)));
    }

    #[test]
    fn the_outcome_of_a_second_delivery_is_offered_only_as_a_last_resort() {
        let mut outbox = Outbox::default();
        for position in 0..5 {
            let applied = AppliedCommand { is_redelivery: position % 2 == 1, ..applied(position, "a/b", "") };
            outbox.record(Position(position), ON, Some(applied));
        }
        assert_eq!(unemitted(&outbox, 9), Some((vec![0], 1)));
        outbox.advance(Position(1));
        assert!(outbox.defers_to_others() && unemitted(&outbox, 9).is_none());
        outbox.advance(Position(2));
        assert_eq!(unemitted(&outbox, 9), Some((vec![2], 3)));
        outbox.advance(Position(3));
        outbox.accept_redeliveries();
        assert_eq!(unemitted(&outbox, 9), Some((vec![3, 4], 5)));
    }

    #[test]
    fn a_restarted_sidecar_offers_nothing_until_the_cursor_reaches_its_start() {
        let mut outbox = Outbox::default();
        outbox.restart(Position(7), ON);
        fill(&mut outbox, 7..8, 1);
        outbox.advance(Position(6));
        outbox.request_rebuild();
        assert!(outbox.wants_rebuild() && unemitted(&outbox, 9).is_none());
        outbox.advance(Position(7));
        assert!(!outbox.wants_rebuild());
        assert_eq!(unemitted(&outbox, 9), Some((vec![7], 8)));
    }

    #[test]
    fn the_outcomes_in_the_snapshot_of_a_resync_are_offered_unless_they_were_emitted() {
        for (cursor, expected) in [(0, Some((vec![3, 5], 8))), (4, Some((vec![5], 8))), (8, None)] {
            let stored = postcard::to_stdvec(&vec![applied(3, "a/b", "x"), applied(5, "a/b", "y")]).unwrap();
            let mut outbox = Outbox::default();
            outbox.advance(Position(cursor));
            outbox.restart(Position(8), ON);
            outbox.restore(postcard::from_bytes(&stored).unwrap());
            assert_eq!((unemitted(&outbox, 9), outbox.missing()), (expected, None));
        }
    }

    #[test]
    fn commands_applied_before_events_were_enabled_emit_no_event() {
        let mut outbox = Outbox::default();
        fill(&mut outbox, 0..2, 1);
        outbox.record(Position(2), None, None);
        assert_eq!(unemitted(&outbox, 9), None);
        outbox.restart(Position(40), None);
        let settings = Some(EventSettings { since: Position(50) });
        outbox.record(Position(50), settings, None);
        outbox.record(Position(51), settings, Some(applied(51, "a/b", "")));
        assert_eq!(unemitted(&outbox, 9), Some((vec![51], 52)));
    }

    #[test]
    fn the_outbox_reports_a_backlog_before_it_is_full_and_drops_no_outcome() {
        let mut outbox = Outbox::default();
        outbox.set_cursor_known(true);
        fill(&mut outbox, 0..16, 1 << 20);
        assert!(outbox.has_backlog() && !outbox.is_full());
        fill(&mut outbox, 16..40, 1 << 20);
        assert!(outbox.is_full() && outbox.len() == 40);
        outbox.advance(Position(40));
        assert!(!outbox.has_backlog() && outbox.bytes == 0);
    }

    #[test]
    fn without_a_known_cursor_the_outbox_drops_old_outcomes_instead_of_blocking() {
        let mut outbox = Outbox::default();
        fill(&mut outbox, 0..40, 1 << 20);
        assert!(!outbox.is_full() && outbox.lacks_outcomes());
        outbox.advance(Position(38));
        assert_eq!(unemitted(&outbox, 9), Some((vec![38, 39], 40)));
    }
}
