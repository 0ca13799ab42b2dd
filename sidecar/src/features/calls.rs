//! Recorded calls: one agent calls an upstream on behalf of its class, and every replica and every replay gets the
//! response from the log.
//!
//! ```text
//!   application ─ call ─▶ lookahead ─┬─ the log has a response ─────────────────────────▶ application
//!                             ▲      ├─ the log has the command's outcome ─▶ nondeterminism
//!                             │      └─ neither ─▶ election ─▶ upstream ─┐
//!                             └───────────────────── log ◀───────────────┘
//! ```
//!
//! An attempt that the application rejects after a failed call is retried with a backoff that grows to 30 seconds. A
//! rebuild repeats those attempts from the log, without the backoff, and the log says which calls each [`retry`] makes
//! again. Quotas and a nearly full disk do not block a call's response.
//!
//! The application must see nothing that the log lacks. A sidecar that stops therefore finishes the commands that it has
//! begun. If it must cut their calls instead, their attempts are in doubt, however the application responds.
//!
//! A stream takes the same path in pieces. The agent that makes the call reads it from a [`source`], and appends it through
//! the [`outbox`]. Every agent, including that one, passes it on from the log through a [`feed`].
//!
//! From generator 6, a command's calls stay open after its final response, until its handler ends. From generator 8,
//! only one replica's calls have effects, and a call with a [`difference`] is refused.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use decree_wire::delivery::Place;
use decree_wire::direct_call::DirectCall;
use decree_wire::document::backtest::LiveCalls;
use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::Position;
use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::log::Log;
use crate::proposal::{OwnCommands, Renewals};
use crate::protocol::call_request::{RequestHash, lane};
use crate::protocol::calls::error_event::ends_with_error;
use crate::protocol::calls::message::{self, RecordedResponse};
use crate::protocol::calls::records::{CommandRecords, Lookup};
use crate::protocol::calls::stream::StreamEnd;
use crate::protocol::calls::{Recording, marked_position};
use crate::protocol::note::CallId;
use crate::util::buffer::BufferPool;

mod abort;
mod backtest;
mod cold;
mod command;
mod delivery;
mod difference;
mod election;
mod feed;
mod late;
mod lookahead;
mod outbox;
mod overtime;
mod precedence;
mod retry;
mod source;
#[cfg(test)]
mod tests;
mod watch;

pub(crate) use backtest::CallBudget;
use cold::ColdCalls;
use command::PendingCall;
pub(crate) use command::{CommandCalls, Error};
use election::{Candidate, Elections};
pub(crate) use feed::{StreamFeed, Units};
use late::LateCalls;
use lookahead::{Lookahead, PinnedRecords};
pub(crate) use source::{Chunks, UpstreamResponse, UpstreamStream};

/// A shorter wait is not reported.
const REPORT_AFTER: Duration = Duration::from_secs(3);
/// How long a call continues after its delivery has ended. The other agents may still need the response.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(600);

/// One agent's part in the recorded calls of its class.
#[derive(Debug)]
pub(crate) struct Calls {
    elections: Elections,
    lookahead: Lookahead,
    in_delivery: Mutex<BTreeMap<Position, Arc<CommandCalls>>>,
    /// Keeps clients waiting for the commands whose calls make progress.
    pub(crate) renewals: Renewals,
    late: Mutex<LateCalls>,
    cold: Mutex<ColdCalls>,
    backtest: OnceLock<Arc<CallBudget>>,
    /// No further attempt begins at a command that may make recorded calls.
    is_finishing: AtomicBool,
    interrupted: CancellationToken,
}

/// The delivery of a command that may make recorded calls. Dropping it ends the waits of its calls.
#[derive(Debug)]
pub(crate) struct RecordedDelivery {
    calls: Arc<Calls>,
    pub(crate) command: Arc<CommandCalls>,
    _records: Option<PinnedRecords>,
}

impl Drop for RecordedDelivery {
    fn drop(&mut self) {
        self.calls.in_delivery.lock().remove(&self.command.position);
        self.command.set_handler(None);
        self.command.ended.cancel();
    }
}

