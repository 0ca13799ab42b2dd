//! Lists one command's recorded calls, retries and cancellation, by the rules that a replica follows. No I/O.

use bytes::Bytes;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;

use super::ledger::Ledger;
use super::records::Lookup;
use super::retry;
use super::span::CallSpan;
use super::stream::StreamEnd;
use crate::protocol::call_request::summary::RequestSummary;
use crate::protocol::note::{CallId, Content, Note};
use crate::util::buffer::BufferPool;

#[derive(Debug)]
pub(crate) struct LoggedCall {
    pub(crate) id: CallId,
    pub(crate) request: Option<RequestSummary>,
    /// The log time of its first note.
    pub(crate) started: i64,
    /// The log time at which the response was complete.
    pub(crate) finished: Option<i64>,
    /// The encoded response, or the part of a stream so far.
    pub(crate) response: Option<Bytes>,
}

#[derive(Debug, Default)]
pub(crate) struct Turn {
    /// In the order in which they began.
    pub(crate) calls: Vec<LoggedCall>,
    /// The log times of the decisions to retry.
    pub(crate) retried_at: Vec<i64>,
    pub(crate) canceled_at: Option<i64>,
}

#[derive(Debug)]
pub(crate) struct Transcript {
    class: String,
    command: Position,
    span: CallSpan,
    ledger: Ledger,
    turn: Turn,
}

impl Transcript {
    pub(crate) fn new(class: String, command: Position, span: CallSpan, buffers: BufferPool) -> Self {
        let mut ledger = Ledger::new(buffers);
        ledger.pin(command);
        Self { class, command, span, ledger, turn: Turn::default() }
    }

    /// Whether the command can make no more calls.
    pub(crate) fn is_finished(&self) -> bool {
        self.ledger.records(self.command).is_some_and(|records| records.is_closed(self.span))
    }

    /// Takes the next entry after the command.
    pub(crate) fn observe(&mut self, entry: &Entry) {
        if self.is_finished() || !matches!(entry.body, Body::Control(_)) {
            return;
        }
        self.ledger.observe(entry, &self.class);
        let Some(records) = self.ledger.records(self.command) else { return };
        if let Some(Content::Call(note) | Content::KeyedCall(note) | Content::HandlerCall(note)) =
            Note::read(&entry.body, &self.class).map(|note| note.content)
            && note.position == self.command
            && !retry::is_decision(&note.id)
            // The claim of a replica whose calls differ does not count.
            && (note.basis.is_none() || records.claim(&note.id).is_some())
            && self.turn.calls.iter().all(|call| call.id != note.id)
        {
            let request = note.request.map(|request| *request);
            let call =
                LoggedCall { id: note.id, request, started: entry.log_time, finished: None, response: None };
            self.turn.calls.push(call);
        }
        if records.has_response(&retry::decision_id(self.turn.retried_at.len() as u32)) {
            self.turn.retried_at.push(entry.log_time);
        }
        if records.is_canceled {
            self.turn.canceled_at.get_or_insert(entry.log_time);
        }
        // A stream also ends with a batch, or with its command.
        for call in self.turn.calls.iter_mut().filter(|call| call.response.is_none()) {
            if let Lookup::Response(encoded) = records.look_up(&call.id, self.span) {
                call.finished = Some(entry.log_time);
                call.response = Some(encoded);
            }
        }
    }

    pub(crate) fn finish(mut self) -> Turn {
        let records = self.ledger.records(self.command);
        for call in self.turn.calls.iter_mut().filter(|call| call.response.is_none()) {
            let stream = records.and_then(|records| records.stream(&call.id));
            call.response = stream.map(|stream| stream.encode(StreamEnd::Abandoned));
        }
        self.turn
    }
}
