//! Makes requests wait before the log while the application is busy. [`policy`] has the rules.
//!
//! Only a new command whose client waits for the outcome comes here. Everything else is appended at once.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::command::Command;
use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::key::Key;
use decree_wire::position::Position;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::deadline::MAX_WAIT;
use super::error::Error;
use crate::app::speed::Speed;
use crate::replica;
use crate::scale::Scale;
use crate::telemetry::metrics::queue::{QueueMetrics, Refusal};
use crate::util::task::erase;

mod policy;

use policy::{Capacity, Ending, Id, Policy, Request, Shed, TARGET_DELAY, Verdict};

/// Maximum number of pending proposals, up to a concurrency of 128. Their total size is limited by
/// [`BodyBudget`](crate::server::body::BodyBudget).
pub const MAX_PENDING: usize = 512;
/// Further pending proposals, only for requests that need not wait in the queue.
pub(super) const RESERVED_PENDING: usize = 64;
/// Interval between dispatches while nothing else happens, because a window grows with the wait.
const DISPATCH_INTERVAL: Duration = Duration::from_millis(250);

/// An agent's queue. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Queue(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    max_batch: usize,
    speed: Speed,
    scale: Scale,
    replica: replica::Handle,
    metrics: QueueMetrics,
    cancel_waits: CancellationToken,
}

#[derive(Debug)]
struct State {
    policy: Policy<Key>,
    waiters: HashMap<Id, oneshot::Sender<Verdict>>,
    /// How many commands could overlap when the latest request arrived.
    concurrency: usize,
    /// The largest delivery that the settings allowed then.
    batch: usize,
    dispatched: Instant,
}

/// A request's place in the queue, and then its slot. Dropping it without [`Self::finish`] means that the client left.
#[derive(Debug)]
pub(super) struct Ticket {
    queue: Queue,
    id: Id,
    key: Option<Key>,
    deadline: Instant,
    /// Set if the request has to wait.
    verdict: Option<oneshot::Receiver<Verdict>>,
    stage: Stage,
    ending: Option<Ending>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Stage {
    Unordered,
    Appending,
    Ordered(Position),
    Resolved,
}

impl Queue {
    /// `batch` is the maximum number of commands in a delivery.
    pub(super) fn new(
        batch: usize,
        speed: Speed,
        replica: replica::Handle,
        metrics: QueueMetrics,
        cancel_waits: CancellationToken,
    ) -> Self {
        let state = State {
            policy: Policy::default(),
            waiters: HashMap::new(),
            concurrency: 1,
            batch,
            dispatched: Instant::now(),
        };
        Self(Arc::new(Shared {
            state: Mutex::new(state),
            max_batch: batch,
            speed,
            scale: replica.log().scale(),
            replica,
            metrics,
            cancel_waits,
        }))
    }

    /// Takes a slot or a place in the queue. If the agent `is_full`, only a request that need not wait is accepted.
    pub(super) fn join(
        &self,
        command: &Command,
        deadline: Instant,
        has_default_wait: bool,
        is_enriched: bool,
        is_full: bool,
    ) -> Result<Ticket, Error> {
        let (key, concurrency) = self.0.replica.log().key_and_concurrency(command);
        let has_batches = self.0.max_batch > 1 && !self.0.replica.log().records_calls();
        let mut state = self.0.state.lock();
        state.concurrency = concurrency.min(self.0.scale.commands());
        state.batch = if has_batches { self.0.max_batch } else { 1 };
        let capacity = self.capacity(&state);
        let now = Instant::now().into_std();
        if is_full && !state.policy.admits_when_full(key, capacity, now) {
            state.policy.record_overflow(capacity, now);
            return Err(self.refuse(Refusal::Full));
        }
        let request = Request { key, limit: deadline.into_std() - now, has_default_wait, is_enriched };
        let id = state.policy.arrive(request, capacity, now);
        // Otherwise one key's waiting requests would limit all other keys to the reserve.
        if is_full
            && let Some(displaced) =
                state.policy.displace(MAX_PENDING + self.0.scale.extra() + RESERVED_PENDING / 2)
            && let Some(waiter) = state.waiters.remove(&displaced)
        {
            let _ = waiter.send(Verdict::Displaced);
        }
        let mut verdict = None;
        if state.policy.is_waiting(id) {
            let (sender, receiver) = oneshot::channel();
            state.waiters.insert(id, sender);
            verdict = Some(receiver);
        }
        Ok(Ticket {
            queue: self.clone(),
            id,
            key,
            deadline,
            verdict,
            stage: Stage::Unordered,
            ending: Some(Ending::Left),
        })
    }

