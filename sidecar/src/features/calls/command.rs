//! The calls of one command in one replica: how they are numbered, and what became of them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use decree_wire::delivery::Place;
use decree_wire::hook::ANY_UPSTREAM;
use decree_wire::hook::route::Routes;
use decree_wire::position::{Incarnation, Position};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::protocol::call_request::summary::RequestSummary;
use crate::protocol::call_request::{RequestHash, lane};
use crate::protocol::calls::message::{MAX_RESPONSE_BYTES, OLD_MAX_RESPONSE_BYTES, RecordedResponse};
use crate::protocol::calls::records::{OLD_MAX_COMMAND_BYTES, Responses};
use crate::protocol::calls::span::CallSpan;
use crate::protocol::calls::{FailedCall, Recording, retry};
use crate::protocol::note::CallId;
use crate::replica::ports::calls::{AttemptCalls, RunningHandler};
use crate::util::ambient::random_id;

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
    #[error(
        "overlaps an equal call with other credentials in the same task, so the replicas could swap their responses; \
         make each in a task of its own, or one after the other"
    )]
    Ambiguous,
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
    /// See [`Recording::records_all`].
    pub(crate) records_all: bool,
    pub(crate) routes: Routes,
    /// Names this delivery in its claims. See [`lane`].
    delivery: OnceLock<String>,
    /// Notified when the application makes a call.
    pub(super) has_called: Notify,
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
    /// The recorded hash for each call that another task made in the original.
    aliases: BTreeMap<String, String>,
    /// A GET that has gone direct, because the log did not have it.
    cold_call: Option<String>,
    /// The calls that would repeat the failures of the last attempt.
    proposed_retry: Vec<CallId>,
    /// The number of decisions on a retry that this replica has followed.
    retries: u32,
    /// The command has ended elsewhere without repeating them, so its failed calls do not explain a rejection.
    has_final_responses: bool,
    /// A cancellation has cut or refused one of the calls.
    is_canceled: bool,
    /// A backtest has made a call that is not in the log, so the log says nothing about retries.
    has_live_calls: bool,
    /// Set from the final response until the delivery is dropped.
    handler: Option<Arc<dyn RunningHandler>>,
    /// A response was about to begin when that handler had ended.
    has_late_response: bool,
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
    /// The number of those that have no result yet, and their credentials.
    pending: usize,
    credentials: Option<String>,
}

