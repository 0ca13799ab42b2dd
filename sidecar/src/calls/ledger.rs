//! What the log says about a class's commands in delivery: who makes each call, its response, and whether the
//! application aborts its own response. No I/O.
//!
//! The result for a call depends only on the entries after its command, so it is the same in every replica and replay.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use decree_wire::snapshot::{SnapshotEntry, Step};

use crate::log::note::{CallId, CallNote, Content, Note, ResponsePart};

/// Limit on the encoded responses of one command. A replica holds them in memory together.
pub(super) const MAX_COMMAND_BYTES: usize = 16 << 20;
/// How much log time a caller has to answer a challenge. A single claim never takes a call over, because the caller
/// cannot renew its own while the log is unavailable.
const CHALLENGE_MS: i64 = 2500;

/// The encoded responses to a command's calls. An empty one exceeded [`MAX_COMMAND_BYTES`].
pub(crate) type Responses = BTreeMap<CallId, Bytes>;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lookup {
    Response(Bytes),
    /// An agent has finished the command without this call.
    Finished,
    Open,
}

/// The right to make a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) caller: String,
    /// The position of the caller's last claim.
    pub(super) renewed: Position,
    /// The log time of the first claim by anyone else since then.
    challenged: Option<i64>,
}

#[derive(Debug, Default)]
struct CommandRecords {
    claims: BTreeMap<CallId, Claim>,
    /// The number of parts and their data, for each incomplete response and its caller.
    parts: BTreeMap<(CallId, String), (u32, Vec<u8>)>,
    responses: Responses,
    bytes: usize,
    /// The first attempt that was aborted with each status.
    aborts: BTreeMap<u16, String>,
    /// The first status with which a second attempt was aborted.
    aborted_status: Option<u16>,
}

#[derive(Debug)]
pub(super) struct Ledger {
    /// The first command whose calls are kept.
    pub(super) first: Position,
    /// The first entry that has not been observed.
    pub(super) next: Position,
    /// The log had no further entries when it was last read.
    pub(super) is_at_end: bool,
    /// Some agent has finished every command before this position. Later notes about them are ignored.
    unfinished: Position,
    commands: BTreeMap<Position, CommandRecords>,
}

impl Ledger {
    /// Starts at the entry after the command at `first`.
    pub(super) fn new(first: Position) -> Self {
        Self { first, next: first.next(), is_at_end: false, unfinished: first, commands: BTreeMap::new() }
    }

    /// Forgets the commands before `first`.
    pub(super) fn advance(&mut self, first: Position) {
        self.commands = self.commands.split_off(&first);
        (self.first, self.unfinished) = (first, self.unfinished.max(first));
        self.is_at_end &= self.next > first;
    }

    pub(super) fn observe(&mut self, entry: &Entry, class: &str) {
        // An entry can only be about earlier ones. Any other was meant for a log that has lost its end.
        let is_earlier = |position: Position| position < entry.position;
        let finished = match (&entry.body, Note::read(&entry.body, class).map(|note| note.content)) {
            (_, Some(Content::Call(note))) if (self.unfinished..entry.position).contains(&note.position) => {
                self.unfinished = note.position;
                return self.commands.entry(note.position).or_default().observe(note, entry);
            }
            (_, Some(Content::Aborted { position, status, attempt }))
                if (self.unfinished..entry.position).contains(&position) =>
            {
                return self.commands.entry(position).or_default().add_abort(status, &attempt);
            }
            (_, Some(Content::History(record))) if record.first().is_some() => record.last,
            (Body::Control(Control::Snapshot(SnapshotEntry { class: voter, step, .. })), _) => match step {
                Step::Digest { round, .. } if voter == class => *round,
                _ => return,
            },
            _ => return,
        };
        if is_earlier(finished) {
            self.unfinished = self.unfinished.max(finished.next());
        }
    }

    pub(super) fn look_up(&self, command: Position, id: &CallId) -> Lookup {
        match self.commands.get(&command).and_then(|records| records.responses.get(id)) {
            Some(response) => Lookup::Response(response.clone()),
            None if command < self.unfinished => Lookup::Finished,
            None => Lookup::Open,
        }
    }

    pub(super) fn claim(&self, command: Position, id: &CallId) -> Option<&Claim> {
        self.commands.get(&command)?.claims.get(id)
    }

    /// The status of the aborted response that is a command's outcome, or `Some(None)` once an agent has finished the
    /// command without one.
    pub(super) fn aborted_status(&self, command: Position) -> Option<Option<u16>> {
        let status = self.commands.get(&command).and_then(|records| records.aborted_status);
        (status.is_some() || command < self.unfinished).then_some(status)
    }

