//! What the log says about one command: who makes each call, its response, and how the command's own response ends.
//!
//! - An agent appends a claim before it makes a call, and the response afterward. The response is compressed and split,
//!   because a control entry holds at most 256 KiB.
//! - A takeover needs two claims, 2.5 seconds of log time apart, with no renewal between them. A caller cannot renew
//!   its claim while the log is unavailable, so a single timeout would repeat the call after every failover.
//! - A stream arrives in pieces. From the first on, applications may have seen some of it, so no other response can take
//!   its place. What would have been a takeover then breaks it.
//! - Once the log shows that some agent has finished the command, a call without a response fails. A replay therefore
//!   never reaches the upstream, and knows where to stop looking for a response.
//! - Failed calls are recorded too. If a command succeeded at its third attempt, every replay reads the same two
//!   failures and makes the same three attempts.
//! - A cancellation ends the open calls to models, and gives each call that is claimed later a fixed response. Any other
//!   claimed call may have an effect, so it goes on. Snapshots and replays see only ordinary responses.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use decree_wire::entry::Entry;
use decree_wire::position::Position;

use super::message::{MAX_RESPONSE_BYTES, RecordedResponse, encode_stream};
use super::span::CallSpan;
use super::stream::{StreamEnd, StreamHead};
use crate::protocol::call_request::lane::{self, Lanes};
use crate::protocol::call_request::summary::RequestSummary;
use crate::protocol::note::{CallId, CallNote, CallUpdate, LastPiece, ResponsePart, StreamPiece, StreamStop};
use crate::util::buffer::{Buffer, BufferPool};

/// Limit on the encoded responses of one command. They must fit in a snapshot's record, beside the largest command.
pub(crate) const MAX_COMMAND_BYTES: usize = 20 << 20;
/// That limit below protocol level 22, where a response's parts are in [`CallNote`]s.
pub(crate) const OLD_MAX_COMMAND_BYTES: usize = 16 << 20;
/// Limit on the summaries of one command that stay in memory.
const MAX_REQUESTS: usize = 32;
/// How much log time a caller has to answer a challenge. A single claim never takes a call over, because the caller
/// cannot renew its own while the log is unavailable.
const CHALLENGE_MS: i64 = 2500;

/// The encoded responses to a command's calls. An empty one exceeded the limit on their size.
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
    /// The position at which it became the caller.
    pub(crate) since: Position,
    /// The position of the caller's last claim or piece.
    pub(crate) renewed: Position,
    /// The log time of the first claim by anyone else since then.
    pub(crate) challenged: Option<i64>,
}

/// A streamed response whose end is not in the log.
#[derive(Debug)]
pub(crate) struct OpenStream {
    pub(crate) caller: String,
    pub(crate) head: StreamHead,
    pub(crate) body: Buffer,
}

