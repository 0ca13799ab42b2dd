//! Sorts a class's notes into the records of its commands. No I/O.
//!
//! A command's records depend only on the entries after it, so they are the same in every replica and replay. Those of
//! a command in delivery are pinned. The others are a cache, and a miss makes the ledger read from that command again.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;

use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use decree_wire::snapshot::{SnapshotEntry, Step};
use tokio::sync::Notify;

use super::records::CommandRecords;
use super::span::CallSpan;
use crate::protocol::note::{CallNote, CallUpdate, Content, HistoryRecord, Note};
use crate::util::buffer::BufferPool;

/// Limit on the records that are not pinned. It is enforced whenever an eighth of it has been added.
const CACHE_BYTES: usize = 8 << 20;
/// What a command counts toward that limit, besides its responses.
const COMMAND_BYTES: usize = 1 << 10;

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The entry to read next. All records reflect every entry between their command and this one.
    pub(crate) next: Position,
    /// Whether commands may be pinned out of log order.
    pub(crate) has_keys: bool,
    commands: BTreeMap<Position, CommandRecords>,
    /// The number of pins on each command, and what wakes those who wait for its records.
    pins: BTreeMap<Position, (usize, Arc<Notify>)>,
    last_pinned: Position,
    /// The growth since the last eviction.
    added_bytes: usize,
    /// Holds the responses.
    buffers: BufferPool,
}

impl Ledger {
    pub(crate) fn new(buffers: BufferPool) -> Self {
        Self { buffers, ..Self::default() }
    }

    /// Keeps a command's records until [`Self::unpin`]. This moves `next` back if they are missing.
    pub(crate) fn pin(&mut self, command: Position) -> Arc<Notify> {
        if !self.commands.contains_key(&command) && command.next() < self.next {
            self.commands.retain(|position, _| *position < command || self.pins.contains_key(position));
            self.next = command.next();
        }
        self.commands.entry(command).or_default();
        if !self.has_keys {
            let oldest = self.pins.keys().next().map_or(command, |oldest| command.min(*oldest));
            self.commands = self.commands.split_off(&oldest);
        }
        self.last_pinned = command;
        let (count, changed) = self.pins.entry(command).or_default();
        *count += 1;
        Arc::clone(changed)
    }

    pub(crate) fn unpin(&mut self, command: Position) {
        let Some((count, _)) = self.pins.get_mut(&command) else { return };
        *count -= 1;
        if *count == 0 {
            self.pins.remove(&command);
            if self.has_keys || self.records(command).is_some_and(|records| records.is_trimmed) {
                self.commands.remove(&command);
            }
        }
    }

    pub(crate) fn records(&self, command: Position) -> Option<&CommandRecords> {
        self.commands.get(&command)
    }

    /// The [challenges](CommandRecords::challenges) for the calls of all commands after `command`.
    pub(crate) fn challenges(&self, command: Position, since: Position, challenger: &str) -> Vec<CallUpdate> {
        let later = self.commands.range(command.next()..);
        later.flat_map(|(position, records)| records.challenges(*position, since, challenger)).collect()
    }

    /// The first unread entry that can concern a pinned command.
    pub(crate) fn first_needed(&self) -> Position {
        let oldest = self
            .pins
            .keys()
            .find(|position| self.records(**position).is_some_and(|records| !records.is_trimmed));
        oldest.map_or(self.next, |oldest| self.next.max(oldest.next()))
    }

    /// Leaves out the entries before `next`, and gives up the commands that they may concern.
    pub(crate) fn skip_to(&mut self, next: Position) {
        if next > self.next {
            self.next = next;
            self.commands.retain(|command, records| {
                records.is_trimmed |= command.next() < next;
                !records.is_trimmed || self.pins.contains_key(command)
            });
            self.wake(next);
        }
    }

    /// Forgets everything that was read.
    pub(crate) fn restart(&mut self) {
        self.commands = self.pins.keys().map(|command| (*command, CommandRecords::default())).collect();
        self.next = self.pins.keys().next().map_or(Position(0), |oldest| oldest.next());
    }