impl Calls {
    pub(crate) fn new(log: Arc<dyn Log>, agent: String, class: String, buffers: BufferPool) -> Arc<Self> {
        Arc::new(Self {
            elections: Elections::new(agent),
            lookahead: Lookahead::new(log, class, buffers),
            in_delivery: Mutex::default(),
            renewals: Renewals::default(),
            late: Mutex::default(),
            cold: Mutex::default(),
            backtest: OnceLock::new(),
            is_finishing: AtomicBool::new(false),
            interrupted: CancellationToken::new(),
        })
    }

    /// Where the pod notes the commands that it appends.
    pub(crate) fn own_commands(&self) -> OwnCommands {
        self.elections.precedence.own_commands.clone()
    }

    /// Leaves further calls to the other agents, because this one is shutting down.
    pub(crate) fn stop_claiming(&self) {
        self.elections.precedence.stop();
    }

    /// Whether a stream could break if this agent stopped now.
    pub(crate) fn has_streams(&self) -> bool {
        self.elections.outbox.has_streams()
    }

    /// Begins no more commands that may make recorded calls. Returns whether any is still running.
    pub(crate) fn finish_commands(&self) -> bool {
        self.is_finishing.store(true, Ordering::Relaxed);
        !self.in_delivery.lock().is_empty()
    }

    /// Puts the running commands in doubt. Call it before the application can notice that its calls are cut.
    pub(crate) fn interrupt(&self) {
        self.is_finishing.store(true, Ordering::Relaxed);
        self.interrupted.cancel();
    }

    /// Lets the application depart from the history: it may abort any response, and make the calls that `live` allows.
    pub(crate) fn start_backtest(&self, live: LiveCalls) -> Arc<CallBudget> {
        Arc::clone(self.backtest.get_or_init(|| Arc::new(CallBudget::new(live))))
    }

    /// `None` outside a backtest.
    pub(crate) fn backtest(&self) -> Option<&CallBudget> {
        self.backtest.get().map(Arc::as_ref)
    }

    /// Starts the delivery of a command, unless it has no recorded upstreams.
    fn begin(self: &Arc<Self>, place: Place<'_>, recording: Recording<'_>) -> Option<RecordedDelivery> {
        self.lookahead.set_has_keys(recording.requires_mark);
        self.late.lock().begin(place.position, recording);
        (recording.records_all || !recording.upstreams.is_empty()).then(|| RecordedDelivery {
            calls: Arc::clone(self),
            command: Arc::new(CommandCalls::new(place, recording)),
            _records: recording.stored.is_none().then(|| self.lookahead.pin(place.position)),
        })
    }

    /// The command that a call to `upstream` belongs to, if the call is to be recorded. `mark` is the request's
    /// `decree-command` header.
    pub(crate) fn command(&self, upstream: &str, mark: Option<&[u8]>) -> Option<Arc<CommandCalls>> {
        let in_delivery = self.in_delivery.lock();
        let is_open = |command: &&Arc<CommandCalls>| !command.has_handler_ended();
        let command = match mark {
            Some(mark) => in_delivery.get(&marked_position(mark)?).filter(is_open),
            None => in_delivery.values().find(is_open).filter(|command| !command.requires_mark),
        };
        command.filter(|command| command.records(upstream)).cloned()
    }

    /// Reports a call with the mark of `command`, for which [`Self::command`] found nothing, if it should have been
    /// recorded. Returns whether it must be refused.
    pub(crate) fn report_late(&self, upstream: &str, command: Position) -> bool {
        self.late.lock().report(upstream, command)
    }

    /// Whether the last command has recorded its calls to `upstream`.
    pub(crate) fn records(&self, upstream: &str) -> bool {
        self.late.lock().records(upstream)
    }

    /// Like [`Self::report_late`] from generator 8 on, where the hook says whether the command is detached.
    pub(crate) fn report_late_call(&self, service: &str, command: Position, is_detached: bool) {
        self.late.lock().report_call(service, command, !is_detached);
    }

    /// Reports the last such call.
    pub(crate) fn late_call(&self) -> Option<Trouble> {
        self.late.lock().trouble()
    }

    /// Whether the commands in delivery require a call to `upstream` to have a mark.
    pub(crate) fn requires_mark(&self, upstream: &str) -> bool {
        self.in_delivery
            .lock()
            .values()
            .next()
            .is_some_and(|command| command.requires_mark && command.records(upstream))
    }

