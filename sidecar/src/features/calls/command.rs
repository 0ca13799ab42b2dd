//! The calls of one command in one replica: how they are numbered, and what became of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use decree_wire::delivery::Place;
use decree_wire::position::{Incarnation, Position};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::protocol::calls::message::{
    MAX_RESPONSE_BYTES, OLD_MAX_RESPONSE_BYTES, RecordedResponse, RequestHash,
};
use crate::protocol::calls::records::{OLD_MAX_COMMAND_BYTES, Responses};
use crate::protocol::calls::span::CallSpan;
use crate::protocol::calls::{FailedCall, Recording, retry};
use crate::protocol::note::CallId;
use crate::replica::ports::calls::{AttemptCalls, RunningHandler};

/// Limit on the recorded calls in one attempt at a command.
pub(super) const MAX_CALLS: usize = 1000;

/// Why a call has no recorded response. Each message continues the phrase "the call to upstream NAME".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("has no record, because its request has changed since this command was first applied")]
    NotRecorded,
    #[error("was still pending when the command's delivery ended")]
    Ended,
    #[error("exceeds the limit of {MAX_CALLS} recorded calls for one command")]
    TooMany,
    /// The application may keep this text, so it is the same at every protocol level.
    #[error("exceeds the limit of {OLD_MAX_COMMAND_BYTES} bytes for the compressed responses of one command")]
    TooLarge,
    #[error("has its record in a part of the log that was trimmed; this agent will be rebuilt")]
    Trimmed,
}

#[derive(Debug)]
pub(crate) struct CommandCalls {
    pub(super) epoch: Incarnation,
    pub(super) position: Position,
    pub(crate) log_time: i64,
    pub(super) stored: Option<Responses>,
    pub(super) ended: CancellationToken,
    pub(crate) normalizes: bool,
    pub(super) requires_mark: bool,
    pub(super) has_key: bool,
    pub(super) span: CallSpan,
    pub(crate) has_hook: bool,
    pub(super) batches_notes: bool,
    pub(super) is_proposed_by_class: bool,
    upstreams: Vec<String>,
    streamed: Vec<String>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    occurrences: BTreeMap<String, Occurrences>,
    /// The number of calls in this attempt, and of those that have no result yet.
    started: usize,
    pending: usize,
    /// The number of pending calls whose streams have begun to reach the application.
    streaming: usize,
    /// When `pending` last became positive or zero.
    changed: Option<Instant>,
    /// For how long `pending` was positive in this attempt, up to `changed`.
    waited: Duration,
    missing: Option<(String, Error)>,
    /// The calls that would repeat the failures of the last attempt.
    proposed_retry: Vec<CallId>,
    /// The number of decisions on a retry that this replica has followed.
    retries: u32,
    /// The command has ended elsewhere without repeating them, so its failed calls do not explain a rejection.
    has_final_responses: bool,
    /// A backtest has made a call that is not in the log, so the log says nothing about retries.
    has_live_calls: bool,
    /// Set from the final response until the delivery is dropped.
    handler: Option<Arc<dyn RunningHandler>>,
}

/// The numbers of the calls with one hash.
#[derive(Debug, Default)]
struct Occurrences {
    /// The first number in this attempt.
    first: u32,
    next: u32,
    /// The highest value of `next` in any attempt.
    made: u32,
    /// Set if the last of them has failed.
    failure: Option<FailedCall>,
}

/// A call that has no result yet.
#[derive(Debug)]
pub(super) struct PendingCall<'a> {
    pub(super) id: CallId,
    pub(super) upstream: String,
    is_streaming: AtomicBool,
    command: &'a CommandCalls,
}

impl CommandCalls {
    pub(super) fn new(place: Place<'_>, recording: Recording<'_>) -> Self {
        let Recording { upstreams, streamed, stored, normalizes, requires_mark, has_key, span, .. } =
            recording;
        Self {
            epoch: place.incarnation.clone(),
            position: place.position,
            log_time: place.log_time,
            stored: stored.cloned(),
            ended: CancellationToken::new(),
            normalizes,
            requires_mark,
            has_key,
            span,
            has_hook: recording.has_hook,
            batches_notes: recording.batches_notes,
            is_proposed_by_class: recording.is_proposed_by_class,
            upstreams: upstreams.to_vec(),
            streamed: streamed.to_vec(),
            state: Mutex::default(),
        }
    }

    /// Chooses between the hash of a multipart request's bytes and that of its parts. A snapshot does not have each
    /// command's protocol level, but its responses show which hash was used.
    pub(crate) fn choose_hash(&self, exact: RequestHash, of_parts: Option<RequestHash>) -> RequestHash {
        let is_stored = || self.stored.iter().flatten().any(|(id, _)| id.hash == exact.hash);
        match of_parts {
            Some(normalized) if self.normalizes && !is_stored() => normalized,
            _ => exact,
        }
    }

    pub(crate) fn records(&self, upstream: &str) -> bool {
        self.upstreams.iter().any(|recorded| recorded == upstream)
    }

    /// The limit on the body of each response.
    pub(crate) fn max_response_bytes(&self) -> usize {
        if self.batches_notes { MAX_RESPONSE_BYTES } else { OLD_MAX_RESPONSE_BYTES }
    }

    /// Whether the streamed responses of `upstream` are recorded in pieces.
    pub(crate) fn streams(&self, upstream: &str) -> bool {
        self.streamed.iter().any(|streamed| streamed == upstream)
    }

    pub(super) fn set_handler(&self, handler: Option<Arc<dyn RunningHandler>>) {
        self.state.lock().handler = handler;
    }