    /// Counts a refusal, and returns its error.
    pub(super) fn refuse(&self, refusal: Refusal) -> Error {
        self.0.metrics.record_refusal(refusal);
        let what = match refusal {
            Refusal::Deadline | Refusal::ClientsLeaving => {
                "this attempt was not ordered, because the application is overloaded"
            }
            Refusal::Stalled => "this attempt was not ordered, because earlier commands are still unfinished",
            Refusal::Full => "too many commands, or too many bytes of them, are pending",
            Refusal::AsyncBacklog => "the backlog has reached spec.overload.maxAsyncBacklog",
        };
        Error::Busy { what }
    }

    pub(super) fn waiting(&self) -> usize {
        self.0.state.lock().policy.waiting()
    }

    pub(super) fn warning(&self) -> Option<Trouble> {
        self.0.state.lock().policy.warns(Instant::now().into_std()).then(|| Trouble {
            reason: reason::OVERLOADED.into(),
            message: "Commands arrive faster than the application applies them, so some clients get 429 or give up. \
                      Keys, batches or enrich raise the capacity, and more pods do not. See docs/how-to/quotas.md."
                .into(),
        })
    }

    fn capacity(&self, state: &State) -> Capacity {
        let deliveries = self.0.speed.current();
        Capacity {
            delivery: deliveries.average(),
            batch: state.batch,
            concurrency: state.concurrency,
            is_working: deliveries.are_finishing(Instant::now()),
        }
    }

    /// Makes a change, and then wakes the requests whose turn has come.
    fn update(&self, change: impl FnOnce(&mut State, Capacity, std::time::Instant)) {
        let mut state = self.0.state.lock();
        let capacity = self.capacity(&state);
        state.dispatched = Instant::now();
        let now = state.dispatched.into_std();
        change(&mut state, capacity, now);
        for (id, verdict) in state.policy.dispatch(capacity, now) {
            if let Some(waiter) = state.waiters.remove(&id) {
                // If the client has just left, its ticket frees the slot.
                let _ = waiter.send(verdict);
            }
        }
    }

    fn dispatch_if_due(&self) {
        let is_due = self.0.state.lock().dispatched.elapsed() >= DISPATCH_INTERVAL;
        if is_due {
            self.update(|_, _, _| {});
        }
    }

    /// Keeps the slot of a command that has no client any more. Its position is unknown if the append was interrupted.
    async fn release_when_resolved(self, id: Id, key: Option<Key>, position: Option<Position>) {
        let replica = &self.0.replica;
        let resolved = async {
            if let Some(position) = position {
                return replica.resolved(position).await;
            }
            sleep(TARGET_DELAY).await;
            let end = replica.with_progress(|progress| progress.end.unwrap_or(progress.next));
            let last = Position(end.0.saturating_sub(1));
            match key {
                Some(key) => replica.passed_for_key(last, key).await,
                None => replica.passed(last).await,
            }
        };
        // A restore past the position, a halt and a retirement also end this wait.
        let _ = self.0.cancel_waits.run_until_cancelled(timeout(MAX_WAIT, resolved)).await;
        self.update(|state, _, now| state.policy.resolve(id, now));
    }
}

impl Ticket {
    pub(super) fn is_queued(&self) -> bool {
        self.verdict.is_some()
    }

