//! What the log says about one command: who makes each call, its response, and how the command's own response ends.
//!
//! - An agent appends a claim before it makes a call, and the response afterward. The response is compressed and split,
//!   because a control entry holds at most 256 KiB.
//! - A takeover needs two claims, 2.5 seconds of log time apart, with no renewal between them. A caller cannot renew
//!   its claim while the log is unavailable, so a single timeout would repeat the call after every failover.
//! - Once the log shows that some agent has finished the command, a call without a response fails. A replay therefore
//!   never reaches the upstream, and knows where to stop looking for a response.
//! - Failed calls are recorded too. If a command succeeded at its third attempt, every replay reads the same two
//!   failures and makes the same three attempts.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use decree_wire::entry::Entry;
use decree_wire::position::Position;

use super::span::CallSpan;
use crate::protocol::note::{CallId, CallNote, ResponsePart, StreamStop};

/// Limit on the encoded responses of one command. A replica holds them in memory together.
pub(crate) const MAX_COMMAND_BYTES: usize = 16 << 20;
/// How much log time a caller has to answer a challenge. A single claim never takes a call over, because the caller
/// cannot renew its own while the log is unavailable.
const CHALLENGE_MS: i64 = 2500;

/// The encoded responses to a command's calls. An empty one exceeded [`MAX_COMMAND_BYTES`].
pub(crate) type Responses = BTreeMap<CallId, Bytes>;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Lookup {
    Response(Bytes),
    /// An agent has finished the command without this call.
    Finished,
    Open,
}

/// The right to make a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) caller: String,
    /// The position of the caller's last claim.
    pub(crate) renewed: Position,
    /// The log time of the first claim by anyone else since then.
    challenged: Option<i64>,
}

#[derive(Debug, Default)]
pub(crate) struct CommandRecords {
    /// The last entry that concerned the command. The ledger may read it again for another one.
    pub(crate) observed: Position,
    /// Entries after the command were trimmed before they were read.
    pub(crate) is_trimmed: bool,
    /// Some agent has finished the command. Later aborts are ignored.
    pub(crate) is_finished: bool,
    /// Its handler has ended in some agent.
    pub(crate) has_handler_ended: bool,
    /// The last claim, renewal or part of a response.
    pub(crate) last_call_note: Option<Position>,
    /// Where its response is stopped, or `Some(None)` once an agent has read it to its end.
    pub(crate) stream_stop: Option<Option<StreamStop>>,
    claims: BTreeMap<CallId, Claim>,
    /// The number of parts and their data, for each incomplete response and its caller.
    parts: BTreeMap<(CallId, String), (u32, Vec<u8>)>,
    responses: Responses,
    pub(crate) bytes: usize,
    /// The first attempt that was aborted with each status.
    aborts: BTreeMap<u16, String>,
    /// The first status with which a second attempt was aborted.
    aborted_status: Option<u16>,
}

impl CommandRecords {
    /// Whether later calls are ignored.
    pub(crate) fn is_closed(&self, span: CallSpan) -> bool {
        match span {
            CallSpan::Response => self.is_finished,
            CallSpan::Handler => self.has_handler_ended,
        }
    }

    pub(crate) fn look_up(&self, id: &CallId, span: CallSpan) -> Lookup {
        match self.responses.get(id) {
            Some(response) => Lookup::Response(response.clone()),
            None if self.is_closed(span) => Lookup::Finished,
            None => Lookup::Open,
        }
    }

    pub(crate) fn claim(&self, id: &CallId) -> Option<&Claim> {
        self.claims.get(id)
    }

    /// The calls that some agent has begun.
    pub(crate) fn claimed(&self) -> impl Iterator<Item = &CallId> {
        self.claims.keys()
    }

    /// The status of the aborted response that is the command's outcome, or `Some(None)` once an agent has finished the
    /// command without one.
    pub(crate) fn aborted_status(&self) -> Option<Option<u16>> {
        (self.aborted_status.is_some() || self.is_finished).then_some(self.aborted_status)
    }

    /// All responses, once the command can get no more.
    pub(crate) fn responses(&self, span: CallSpan) -> Option<Responses> {
        self.is_closed(span).then(|| self.responses.clone())
    }

    pub(crate) fn add_call(
        &mut self,
        CallNote { id, caller, part, .. }: CallNote,
        span: CallSpan,
        entry: &Entry,
    ) {
        self.last_call_note = Some(entry.position);
        match part {
            _ if self.is_closed(span) || self.responses.contains_key(&id) => {}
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

    pub(crate) fn add_abort(&mut self, status: u16, attempt: &str) {
        // A retried append can repeat a note.
        if !self.is_finished && self.aborts.entry(status).or_insert_with(|| attempt.to_owned()) != attempt {
            self.aborted_status.get_or_insert(status);
        }
    }

    fn add_part(&mut self, id: CallId, caller: String, ResponsePart { index, count, data }: ResponsePart) {
        let key = (id, caller);
        let (received, encoded) = self.parts.entry(key.clone()).or_default();
        // A retried append can repeat a part.
        if index != *received {
            return;
        }
        let Ok(data) = BASE64_STANDARD.decode(data) else { return };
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