    /// The replica may not have noticed that yet, although the next command is already running.
    pub(super) fn has_handler_ended(&self) -> bool {
        self.state.lock().handler.as_ref().is_some_and(|handler| handler.has_ended())
    }

    pub(super) fn start(
        &self,
        RequestHash { upstream, hash }: RequestHash,
    ) -> Result<PendingCall<'_>, Error> {
        let mut state = self.state.lock();
        if state.started == MAX_CALLS {
            return Err(Error::TooMany);
        }
        if state.pending == 0 {
            state.changed = Some(Instant::now());
        }
        state.started += 1;
        state.pending += 1;
        let occurrences = state.occurrences.entry(hash.clone()).or_default();
        let id = CallId { hash, occurrence: occurrences.next };
        occurrences.next += 1;
        occurrences.made = occurrences.made.max(occurrences.next);
        occurrences.failure = None;
        Ok(PendingCall { id, upstream, is_streaming: AtomicBool::new(false), command: self })
    }

    /// Prepares for another attempt at the command, which gets the same responses again. If the application has
    /// responded, this proposes to make the failed calls again instead, or the command could never succeed.
    pub(super) fn end_attempt(&self, has_responded: bool) -> AttemptCalls {
        let mut state = self.state.lock();
        state.started = 0;
        let mut ended = AttemptCalls { waited: std::mem::take(&mut state.waited), ..AttemptCalls::default() };
        if state.pending > 0 {
            // A request timeout may have responded for a handler that continues once it has its answer.
            ended.waited = Duration::ZERO;
        }
        let State { occurrences, proposed_retry, has_final_responses, .. } = &mut *state;
        for Occurrences { first, next, failure, .. } in occurrences.values_mut() {
            if let Some(failure) = failure.take()
                && has_responded
                && !*has_final_responses
            {
                proposed_retry.push(failure.retry.clone());
                ended.failure = Some(failure);
            }
            *next = *first;
        }
        ended
    }

    pub(super) fn proposed_retry(&self) -> Vec<CallId> {
        self.state.lock().proposed_retry.clone()
    }

    /// The ID under which the log decides on that proposal.
    pub(super) fn retry_decision(&self) -> CallId {
        retry::decision_id(self.state.lock().retries)
    }

    /// Makes each of `calls` the first with its hash in later attempts.
    pub(super) fn begin_retry(&self, calls: Vec<CallId>) {
        let mut state = self.state.lock();
        state.proposed_retry.clear();
        state.retries += 1;
        state.has_final_responses = calls.is_empty();
        for CallId { hash, occurrence } in calls {
            let occurrences = state.occurrences.entry(hash).or_default();
            occurrences.first = occurrence;
            occurrences.next = occurrence;
        }
    }

    /// Whether the command is being delivered again because this call failed.
    pub(super) fn awaits_upstream(&self, id: &CallId) -> bool {
        self.state.lock().occurrences.get(&id.hash).is_some_and(|occurrences| occurrences.first > 0)
    }

    /// Whether this replica's application has made the call, in any attempt.
    pub(super) fn has_made(&self, id: &CallId) -> bool {
        self.state
            .lock()
            .occurrences
            .get(&id.hash)
            .is_some_and(|occurrences| id.occurrence < occurrences.made)
    }

    pub(super) fn set_has_live_calls(&self) {
        self.state.lock().has_live_calls = true;
    }

    pub(super) fn has_live_calls(&self) -> bool {
        self.state.lock().has_live_calls
    }

    /// The upstream of a call whose record this replica could not get, and why.
    pub(crate) fn take_missing(&self) -> Option<(String, Error)> {
        self.state.lock().missing.take()
    }

    /// When the command last waited for a call. That is now if it still does.
    pub(crate) fn last_wait(&self) -> Option<Instant> {
        let state = self.state.lock();
        if state.pending > 0 { Some(Instant::now()) } else { state.changed }
    }

    /// Whether the application has got nothing yet from one of its calls. A stream does not count once it has begun,
    /// because clients stop reading at a last event such as `[DONE]`.
    pub(super) fn has_unanswered_call(&self) -> bool {
        let state = self.state.lock();
        state.pending > state.streaming
    }

    pub(crate) fn waiting_for(&self) -> Option<Duration> {
        let state = self.state.lock();
        let since = state.changed?;
        (state.pending > 0).then(|| since.elapsed())
    }
}

impl PendingCall<'_> {
    /// Notes that the application is about to get a piece of the response.
    pub(super) fn set_streaming(&self) {
        if !self.is_streaming.swap(true, Ordering::Relaxed) {
            self.command.state.lock().streaming += 1;
        }
    }

    pub(super) fn finish(self, result: Result<RecordedResponse, Error>) -> Result<RecordedResponse, Error> {
        let mut state = self.command.state.lock();
        match &result {
            Ok(response) => {
                let occurrences = state.occurrences.entry(self.id.hash.clone()).or_default();
                if occurrences.next == self.id.occurrence + 1 {
                    occurrences.failure = response.failure_status().map(|status| FailedCall {
                        upstream: self.upstream.clone(),
                        status,
                        retry: CallId { occurrence: self.id.occurrence + 1, ..self.id.clone() },
                    });
                }
            }
            Err(error @ (Error::NotRecorded | Error::Trimmed)) => {
                state.missing = Some((self.upstream.clone(), *error));
            }
            Err(Error::Ended | Error::TooMany | Error::TooLarge) => {}
        }
        drop(state);
        result
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        let mut state = self.command.state.lock();
        state.pending -= 1;
        state.streaming -= usize::from(*self.is_streaming.get_mut());
        if state.pending == 0
            && let Some(since) = state.changed.replace(Instant::now())
        {
            state.waited += since.elapsed();
        }
    }
}