/// A call that has no result yet.
#[derive(Debug)]
pub(super) struct PendingCall<'a> {
    pub(super) id: CallId,
    pub(super) request: &'a RequestHash,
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
            records_all: recording.records_all,
            routes: recording.routed.cloned().unwrap_or_default(),
            delivery: OnceLock::new(),
            has_called: Notify::new(),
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

    pub(super) fn delivery(&self) -> &str {
        self.delivery.get_or_init(|| format!("{:08x}", random_id().as_fields().0))
    }

    pub(crate) fn records(&self, upstream: &str) -> bool {
        self.records_all && upstream == ANY_UPSTREAM
            || self.upstreams.iter().any(|recorded| recorded == upstream)
    }

    /// The limit on the body of each response.
    pub(crate) fn max_response_bytes(&self) -> usize {
        if self.batches_notes { MAX_RESPONSE_BYTES } else { OLD_MAX_RESPONSE_BYTES }
    }

    /// Whether the streamed responses of `upstream` are recorded in pieces.
    pub(crate) fn streams(&self, upstream: &str) -> bool {
        upstream == ANY_UPSTREAM || self.streamed.iter().any(|streamed| streamed == upstream)
    }

    pub(super) fn set_handler(&self, handler: Option<Arc<dyn RunningHandler>>) {
        self.state.lock().handler = handler;
    }

    /// The replica may not have noticed that yet, although the next command is already running.
    pub(super) fn has_handler_ended(&self) -> bool {
        self.state.lock().handler.as_ref().is_some_and(|handler| handler.has_ended())
    }

    pub(super) fn start<'a>(&'a self, request: &'a RequestHash) -> Result<PendingCall<'a>, Error> {
        let mut state = self.state.lock();
        if state.started == MAX_CALLS {
            return Err(Error::TooMany);
        }
        let hash = state.aliases.get(&request.hash).unwrap_or(&request.hash).clone();
        let equal = state.occurrences.get(&hash);
        if equal.is_some_and(|equal| equal.pending > 0 && equal.credentials != request.credentials) {
            state.missing = Some((format!("{} {}", name(request), Error::Ambiguous), Error::Ambiguous));
            return Err(Error::Ambiguous);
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
        occurrences.pending += 1;
        occurrences.credentials.clone_from(&request.credentials);
        self.has_called.notify_waiters();
        Ok(PendingCall { id, request, is_streaming: AtomicBool::new(false), command: self })
    }

    /// The hash under which another task made the call `own`, if `recorded` shows exactly one such task.
    pub(super) fn find_alias(&self, own: &str, recorded: &[CallId]) -> Option<String> {
        let is_equal = |id: &&CallId| id.occurrence == 0 && lane::request(&id.hash) == lane::request(own);
        let mut others = recorded.iter().filter(is_equal).filter(|id| id.hash == own || !self.has_made(id));
        match (others.next(), others.next()) {
            (Some(only), None) if only.hash != own => Some(only.hash.clone()),
            _ => None,
        }
    }

    /// Gives later calls with the hash `own` the responses of `recorded`. Returns `false` if it has an alias already.
    pub(super) fn set_alias(&self, own: &str, recorded: String) -> bool {
        let mut state = self.state.lock();
        let is_new = !state.aliases.contains_key(own);
        state.aliases.entry(own.to_owned()).or_insert(recorded);
        is_new
    }

    pub(super) fn set_cold_call(&self, request: &RequestHash) {
        self.state.lock().cold_call = Some(name(request));
    }

    pub(super) fn take_cold_call(&self) -> Option<String> {
        self.state.lock().cold_call.take()
    }

    /// `what` says which call has no record, and why.
    pub(super) fn set_missing(&self, what: String, error: Error) {
        self.state.lock().missing = Some((what, error));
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

    pub(super) fn is_canceled(&self) -> bool {
        self.state.lock().is_canceled
    }

    /// Whether a rejection of this attempt would propose a retry.
    pub(super) fn has_failed_call(&self) -> bool {
        let state = self.state.lock();
        !state.has_final_responses && state.occurrences.values().any(|equal| equal.failure.is_some())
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

    /// Describes a call whose record this replica could not get.
    pub(crate) fn take_missing(&self) -> Option<(String, Error)> {
        self.state.lock().missing.take()
    }

    /// When the command last waited for a call. That is now if it still does.
    pub(crate) fn last_wait(&self) -> Option<Instant> {
        let state = self.state.lock();
        if state.pending > 0 { Some(Instant::now()) } else { state.changed }
    }

    /// Whether the handler has got nothing from one of its calls. A stream does not count once it has begun, because
    /// clients stop reading at a last event such as `[DONE]`.
    pub(super) fn has_unanswered_call(&self) -> bool {
        let state = self.state.lock();
        state.pending > state.streaming || state.has_late_response
    }

    pub(crate) fn waiting_for(&self) -> Option<Duration> {
        let state = self.state.lock();
        let since = state.changed?;
        (state.pending > 0).then(|| since.elapsed())
    }
}

impl PendingCall<'_> {
    /// Fails if the response would begin after the handler's end. Each replica takes its own time to notice that end, so
    /// only some would get the response. Before generator 8, it is only reported, so that old logs replay as they did.
    pub(super) fn check_awaited(&self) -> Result<(), Error> {
        if self.is_streaming.load(Ordering::Relaxed) || !self.command.has_handler_ended() {
            return Ok(());
        }
        self.command.state.lock().has_late_response = true;
        if self.command.records_all { Err(Error::Ended) } else { Ok(()) }
    }

    /// Notes that the application is about to get a piece of the response.
    pub(super) fn set_streaming(&self) {
        if !self.is_streaming.swap(true, Ordering::Relaxed) {
            self.command.state.lock().streaming += 1;
        }
    }

    /// Notes whether the call has failed or was canceled.
    pub(super) fn finish(self, response: &RecordedResponse) {
        let RequestHash { upstream, summary, .. } = self.request;
        let mut state = self.command.state.lock();
        state.is_canceled |= response.is_canceled();
        let occurrences = state.occurrences.entry(self.id.hash.clone()).or_default();
        if occurrences.next == self.id.occurrence + 1 {
            occurrences.failure = response.failure_status().map(|status| FailedCall {
                upstream: match summary {
                    Some(summary) if upstream == ANY_UPSTREAM => summary.service.clone(),
                    _ => upstream.clone(),
                },
                status,
                retry: CallId { occurrence: self.id.occurrence + 1, ..self.id.clone() },
            });
        }
    }
}

/// Such as `the call POST https://bank.example/refunds`.
pub(super) fn name(request: &RequestHash) -> String {
    let line = request.summary.as_ref().map(RequestSummary::line);
    format!("the call {}", line.unwrap_or_else(|| format!("to upstream {}", request.upstream)))
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        let mut state = self.command.state.lock();
        state.pending -= 1;
        if let Some(occurrences) = state.occurrences.get_mut(&self.id.hash) {
            occurrences.pending -= 1;
        }
        state.streaming -= usize::from(*self.is_streaming.get_mut());
        if state.pending == 0
            && let Some(since) = state.changed.replace(Instant::now())
        {
            state.waited += since.elapsed();
        }
    }
}