    /// Wakes only those whose commands are concerned by an entry from `first` on, or are trimmed.
    pub(crate) fn wake(&self, first: Position) {
        for (command, (_, changed)) in &self.pins {
            if self.records(*command).is_some_and(|records| records.observed >= first || records.is_trimmed) {
                changed.notify_waiters();
            }
        }
    }

    pub(crate) fn observe(&mut self, entry: &Entry, class: &str) {
        // An entry can only be about earlier ones. Any other was meant for a log that has lost its end.
        let at = entry.position;
        match (&entry.body, Note::read(&entry.body, class).map(|note| note.content)) {
            (Body::Command(_), _) => {
                self.commands.entry(at).or_default();
                self.added_bytes += COMMAND_BYTES;
            }
            (_, Some(Content::Call(note))) if note.position < at => {
                for (_, records) in self.concerned(..note.position, at) {
                    records.is_finished = true;
                }
                self.add_call(note, CallSpan::Response, entry);
            }
            (_, Some(Content::KeyedCall(note))) => self.add_call(note, CallSpan::Response, entry),
            (_, Some(Content::HandlerCall(note))) => self.add_call(note, CallSpan::Handler, entry),
            (_, Some(Content::CallBatch(batch))) => self.add_batch(batch, entry),
            (_, Some(Content::HandlersEnded(ended))) if ended.before <= at => {
                for (command, records) in self.concerned(..ended.before, at) {
                    records.has_handler_ended |= ended.includes(command);
                }
            }
            (_, Some(Content::Cancel(commands))) => {
                let buffers = self.buffers.clone();
                for command in commands {
                    for (_, records) in self.concerned(command..=command, at) {
                        records.cancel(&buffers);
                    }
                }
            }
            (_, Some(Content::Aborted { position, status, attempt })) => {
                for (_, records) in self.concerned(position..=position, at) {
                    records.add_abort(status, &attempt);
                }
            }
            (_, Some(Content::StreamStop { position, stop })) => {
                for (_, records) in self.concerned(position..=position, at) {
                    records.stream_stop.get_or_insert(Some(stop));
                }
            }
            (_, Some(Content::History(record))) => self.add_history(&record, at),
            (Body::Control(Control::Snapshot(SnapshotEntry { class: voter, step, .. })), _) => match step {
                Step::Digest { round, .. } if voter == class && *round < at => {
                    for (_, records) in self.concerned(..=*round, at) {
                        records.is_finished = true;
                    }
                }
                _ => {}
            },
            _ => {}
        }
        if self.added_bytes > CACHE_BYTES / 8 {
            self.evict();
        }
    }

    /// The records of those `commands` to which the entry `at` is new.
    fn concerned(
        &mut self,
        commands: impl RangeBounds<Position>,
        at: Position,
    ) -> impl Iterator<Item = (Position, &mut CommandRecords)> {
        self.commands.range_mut(commands).filter_map(move |(command, records)| {
            if at <= records.observed.max(*command) || records.is_trimmed {
                return None;
            }
            records.observed = at;
            Some((*command, records))
        })
    }

    fn add_call(&mut self, note: CallNote, span: CallSpan, entry: &Entry) {
        self.added_bytes += note.part.as_ref().map_or(0, |part| part.data.len());
        self.added_bytes += note.request.as_ref().map_or(0, |request| request.size());
        let buffers = self.buffers.clone();
        if let Some((_, records)) = self.concerned(note.position..=note.position, entry.position).next() {
            records.add_call(note, span, entry, &buffers);
        }
    }

    fn add_batch(&mut self, batch: Vec<CallUpdate>, entry: &Entry) {
        // An entry is new to a command only once, and may be about several of its calls.
        let mut by_command: BTreeMap<Position, Vec<CallUpdate>> = BTreeMap::new();
        for update in batch {
            self.added_bytes += update.data_length();
            by_command.entry(update.position).or_default().push(update);
        }
        let buffers = self.buffers.clone();
        for (command, updates) in by_command {
            if let Some((_, records)) = self.concerned(command..=command, entry.position).next() {
                for update in updates {
                    records.add_update(update, entry, &buffers);
                }
            }
        }
    }