    /// Reports a long wait, which explains this agent's lag.
    pub(crate) fn trouble(&self, do_other_keys_wait: bool) -> Option<Trouble> {
        let in_delivery = self.in_delivery.lock();
        let command = in_delivery.values().find(|command| command.waiting_for() >= Some(REPORT_AFTER))?;
        let later = match (command.has_key, do_other_keys_wait) {
            (false, _) => "Later commands wait too.",
            (true, false) => "Later commands with its key wait too.",
            (true, true) => "Later commands wait too, including those with other keys.",
        };
        let message =
            format!("The command at position {} is waiting for a recorded call. {later}", command.position);
        Some(Trouble { reason: reason::WAITING_FOR_CALL.into(), message })
    }

    /// Decides through the log whether an aborted response is the outcome, except in a backtest.
    async fn confirm_abort(&self, position: Position, status: u16, has_survived: impl Fn() -> bool) -> bool {
        if self.backtest().is_some() {
            return abort::survives(has_survived).await;
        }
        abort::confirm(&self.lookahead, &self.elections.agent, position, status, has_survived).await
    }

    /// Returns the recorded response to a call. If this agent is elected, `call_upstream` gets the idempotency key and
    /// makes the call. If the response is a stream, `feed` receives it meanwhile.
    pub(crate) async fn call<F: Future<Output: Into<UpstreamResponse>>>(
        &self,
        command: &CommandCalls,
        request: RequestHash,
        feed: Option<StreamFeed>,
        call_upstream: impl FnOnce(String) -> F,
    ) -> Result<RecordedResponse, Error> {
        let mut call_upstream = Some(call_upstream);
        let (pending, encoded) = loop {
            let pending = command.start(&request)?;
            let encoded = match &command.stored {
                Some(stored) => stored.get(&pending.id).cloned().ok_or(Error::NotRecorded),
                None => Box::pin(self.resolve(command, &pending, feed.as_ref(), &mut call_upstream)).await,
            };
            if encoded != Err(Error::NotRecorded) || !self.adopt_alias(command, &pending) {
                break (pending, encoded);
            }
        };
        let mut result = match encoded {
            Ok(encoded) => decode(encoded, &self.lookahead.buffers).await,
            Err(error) => Err(error),
        };
        // This application waits for an end that the original did not wait for.
        if feed.is_none() && result.as_ref().is_ok_and(|response| response.end() == StreamEnd::Abandoned) {
            result = Err(Error::NotRecorded);
        }
        if result == Err(Error::NotRecorded)
            && let Some(call_upstream) = call_upstream
            && self.may_call_unrecorded(command, &pending)
        {
            let key = self.idempotency_key(command, &pending.id);
            result = Ok(match Box::pin(call_upstream(key)).await.into() {
                // It would never end. By this status, a server tells an MCP client that it has no such stream.
                UpstreamResponse::Stream(stream) if stream.head.is_quiet() && request.is_discovery => {
                    RecordedResponse::whole(405, Vec::new(), Bytes::new())
                }
                response => response.collect().await,
            });
        }
        if let Err(error @ (Error::NotRecorded | Error::Trimmed)) = result {
            command.set_missing(self.describe_missing(command, &request), error);
        }
        let response = result?;
        pending.check_awaited()?;
        // The attempt must know of a failure before the application can respond to it.
        pending.finish(&response);
        if let Some(feed) = feed {
            feed.finish(&response);
        }
        Ok(response)
    }

    /// Decides whether a call without a record goes to its upstream, and takes note if so.
    fn may_call_unrecorded(&self, command: &CommandCalls, pending: &PendingCall<'_>) -> bool {
        if self.backtest().is_some_and(|budget| budget.covers(pending.request)) {
            command.set_has_live_calls();
            return true;
        }
        let is_cold = self.is_cold(command, pending);
        if is_cold && !pending.request.is_discovery {
            command.set_cold_call(pending.request);
            self.cold.lock().report(command.position, pending.request);
        }
        is_cold
    }

    /// The GETs of the last hour that only this process has made.
    pub(crate) fn cold_calls(&self) -> Vec<DirectCall> {
        self.cold.lock().current()
    }

    fn idempotency_key(&self, command: &CommandCalls, id: &CallId) -> String {
        message::idempotency_key(&command.epoch, self.lookahead.class(), command.position, id)
    }