    /// All responses of a command, once it can get no more.
    pub(super) fn responses(&self, command: Position) -> Option<Responses> {
        let all = || self.commands.get(&command).map(|records| records.responses.clone()).unwrap_or_default();
        (command < self.unfinished).then(all)
    }
}

impl CommandRecords {
    fn observe(&mut self, CallNote { id, caller, part, .. }: CallNote, entry: &Entry) {
        match part {
            _ if self.responses.contains_key(&id) => {}
            Some(part) => self.add_part(id, caller, part),
            None => match self.claims.get_mut(&id) {
                Some(claim)
                    if claim.caller != caller
                        && claim
                            .challenged
                            .is_none_or(|at| entry.log_time.saturating_sub(at) < CHALLENGE_MS) =>
                {
                    claim.challenged.get_or_insert(entry.log_time);
                }
                _ => _ = self.claims.insert(id, Claim { caller, renewed: entry.position, challenged: None }),
            },
        }
    }

    fn add_abort(&mut self, status: u16, attempt: &str) {
        // A retried append can repeat a note.
        if self.aborts.entry(status).or_insert_with(|| attempt.to_owned()) != attempt {
            self.aborted_status.get_or_insert(status);
        }
    }

    fn add_part(&mut self, id: CallId, caller: String, ResponsePart { index, count, data }: ResponsePart) {
        let key = (id, caller);
        let (received, encoded) = self.parts.entry(key.clone()).or_default();
        // A retried append can repeat a part.
        let Some(data) = BASE64_STANDARD.decode(data).ok().filter(|_| index == *received) else { return };
        self.bytes += data.len();
        if self.bytes > MAX_COMMAND_BYTES {
            encoded.clear();
        } else {
            encoded.extend(data);
            *received += 1;
            if *received < count {
                return;
            }
        }
        let response = self.parts.remove(&key).map(|(_, encoded)| encoded.into()).unwrap_or_default();
        self.responses.insert(key.0, response);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::NewEntry;
    use crate::log::note::HistoryRecord;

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
        Content::Call(CallNote { position, id: id(), caller: caller.into(), part })
    }

    fn history(last: Position) -> Content {
        Content::History(HistoryRecord { statuses: vec![(last, 200)], last, ..HistoryRecord::default() })
    }

    fn ledger(notes: impl IntoIterator<Item = (i64, Content)>) -> Ledger {
        let mut ledger = Ledger::new(COMMAND);
        for (position, (log_time, content)) in (20..).map(Position).zip(notes) {
            let note = Note { agent: "a-0".into(), class: "a".into(), content };
            let NewEntry::Control(control) = note.entry() else { panic!("a note is a control entry") };
            ledger.observe(&Entry { position, log_time, body: Body::Control(control) }, "a");
        }
        ledger
    }

    fn caller(claims: &[(i64, &str)]) -> String {
        let ledger = ledger(claims.iter().map(|(time, caller)| (*time, call(COMMAND, caller, None))));
        ledger.claim(COMMAND, &id()).unwrap().caller.clone()
    }

    fn result(notes: impl IntoIterator<Item = Content>) -> Lookup {
        ledger(notes.into_iter().map(|note| (0, note))).look_up(COMMAND, &id())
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

    #[test]
    fn a_response_after_the_commands_outcome_is_ignored() {
        let response = call(COMMAND, "a", Some((0, 1, b"1")));
        for finish in [history(COMMAND), history(Position(12)), call(Position(11), "b", None)] {
            assert_eq!(result([finish.clone(), response.clone()]), Lookup::Finished);
            assert_eq!(result([response.clone(), finish]), Lookup::Response("1".into()));
        }
        for unrelated in [history(Position(9)), history(Position(99)), call(Position(99), "b", None)] {
            assert_eq!(result([unrelated]), Lookup::Open);
        }
    }

    #[test]
    fn responses_beyond_a_commands_limit_are_dropped() {
        let data = vec![0; MAX_COMMAND_BYTES / 2];
        let parts = (0..3).map(|index| call(COMMAND, "a", Some((index, 4, &data))));
        assert_eq!(result(parts), Lookup::Response(Bytes::new()));
    }

    #[test]
    fn an_abort_is_the_outcome_if_two_attempts_report_it_before_any_agent_has_finished() {
        let abort =
            |status, attempt: &str| Content::Aborted { position: COMMAND, status, attempt: attempt.into() };
        let decided = |notes: [Content; 3]| ledger(notes.map(|note| (0, note))).aborted_status(COMMAND);
        assert_eq!(decided([abort(200, "a"), abort(200, "a"), abort(500, "b")]), None);
        assert_eq!(decided([abort(200, "a"), abort(200, "b"), history(COMMAND)]), Some(Some(200)));
        assert_eq!(decided([abort(200, "a"), history(COMMAND), abort(200, "b")]), Some(None));
    }
}