    fn add_history(&mut self, record: &HistoryRecord, at: Position) {
        for (command, _) in &record.corrections {
            for (_, records) in self.concerned(*command..=*command, at) {
                records.is_finished = true;
                records.stream_stop.get_or_insert(None);
            }
        }
        if record.first().is_some() {
            for (command, records) in self.concerned(..=record.last, at) {
                records.is_finished |= record.last < at;
                if record.covers(command) {
                    records.stream_stop.get_or_insert(None);
                }
            }
        }
    }

    /// Shrinks the cache to the commands nearest to the last pinned one.
    fn evict(&mut self) {
        let cached = self.commands.iter().filter(|(command, _)| !self.pins.contains_key(*command));
        let mut cached: Vec<_> = cached.map(|(command, records)| (*command, records.size())).collect();
        cached.sort_by_key(|(command, _)| command.0.abs_diff(self.last_pinned.0));
        let mut total = 0;
        for (command, bytes) in cached {
            total += COMMAND_BYTES + bytes;
            if total > CACHE_BYTES {
                self.commands.remove(&command);
            }
        }
        self.added_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;
    use bytes::Bytes;
    use decree_wire::command::Command;
    use futures::FutureExt;

    use super::*;
    use crate::log::NewEntry;
    use crate::protocol::call_request::model::ModelCall;
    use crate::protocol::call_request::summary::RequestSummary;
    use crate::protocol::calls::message::{MAX_RESPONSE_BYTES, RecordedResponse};
    use crate::protocol::calls::records::{Lookup, MAX_COMMAND_BYTES, OLD_MAX_COMMAND_BYTES};
    use crate::protocol::calls::stream::{StreamEnd, StreamHead, Unit};
    use crate::protocol::note::{CallId, EndedHandlers, LastPiece, ResponsePart, StreamPiece, StreamStop};

    const COMMAND: Position = Position(10);

    fn id() -> CallId {
        CallId { hash: "h".into(), occurrence: 0 }
    }

    fn call(position: Position, caller: &str, part: Option<(u32, u32, &[u8])>) -> Content {
        let part = part.map(|(index, count, data)| ResponsePart {
            index,
            count,
            data: BASE64_STANDARD.encode(data),
        });
        Content::Call(CallNote { part, ..CallNote::claim(position, id(), caller.into()) })
    }

    fn history(last: Position) -> Content {
        Content::History(HistoryRecord { statuses: vec![(last, 200)], last, ..HistoryRecord::default() })
    }

    fn keyed(call: Content) -> Content {
        let Content::Call(note) = call else { panic!("not a call") };
        Content::KeyedCall(note)
    }

    fn early(position: Position) -> Content {
        Content::History(HistoryRecord { corrections: vec![(position, 200)], ..HistoryRecord::default() })
    }

    fn records(notes: impl IntoIterator<Item = (i64, Content)>) -> CommandRecords {
        let mut ledger = Ledger::default();
        ledger.pin(COMMAND);
        read(&mut ledger, notes);
        ledger.commands.remove(&COMMAND).unwrap()
    }

    /// Reads ten commands, and then the notes.
    fn read(ledger: &mut Ledger, notes: impl IntoIterator<Item = (i64, Content)>) {
        for position in (COMMAND.0..20).map(Position) {
            ledger.observe(&Entry { position, log_time: 0, body: Body::Command(Command::default()) }, "a");
        }
        for (position, (log_time, content)) in (20..).map(Position).zip(notes) {
            let note = Note { agent: "a-0".into(), class: "a".into(), content };
            let NewEntry::Control(control) = note.entry() else { panic!("a note is a control entry") };
            ledger.observe(&Entry { position, log_time, body: Body::Control(control) }, "a");
            ledger.next = position.next();
        }
    }

    fn caller(claims: &[(i64, &str)]) -> String {
        let records = records(claims.iter().map(|(time, caller)| (*time, call(COMMAND, caller, None))));
        records.claim(&id()).unwrap().caller.clone()
    }

    fn result(notes: impl IntoIterator<Item = Content>) -> Lookup {
        records(notes.into_iter().map(|note| (0, note))).look_up(&id(), CallSpan::Response)
    }

    #[test]
    fn a_call_is_taken_over_only_after_an_unanswered_challenge() {
        assert_eq!(caller(&[(0, "a"), (0, "b"), (1, "c")]), "a");
        assert_eq!(caller(&[(0, "a"), (1000, "a"), (60_000, "b"), (60_001, "c")]), "a", "after an outage");
        assert_eq!(caller(&[(0, "a"), (3000, "b"), (4000, "a"), (6000, "b")]), "a");
        assert_eq!(caller(&[(0, "a"), (3000, "b"), (6000, "c"), (6001, "b")]), "c");
    }

    #[test]
    fn the_first_complete_response_wins() {
        let part = |caller, index, data: &str| call(COMMAND, caller, Some((index, 2, data.as_bytes())));
        let notes =
            [part("a", 0, "1"), part("b", 0, "x"), part("b", 0, "x"), part("b", 1, "y"), part("a", 1, "2")];
        assert_eq!(result(notes[..3].to_vec()), Lookup::Open);
        assert_eq!(result(notes), Lookup::Response("xy".into()));
    }

    const COMPLETE: Option<LastPiece> = Some(LastPiece { complete: true, stored: 10 });

    fn update(caller: &str, offset: usize, data: &str, last: Option<LastPiece>) -> CallUpdate {
        let head = StreamHead { status: 200, headers: vec![], unit: Unit::Line };
        let head = (offset == 0).then(|| BASE64_STANDARD.encode(head.encode()));
        let piece = Some(StreamPiece { head, offset, data: BASE64_STANDARD.encode(data), last });
        CallUpdate { position: COMMAND, id: id(), caller: caller.into(), handler: false, piece, part: None }
    }

    fn piece(caller: &str, offset: usize, data: &str, last: Option<LastPiece>) -> Content {
        Content::CallBatch(vec![update(caller, offset, data, last)])
    }

    /// The body and the end of the call's response, if it has one.
    fn streamed(notes: impl IntoIterator<Item = (i64, Content)>) -> Option<(Bytes, StreamEnd)> {
        let Lookup::Response(encoded) = records(notes).look_up(&id(), CallSpan::Response) else {
            return None;
        };
        let response = RecordedResponse::decode(&encoded, &BufferPool::default()).unwrap();
        Some((response.body.clone(), response.end()))
    }

    #[test]
    fn the_first_stream_wins_and_repeated_pieces_count_once() {
        let notes = [
            call(COMMAND, "b", None),
            piece("a", 0, "1", None),
            piece("b", 0, "x", COMPLETE),
            call(COMMAND, "c", Some((0, 1, b"y"))),
            piece("a", 0, "12", None),
            piece("a", 0, "1", None),
            piece("a", 1, "23", COMPLETE),
            piece("a", 3, "4", None),
        ];
        assert_eq!(streamed(notes.map(|note| (0, note))), Some(("123".into(), StreamEnd::Complete)));
        let whole_first = [call(COMMAND, "b", Some((0, 1, b"y"))), piece("a", 0, "1", COMPLETE)];
        assert_eq!(result(whole_first), Lookup::Response("y".into()));
    }

    #[test]
    fn an_unanswered_challenge_breaks_a_stream_for_good() {
        let challenge = |time| (time, call(COMMAND, "b", None));
        let first = (0, piece("a", 0, "1", None));
        let answered = [first.clone(), challenge(3000), (4000, piece("a", 1, "2", None)), challenge(6000)];
        assert_eq!(streamed(answered), None);
        let unanswered = [first, challenge(3000), challenge(6000), (6001, piece("a", 1, "2", COMPLETE))];
        assert_eq!(streamed(unanswered), Some(("1".into(), StreamEnd::CallerLost)));
    }

    #[test]
    fn a_stream_ends_at_a_gap_at_its_limit_and_with_its_command() {
        for (note, end) in [
            (piece("a", 2, "3", None), StreamEnd::Broken),
            (piece("a", 1, &"2".repeat(MAX_RESPONSE_BYTES), None), StreamEnd::Broken),
            (history(COMMAND), StreamEnd::Abandoned),
        ] {
            let notes = [piece("a", 0, "1", None), note, piece("a", 1, "2", COMPLETE)];
            assert_eq!(streamed(notes.map(|note| (0, note))), Some(("1".into(), end)));
        }
    }

    #[test]
    fn a_cancellation_cuts_only_open_calls_to_models_and_refuses_later_ones() {
        let claim = |is_model: bool| {
            let Content::Call(note) = call(COMMAND, "a", None) else { panic!("not a call") };
            let request = RequestSummary { model: is_model.then(ModelCall::default), ..Default::default() };
            Content::Call(CallNote { request: Some(request.into()), ..note })
        };
        let cancel = || Content::Cancel(vec![COMMAND]);
        let first = || piece("a", 0, "1", None);
        let last = || piece("a", 1, "2", COMPLETE);
        let refused = (RecordedResponse::canceled().body, StreamEnd::Complete);
        let complete = (Bytes::from("12"), StreamEnd::Complete);
        for (notes, expected) in [
            ([claim(true), first(), cancel(), last()], ("1".into(), StreamEnd::Canceled)),
            ([claim(true), cancel(), first(), last()], refused.clone()),
            ([cancel(), claim(false), first(), last()], refused),
            ([claim(false), first(), cancel(), last()], complete.clone()),
            ([claim(false), cancel(), first(), last()], complete.clone()),
            ([claim(true), first(), last(), cancel()], complete),
            ([claim(true), first(), history(COMMAND), cancel()], ("1".into(), StreamEnd::Abandoned)),
        ] {
            assert_eq!(streamed(notes.clone().map(|note| (0, note))), Some(expected), "{notes:?}");
        }
    }

    #[test]
    fn only_unfinished_streams_count_toward_a_commands_limit_with_their_whole_size() {
        let data = "1".repeat(MAX_COMMAND_BYTES / 4);
        for (last, refused) in [(COMPLETE, 0), (None, 2)] {
            let streams = (0..5).map(|occurrence| CallUpdate {
                id: CallId { occurrence, ..id() },
                ..update("a", 0, &data, last)
            });
            let records = records([(0, Content::CallBatch(streams.collect())), (0, history(COMMAND))]);
            let responses = records.responses(CallSpan::Response).unwrap();
            assert_eq!(responses.len(), 5);
            assert_eq!(responses.values().filter(|encoded| encoded.is_empty()).count(), refused);
        }
    }

    #[test]
    fn a_response_after_the_commands_outcome_is_ignored() {
        let response = call(COMMAND, "a", Some((0, 1, b"1")));
        for finish in [early(COMMAND), history(COMMAND), history(Position(12)), call(Position(11), "b", None)]
        {
            assert_eq!(result([finish.clone(), response.clone()]), Lookup::Finished);
            assert_eq!(result([response.clone(), finish]), Lookup::Response("1".into()));
        }
        for unrelated in [history(Position(9)), history(Position(99)), call(Position(99), "b", None)] {
            assert_eq!(result([unrelated]), Lookup::Open);
        }
    }

    #[test]
    fn only_the_end_of_a_handler_closes_its_calls() {
        let Content::Call(response) = call(COMMAND, "a", Some((0, 1, b"1"))) else { panic!("not a call") };
        let after = |note| {
            records([(0, note), (0, Content::HandlerCall(response.clone()))])
                .look_up(&id(), CallSpan::Handler)
        };
        let ended = |last| Content::HandlersEnded(EndedHandlers::up_to(Position(last)));
        let others = Content::HandlersEnded(EndedHandlers { before: Position(15), except: [COMMAND].into() });
        for unrelated in
            [history(COMMAND), early(COMMAND), call(Position(11), "b", None), ended(9), ended(99), others]
        {
            assert_eq!(after(unrelated), Lookup::Response("1".into()));
        }
        assert_eq!([ended(10), ended(19)].map(after), [Lookup::Finished, Lookup::Finished]);
    }

    #[test]
    fn responses_beyond_the_limit_of_their_kind_of_note_are_dropped() {
        let in_batch = |note| {
            let Content::Call(CallNote { part, .. }) = note else { panic!("not a call") };
            Content::CallBatch(vec![CallUpdate { piece: None, part, ..update("a", 0, "", None) }])
        };
        for (is_batched, limit) in [(false, OLD_MAX_COMMAND_BYTES), (true, MAX_COMMAND_BYTES)] {
            let kind = |note| if is_batched { in_batch(note) } else { note };
            let first = kind(call(COMMAND, "a", Some((0, 2, &vec![0; limit - 1]))));
            for (last, expected) in [(&b"1"[..], limit), (b"12", 0)] {
                let found = result([first.clone(), kind(call(COMMAND, "a", Some((1, 2, last))))]);
                assert!(matches!(found, Lookup::Response(encoded) if encoded.len() == expected));
            }
        }
    }

    #[test]
    fn an_abort_is_the_outcome_if_two_attempts_report_it_before_any_agent_has_finished() {
        let abort =
            |status, attempt: &str| Content::Aborted { position: COMMAND, status, attempt: attempt.into() };
        let decided = |notes: [Content; 3]| records(notes.map(|note| (0, note))).aborted_status();
        assert_eq!(decided([abort(200, "a"), abort(200, "a"), abort(500, "b")]), None);
        assert_eq!(decided([abort(200, "a"), abort(200, "b"), history(COMMAND)]), Some(Some(200)));
        assert_eq!(decided([abort(200, "a"), history(COMMAND), abort(200, "b")]), Some(None));
        assert_eq!(decided([abort(200, "a"), early(COMMAND), abort(200, "b")]), Some(None));
        assert_eq!(decided([abort(200, "a"), early(Position(11)), abort(200, "b")]), Some(Some(200)));
    }

    #[test]
    fn notes_about_a_keyed_command_neither_close_nor_wake_an_earlier_one() {
        let mut ledger = Ledger { has_keys: true, ..Ledger::default() };
        let pins = [COMMAND, Position(11)].map(|command| ledger.pin(command));
        let waits = pins.each_ref().map(|changed| changed.notified());
        read(&mut ledger, [(0, keyed(call(Position(11), "a", None))), (0, early(Position(11)))]);
        ledger.wake(COMMAND);
        assert_eq!(waits.map(|wait| wait.now_or_never().is_some()), [false, true]);
        assert_eq!(ledger.records(COMMAND).unwrap().look_up(&id(), CallSpan::Response), Lookup::Open);
    }

    #[test]
    fn a_stream_is_stopped_unless_its_own_status_comes_first() {
        let stop = StreamStop { events: 2, idle: true };
        let after =
            |note| records([(0, note), (0, Content::StreamStop { position: COMMAND, stop })]).stream_stop;
        assert_eq!([history(COMMAND), early(COMMAND)].map(after), [Some(None); 2]);
        assert_eq!([history(Position(11)), early(Position(11))].map(after), [Some(Some(stop)); 2]);
    }

    #[test]
    fn evicted_records_are_read_again_and_pinned_ones_count_each_note_once() {
        let mut ledger = Ledger { has_keys: true, ..Ledger::default() };
        let data = vec![0; CACHE_BYTES / 2];
        let claims = [(0, "a"), (3000, "b")].map(|(time, caller)| (time, keyed(call(COMMAND, caller, None))));
        let responses = [11, 12].map(|at| (3000, keyed(call(Position(at), "a", Some((0, 1, &data))))));
        ledger.pin(COMMAND);
        read(&mut ledger, [claims.clone(), responses.clone()].concat());
        assert_eq!([11, 12].map(|at| ledger.records(Position(at)).is_some()), [true, false]);
        let claim = ledger.records(COMMAND).unwrap().claim(&id()).cloned();

        ledger.pin(Position(12));
        assert_eq!(ledger.next, Position(13));
        read(&mut ledger, claims[..1].to_vec());
        assert_eq!(ledger.records(COMMAND).unwrap().claim(&id()), claim.as_ref());
        read(&mut ledger, [claims, responses].concat());
        assert_eq!(
            ledger.records(Position(12)).unwrap().look_up(&id(), CallSpan::Response),
            Lookup::Response(data.into())
        );
        ledger.unpin(Position(12));
        assert!(ledger.records(Position(12)).is_none());
    }
}