    /// Takes `call_upstream` if this agent is elected.
    async fn resolve<F: Future<Output: Into<UpstreamResponse>>>(
        &self,
        command: &CommandCalls,
        pending: &PendingCall<'_>,
        feed: Option<&StreamFeed>,
        call_upstream: &mut Option<impl FnOnce(String) -> F>,
    ) -> Result<Bytes, Error> {
        let id = &pending.id;
        let candidate = Candidate::new(&self.lookahead, &self.elections, command, id);
        let mut logged = pin!(self.follow_call(command, pending, feed));
        tokio::select! {
            biased;
            result = &mut logged => return result,
            () = candidate.win(pending.request.summary.as_ref()) => {}
        }
        let Some(call_upstream) = call_upstream.take() else { return logged.await };
        let key = self.idempotency_key(command, id);
        let mut calling =
            Box::pin(candidate.record(call_upstream(key), command.streams(&pending.request.upstream)));
        let result = tokio::select! {
            biased;
            result = &mut logged => result,
            () = &mut calling => tokio::select! {
                biased;
                result = &mut logged => return result,
                never = candidate.follow_rival() => match never {},
            },
        };
        if result == Err(Error::Ended) {
            tokio::select! {
                biased;
                () = calling => {}
                _ = timeout(ORPHAN_TIMEOUT, self.logged_response(command, id)) => {}
            }
        }
        result
    }

    /// Follows a call in the log for as long as this replica needs it.
    async fn follow_call(
        &self,
        command: &CommandCalls,
        pending: &PendingCall<'_>,
        feed: Option<&StreamFeed>,
    ) -> Result<Bytes, Error> {
        let id = &pending.id;
        let ended = async {
            command.ended.cancelled().await;
            // If an application reads on after its handler, the log decides where the stream ends for all replicas.
            if let Some(feed) = feed {
                let _ = timeout(ORPHAN_TIMEOUT, feed.unread()).await;
            }
        };
        tokio::select! {
            biased;
            () = ended => Err(Error::Ended),
            result = self.logged_response(command, id) => result,
            () = self.give_up(command, id), if lane::of(&id.hash).is_some() => Err(Error::NotRecorded),
            never = self.follow_stream(command.position, pending, feed) => match never {},
            never = self.follow_claim(command.position, id), if !command.awaits_upstream(id) => match never {},
        }
    }

    async fn logged_response(&self, command: &CommandCalls, id: &CallId) -> Result<Bytes, Error> {
        let find = |records: &CommandRecords| match records.look_up(id, command.span) {
            Lookup::Response(encoded) => Some(Ok(encoded)),
            Lookup::Finished => Some(Err(Error::NotRecorded)),
            Lookup::Open => None,
        };
        self.lookahead.read_until(command.position, find).await.unwrap_or(Err(Error::Trimmed))
    }

    /// Passes each committed piece of a stream to `feed`. Something else must be reading the log.
    async fn follow_stream(
        &self,
        command: Position,
        pending: &PendingCall<'_>,
        feed: Option<&StreamFeed>,
    ) -> Infallible {
        let Some(feed) = feed else { return std::future::pending().await };
        let pinned = self.lookahead.pin(command);
        pinned.wait_for(|records| records.stream(&pending.id).map(|_| ())).await;
        if pending.check_awaited().is_err() {
            return std::future::pending().await;
        }
        pending.set_streaming();
        loop {
            let pass_on = |records: &CommandRecords| {
                let stream = records.stream(&pending.id)?;
                // Clients react to an error event at once, so it waits until the log shows whether the call has failed.
                if ends_with_error(stream.head.unit, &stream.body) {
                    return None;
                }
                feed.update(&stream.head, &stream.body).then_some(())
            };
            pinned.wait_for(pass_on).await;
        }
    }

    /// Records each renewal of a call's claim. Something else must be reading the log.
    async fn follow_claim(&self, command: Position, id: &CallId) -> Infallible {
        let pinned = self.lookahead.pin(command);
        let mut seen = None;
        loop {
            let newer = |records: &CommandRecords| {
                let renewed = records.claim(id)?.renewed;
                (Some(renewed) != seen).then_some(renewed)
            };
            seen = Some(pinned.wait_for(newer).await);
            self.renewals.record(command);
        }
    }
}

async fn decode(encoded: Bytes, buffers: &BufferPool) -> Result<RecordedResponse, Error> {
    let size = message::decoded_size(&encoded);
    let pool = buffers.clone();
    buffers.process(size, move || RecordedResponse::decode(&encoded, &pool)).await.ok_or(Error::TooLarge)
}
