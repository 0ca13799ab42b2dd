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
//! rebuild repeats those attempts from the log, without the backoff. Quotas and a nearly full disk do not block a
//! call's response.
//!
//! From generator 6, a command's calls stay open after its final response, until its handler ends.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use decree_wire::delivery::Place;
use decree_wire::document::backtest::LiveCalls;
use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::Position;
use decree_wire::settings::NORMALIZED_CALLS_LEVEL;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::log::Log;
use crate::proposal::Renewals;
use crate::protocol::calls::message::{self, RecordedResponse, RequestHash};
use crate::protocol::calls::records::{CommandRecords, Lookup};
use crate::protocol::calls::{Recording, marked_position};
use crate::protocol::note::CallId;

mod abort;
mod backtest;
mod command;
mod delivery;
mod election;
mod late;
mod lookahead;
#[cfg(test)]
mod tests;
mod watch;

pub(crate) use backtest::CallBudget;
pub(crate) use command::{CommandCalls, Error};
use election::Candidate;
use late::LateCalls;
use lookahead::{Lookahead, PinnedRecords};

/// A shorter wait is not reported.
const REPORT_AFTER: Duration = Duration::from_secs(3);
/// How long a call continues after its delivery has ended. The other agents may still need the response.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(600);

/// One agent's part in the recorded calls of its class.
#[derive(Debug)]
pub(crate) struct Calls {
    agent: String,
    lookahead: Lookahead,
    in_delivery: Mutex<BTreeMap<Position, Arc<CommandCalls>>>,
    /// Keeps clients waiting for the commands whose calls make progress.
    pub(crate) renewals: Renewals,
    late: Mutex<LateCalls>,
    needs_level: AtomicBool,
    backtest: OnceLock<Arc<CallBudget>>,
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
    pub(crate) fn new(log: Arc<dyn Log>, agent: String, class: String) -> Arc<Self> {
        Arc::new(Self {
            agent,
            lookahead: Lookahead::new(log, class),
            in_delivery: Mutex::default(),
            renewals: Renewals::default(),
            late: Mutex::default(),
            needs_level: AtomicBool::default(),
            backtest: OnceLock::new(),
        })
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
        (!recording.upstreams.is_empty()).then(|| RecordedDelivery {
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

    /// Notes a call that [`NORMALIZED_CALLS_LEVEL`] would have treated differently.
    pub(crate) fn request_level(&self) {
        self.needs_level.store(true, Ordering::Relaxed);
    }

    /// What to report while the log is below that level.
    pub(crate) fn level_request(&self) -> Option<Trouble> {
        self.needs_level.load(Ordering::Relaxed).then(|| Trouble {
reason: reason::CALLS_NOT_NORMALIZED.into(),
message: format!(
                "A recorded call had a Location header or a multipart body, which can make replicas differ. Both are \
                 handled from protocol level {NORMALIZED_CALLS_LEVEL}. See the condition ProtocolLevelHeld."
),
})
    }

    /// Reports a long wait, which explains this agent's lag.
    pub(crate) fn trouble(&self) -> Option<Trouble> {
        let in_delivery = self.in_delivery.lock();
        let command = in_delivery.values().find(|command| command.waiting_for() >= Some(REPORT_AFTER))?;
        let message = format!(
            "The command at position {} is waiting for a recorded call. Later commands {}wait too.",
            command.position,
            if command.has_key { "with its key " } else { "" }
        );
        Some(Trouble { reason: reason::WAITING_FOR_CALL.into(), message })
    }

    /// Decides through the log whether an aborted response is the outcome, except in a backtest.
    async fn confirm_abort(&self, position: Position, status: u16, has_survived: impl Fn() -> bool) -> bool {
        if self.backtest().is_some() {
            return abort::survives(has_survived).await;
        }
        abort::confirm(&self.lookahead, &self.agent, position, status, has_survived).await
    }

    /// Returns the recorded response to a call. If this agent is elected, `call_upstream` gets the idempotency key and
    /// makes the call.
    pub(crate) async fn call<F: Future<Output = RecordedResponse>>(
        &self,
        command: &CommandCalls,
        request: RequestHash,
        call_upstream: impl FnOnce(String) -> F,
    ) -> Result<RecordedResponse, Error> {
        let may_call_live = self.backtest().is_some_and(|budget| budget.covers(&request.upstream));
        let pending = command.start(request)?;
        let mut call_upstream = Some(call_upstream);
        let encoded = match &command.stored {
            Some(stored) => stored.get(&pending.id).cloned().ok_or(Error::NotRecorded),
            None => self.resolve(command, &pending.id, &mut call_upstream).await,
        };
        if may_call_live
            && encoded == Err(Error::NotRecorded)
            && let Some(call_upstream) = call_upstream
        {
            command.set_has_live_calls();
            let response = Box::pin(call_upstream(self.idempotency_key(command, &pending.id))).await;
            return pending.finish(Ok(response));
        }
        pending.finish(encoded.and_then(|encoded| RecordedResponse::decode(&encoded).ok_or(Error::TooLarge)))
    }

    fn idempotency_key(&self, command: &CommandCalls, id: &CallId) -> String {
        message::idempotency_key(&command.epoch, self.lookahead.class(), command.position, id)
    }

    /// Takes `call_upstream` if this agent is elected.
    async fn resolve<F: Future<Output = RecordedResponse>>(
        &self,
        command: &CommandCalls,
        id: &CallId,
        call_upstream: &mut Option<impl FnOnce(String) -> F>,
    ) -> Result<Bytes, Error> {
        let mut logged = pin!(self.logged_response(command, id));
        let candidate = Candidate::new(&self.lookahead, &self.agent, command, id);
        tokio::select! {
            biased;
            result = &mut logged => return result,
            () = candidate.win() => {}
        }
        let Some(call_upstream) = call_upstream.take() else { return logged.await };
        let key = self.idempotency_key(command, id);
        let mut calling = pin!(candidate.record(call_upstream(key)));
        let result = tokio::select! {
            biased;
            result = &mut logged => result,
            () = &mut calling => return logged.await,
        };
        if result == Err(Error::Ended) {
            let _ = timeout(ORPHAN_TIMEOUT, calling).await;
        }
        result
    }

    async fn logged_response(&self, command: &CommandCalls, id: &CallId) -> Result<Bytes, Error> {
        let find = |records: &CommandRecords| match records.look_up(id, command.span) {
            Lookup::Response(encoded) => Some(Ok(encoded)),
            Lookup::Finished => Some(Err(Error::NotRecorded)),
            Lookup::Open => None,
        };
        tokio::select! {
            biased;
            () = command.ended.cancelled() => Err(Error::Ended),
            found = self.lookahead.read_until(command.position, find) => found.unwrap_or(Err(Error::Trimmed)),
            never = self.follow_claim(command.position, id), if !command.awaits_upstream(id) => match never {},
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