    /// Waits for a slot until `expired` completes. Call it once.
    pub(super) async fn wait(&mut self, expired: impl Future<Output = ()>) -> Result<(), Error> {
        let Self { queue, verdict: Some(verdict), .. } = self else { return Ok(()) };
        let started = Instant::now();
        let mut expired = pin!(expired);
        let refusal = loop {
            tokio::select! {
                biased;
                () = queue.0.cancel_waits.cancelled() => return Err(Error::Draining),
                () = &mut expired => {
                    let is_working = queue.0.speed.current().are_finishing(Instant::now());
                    break if is_working { Refusal::Deadline } else { Refusal::Stalled };
                }
                received = &mut *verdict => match received.map_err(|_| Error::Draining)? {
                    Verdict::Admit => {
                        queue.0.metrics.record_wait(started.elapsed());
                        return Ok(());
                    }
                    Verdict::Displaced => break Refusal::Full,
                    Verdict::Shed(Shed::Deadline) => break Refusal::Deadline,
                    Verdict::Shed(Shed::ClientsLeaving) => break Refusal::ClientsLeaving,
                },
                () = sleep(DISPATCH_INTERVAL) => queue.dispatch_if_due(),
            }
        };
        Err(queue.refuse(refusal))
    }

    /// Frees the slot while `enrichment` runs. Call [`Self::resume`] afterward.
    ///
    /// Under pressure, the slot is freed only after a moment. That paces the calls at the application's rate. Otherwise
    /// one free slot would let the whole queue through.
    pub(super) async fn suspend_during<T>(&self, enrichment: impl Future<Output = T>) -> T {
        let mut enrichment = pin!(enrichment);
        let is_paced =
            self.is_queued() || self.queue.0.state.lock().policy.is_overloaded(Instant::now().into_std());
        if is_paced && let Ok(result) = timeout(TARGET_DELAY, &mut enrichment).await {
            return result;
        }
        self.queue.update(|state, _, _| state.policy.await_enrichment(self.id));
        enrichment.await
    }

    /// Takes a slot for the enriched command, which may have another key. It never waits, because its calls are paid for.
    pub(super) fn resume(&mut self, command: &Command) {
        (self.key, _) = self.queue.0.replica.log().key_and_concurrency(command);
        self.queue
            .update(|state, capacity, now| state.policy.end_enrichment(self.id, self.key, capacity, now));
    }

    pub(super) fn advance(&mut self, stage: Stage) {
        self.stage = stage;
    }

    /// Records that the response has begun to stream. Many clients disconnect at its last event, before the command is
    /// resolved, and that is no sign of overload.
    pub(super) fn begin_response(&mut self) {
        self.ending = Some(Ending::Served);
    }

    /// Records that the client gets a response, which is the proposal's `error` if there is one.
    pub(super) fn finish(mut self, error: Option<&Error>) {
        self.ending = match error {
            None => Some(Ending::Served),
            Some(_) if Instant::now() >= self.deadline => Some(Ending::TimedOut),
            Some(_) => None,
        };
        self.stage = match (self.stage, error) {
            (Stage::Ordered(_), Some(Error::NotApplied { .. })) => self.stage,
            (Stage::Ordered(_), _) => Stage::Resolved,
            _ => Stage::Unordered,
        };
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.queue.update(|state, capacity, now| {
            if state.waiters.remove(&self.id).is_some() && self.ending == Some(Ending::Left) {
                self.queue.0.metrics.record_abandoned();
            }
            if let Some(ending) = self.ending {
                state.policy.end_wait(self.id, ending, capacity, now);
            }
            match self.stage {
                Stage::Unordered => state.policy.remove(self.id),
                Stage::Resolved => state.policy.resolve(self.id, now),
                Stage::Appending | Stage::Ordered(_) => {}
            }
        });
        let position = match self.stage {
            Stage::Unordered | Stage::Resolved => return,
            Stage::Appending => None,
            Stage::Ordered(position) => Some(position),
        };
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(erase(self.queue.clone().release_when_resolved(self.id, self.key, position)));
        }
    }
}