impl OpenStream {
    pub(super) fn encode(&self, end: StreamEnd) -> Bytes {
        encode_stream(&self.head, &self.body, end)
    }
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
    /// The last claim, renewal, or part or piece of a response.
    pub(crate) last_call_note: Option<Position>,
    /// Where its response is stopped, or `Some(None)` once an agent has read it to its end.
    pub(crate) stream_stop: Option<Option<StreamStop>>,
    pub(crate) is_canceled: bool,
    claims: BTreeMap<CallId, Claim>,
    /// The claimed calls that a cancellation cuts.
    model_calls: BTreeSet<CallId>,
    pub(crate) lanes: Lanes,
    /// The first requests, without their prompts, to say how another call differs.
    pub(crate) requests: BTreeMap<CallId, RequestSummary>,
    /// Its calls were claimed with this span.
    span: CallSpan,
    /// The number of parts and their data, for each incomplete response and its caller.
    parts: BTreeMap<(CallId, String), (u32, Buffer)>,
    streams: BTreeMap<CallId, OpenStream>,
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
            None if self.is_closed(span) => match self.streams.get(id) {
                Some(stream) => Lookup::Response(stream.encode(StreamEnd::Abandoned)),
                None => Lookup::Finished,
            },
            None => Lookup::Open,
        }
    }

    pub(crate) fn stream(&self, id: &CallId) -> Option<&OpenStream> {
        self.streams.get(id)
    }

    pub(crate) fn has_response(&self, id: &CallId) -> bool {
        self.responses.contains_key(id)
    }

    pub(crate) fn claim(&self, id: &CallId) -> Option<&Claim> {
        self.claims.get(id)
    }

    /// The memory that the records take, without a fixed part.
    pub(crate) fn size(&self) -> usize {
        self.bytes + self.requests.values().map(RequestSummary::size).sum::<usize>()
    }

    /// The calls that some agent has begun.
    pub(crate) fn claimed(&self) -> impl Iterator<Item = &CallId> {
        self.claims.keys()
    }

    /// A challenge by `challenger` to each open call whose caller has not been heard from since the position `since`.
    pub(crate) fn challenges(&self, command: Position, since: Position, challenger: &str) -> Vec<CallUpdate> {
        let is_silent = |(id, claim): &(&CallId, &Claim)| {
            claim.renewed < since && claim.challenged.is_none() && !self.responses.contains_key(id)
        };
        let open = self.claims.iter().filter(|_| !self.is_closed(self.span));
        open.filter(is_silent).map(|(id, _)| self.update(command, id, challenger)).collect()
    }

    /// A last piece that breaks one of the open streams. Any agent may append it in the name of the stream's caller.
    pub(crate) fn stream_break(&self, command: Position) -> Option<CallUpdate> {
        let (id, stream) = self.streams.first_key_value()?;
        let last = Some(LastPiece { complete: false, stored: MAX_RESPONSE_BYTES });
        let piece = Some(StreamPiece { head: None, offset: 0, data: String::new(), last });
        Some(CallUpdate { piece, ..self.update(command, id, &stream.caller) })
    }

    fn update(&self, position: Position, id: &CallId, caller: &str) -> CallUpdate {
        let handler = self.span == CallSpan::Handler;
        CallUpdate { position, id: id.clone(), caller: caller.into(), handler, piece: None, part: None }
    }

    /// The status of the aborted response that is the command's outcome, or `Some(None)` once an agent has finished the
    /// command without one.
    pub(crate) fn aborted_status(&self) -> Option<Option<u16>> {
        (self.aborted_status.is_some() || self.is_finished).then_some(self.aborted_status)
    }

    /// All responses, once the command can get no more.
    pub(crate) fn responses(&self, span: CallSpan) -> Option<Responses> {
        self.is_closed(span).then(|| {
            let mut responses = self.responses.clone();
            for (id, stream) in &self.streams {
                responses.insert(id.clone(), stream.encode(StreamEnd::Abandoned));
            }
            responses
        })
    }

    pub(crate) fn add_call(
        &mut self,
        CallNote { id, caller, part, basis, request, .. }: CallNote,
        span: CallSpan,
        entry: &Entry,
        buffers: &BufferPool,
    ) {
        self.last_call_note = Some(entry.position);
        self.span = span;
        match part {
            _ if self.is_closed(span) || self.responses.contains_key(&id) => {}
            Some(part) => self.add_part(id, caller, part, OLD_MAX_COMMAND_BYTES, buffers),
            None if self.claims.contains_key(&id) => self.add_claim(id, caller, entry),
            None => {
                if lane::of(&id.hash)
                    .is_none_or(|lane| basis.is_some_and(|basis| self.lanes.admit(lane, basis)))
                {
                    if self.is_canceled {
                        self.refuse(id.clone(), buffers);
                    } else if request.as_ref().is_some_and(|request| request.model.is_some()) {
                        self.model_calls.insert(id.clone());
                    }
                    if let Some(request) = request
                        && self.requests.len() < MAX_REQUESTS
                    {
                        self.requests.insert(id.clone(), RequestSummary { prompt: None, ..*request });
                    }
                    self.grant(id, caller, entry.position);
                }
            }
        }
    }

    pub(crate) fn add_update(&mut self, update: CallUpdate, entry: &Entry, buffers: &BufferPool) {
        let CallUpdate { id, caller, handler, piece, part, .. } = update;
        let span = if handler { CallSpan::Handler } else { CallSpan::Response };
        self.last_call_note = Some(entry.position);
        self.span = span;
        match (piece, part) {
            _ if self.is_closed(span) || self.responses.contains_key(&id) => {}
            (Some(piece), _) => self.add_piece(id, caller, piece, entry.position, buffers),
            (None, Some(part)) => self.add_part(id, caller, part, MAX_COMMAND_BYTES, buffers),
            (None, None) => self.add_claim(id, caller, entry),
        }
    }

    pub(crate) fn cancel(&mut self, buffers: &BufferPool) {
        self.is_canceled = true;
        if self.is_closed(self.span) {
            return;
        }
        for id in std::mem::take(&mut self.model_calls) {
            if self.streams.contains_key(&id) {
                self.end_stream(id, StreamEnd::Canceled);
            } else if !self.has_response(&id) {
                self.refuse(id, buffers);
            }
        }
    }

    fn refuse(&mut self, id: CallId, buffers: &BufferPool) {
        let response = RecordedResponse::canceled().encode(buffers);
        self.bytes += response.len();
        self.responses.insert(id, response);
    }

    fn add_claim(&mut self, id: CallId, caller: String, entry: &Entry) {
        if let Some(claim) = self.claims.get_mut(&id).filter(|claim| claim.caller != caller) {
            let challenged = *claim.challenged.get_or_insert(entry.log_time);
            if entry.log_time.saturating_sub(challenged) < CHALLENGE_MS {
                return;
            }
            if self.streams.contains_key(&id) {
                return self.end_stream(id, StreamEnd::CallerLost);
            }
        }
        self.grant(id, caller, entry.position);
    }

    /// Gives `caller` the claim, or renews it.
    fn grant(&mut self, id: CallId, caller: String, at: Position) {
        let held = self.claims.get(&id).filter(|claim| claim.caller == caller);
        let since = held.map_or(at, |claim| claim.since);
        self.claims.insert(id, Claim { caller, since, renewed: at, challenged: None });
    }

    /// The stream whose first piece comes first is the response, even if its caller has been replaced.
    fn add_piece(
        &mut self,
        id: CallId,
        caller: String,
        piece: StreamPiece,
        at: Position,
        buffers: &BufferPool,
    ) {
        let Ok(data) = BASE64_STANDARD.decode(piece.data) else { return };
        if !self.streams.contains_key(&id) {
            let Some(encoded) = piece.head.and_then(|head| BASE64_STANDARD.decode(head).ok()) else { return };
            let Some(head) = StreamHead::decode(&encoded) else { return };
            self.bytes += encoded.len();
            if self.bytes + data.len() > MAX_COMMAND_BYTES {
                self.responses.insert(id, Bytes::new());
                return;
            }
            self.streams
                .insert(id.clone(), OpenStream { caller: caller.clone(), head, body: buffers.buffer() });
        }
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.caller == caller) else { return };
        // A retried append can repeat data. There is a gap only if the log has lost an entry.
        let Some(repeated) = stream.body.len().checked_sub(piece.offset) else {
            return self.end_stream(id, StreamEnd::Broken);
        };
        let added = data.get(repeated..).unwrap_or_default();
        if self.bytes + added.len() > MAX_COMMAND_BYTES
            || stream.body.len() + added.len() > MAX_RESPONSE_BYTES
        {
            return self.end_stream(id, StreamEnd::Broken);
        }
        stream.body.push(added);
        self.bytes += added.len();
        let Some(last) = piece.last else { return self.grant(id, caller, at) };
        self.bytes -= stream.body.len().saturating_sub(last.stored);
        self.end_stream(id, if last.complete { StreamEnd::Complete } else { StreamEnd::Broken });
    }

    fn end_stream(&mut self, id: CallId, end: StreamEnd) {
        if let Some(stream) = self.streams.remove(&id) {
            self.responses.insert(id, stream.encode(end));
        }
    }

    pub(crate) fn add_abort(&mut self, status: u16, attempt: &str) {
        // A retried append can repeat a note.
        if !self.is_finished && self.aborts.entry(status).or_insert_with(|| attempt.to_owned()) != attempt {
            self.aborted_status.get_or_insert(status);
        }
    }

    fn add_part(
        &mut self,
        id: CallId,
        caller: String,
        part: ResponsePart,
        limit: usize,
        buffers: &BufferPool,
    ) {
        let ResponsePart { index, count, data } = part;
        if self.streams.contains_key(&id) {
            return;
        }
        let key = (id, caller);
        let (received, encoded) = self.parts.entry(key.clone()).or_insert_with(|| (0, buffers.buffer()));
        // A retried append can repeat a part.
        if index != *received {
            return;
        }
        let Ok(data) = BASE64_STANDARD.decode(data) else { return };
        self.bytes += data.len();
        if self.bytes > limit {
            *encoded = buffers.buffer();
        } else {
            encoded.push(&data);
            *received += 1;
            if *received < count {
                return;
            }
        }
        let response =
            self.parts.remove(&key).map(|(_, encoded)| encoded.freeze().into_bytes()).unwrap_or_default();
        self.responses.insert(key.0, response);
    }
}
