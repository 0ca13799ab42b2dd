//! The proposal path: deduplicates a command, appends it to the log and waits until the local replica has
//! applied it.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use decree_wire::command::{Command, Fingerprint, Identity, engine_source};
use decree_wire::document::extensions::Overload;
use decree_wire::heartbeat::{State, Trouble, reason};
use decree_wire::position::{EngineName, Position};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::app::Outcome;
use crate::app::http::live::{LiveBody, LiveResponse, LiveResponses};
use crate::log::{self, Log, NewEntry};
use crate::replica::ports::backpressure::Queues;
use crate::replica::{self, KnownCommand, Progress, Resolution};
use crate::telemetry::metrics::queue::Refusal;
use crate::telemetry::metrics::{Metrics, ProposalResult};
use crate::telemetry::trace::{Span, Tracing};

pub mod barrier;
mod deadline;
mod enrich;
mod error;
mod linger;
mod pending;
mod queue;
mod rate_limit;
mod retry;
mod spans;
#[cfg(test)]
mod tests;
mod write_gate;

use deadline::Deadline;
pub(crate) use deadline::Renewals;
pub use deadline::{DEFAULT_WAIT, MAX_WAIT};
pub(crate) use enrich::{Enrich, Failure};
pub use error::Error;
use linger::Linger;
use pending::{PendingCommands, PendingKey};
use queue::{Queue, Stage, Ticket};
pub(crate) use rate_limit::RateLimit;
use retry::Retry;
pub(crate) use write_gate::WriteGate;
use write_gate::WritePermit;

/// Maximum number of pending proposals. Their total size is limited by [`BodyBudget`](crate::server::body::BodyBudget).
pub const MAX_PENDING: usize = 512;
/// Further pending proposals, only for idle keys and for requests that bypass the queue.
const RESERVED_PENDING: usize = 64;
/// The protocol level from which the queue is on by default. It drops a request whose client leaves, and programs that
/// were written before it may rely on such a request being ordered.
const QUEUE_LEVEL: u32 = 21;
/// Where a command that is not ordered yet stands in relation to recorded calls.
const AFTER_ALL: Position = Position(u64::MAX);
/// Maximum number of pending proposals that are being enriched, so that slow upstreams leave room for others.
const MAX_ENRICHING: usize = MAX_PENDING / 2;
/// Maximum payload size, unless the class sets `replicate.maxBodySize`.
pub const MAX_PAYLOAD: usize = decree_wire::document::proxy::DEFAULT_MAX_BODY;
/// Time that a newly opened replica gets to find its log before the log counts as unavailable.
const FIND_LOG_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for looking up a command in the journal, which may be on a slow disk.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before retrying an append whose result is unknown.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// What a client waits for, with the timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Wait until this agent has applied the command.
    Applied(Duration),
    /// Wait until the command is durably committed.
    Ordered(Duration),
}

impl Wait {
    fn limit(self) -> Duration {
        match self {
            Self::Applied(limit) | Self::Ordered(limit) => limit.min(MAX_WAIT),
        }
    }
}

/// The result of a successful proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProposalResponse {
    /// The command's id, either supplied by the client or generated.
    pub id: String,
    /// The command's position in the log.
    pub position: Position,
    /// The application's response. `None` if the client waited only for the commit.
    pub outcome: Option<Outcome>,
    /// Whether the command was already in the log.
    pub duplicate: bool,
}

/// The start of a response that the application is still producing.
#[derive(Debug)]
pub(crate) struct StreamedResponse {
    /// Its outcome has no body.
    pub(crate) head: ProposalResponse,
    pub(crate) body: LiveBody,
}

/// Where to send a [`StreamedResponse`], if the client can receive one.
type OnStream = Option<oneshot::Sender<StreamedResponse>>;

/// What the proxy and a proposal tell each other.
#[derive(Debug, Default)]
pub(crate) struct Proxied {
    pub(crate) on_stream: OnStream,
    /// Where a retired agent says that it has committed the command.
    pub(crate) committed: Option<Position>,
    /// Set by the proposal if an earlier request had committed the command through this agent.
    pub(crate) is_retry: bool,
    /// The client has not said how long it waits.
    pub(crate) has_default_wait: bool,
    /// The request holds memory that is reserved for those that do not wait in the queue.
    pub(crate) uses_reserve: bool,
}

/// The state of a command as known to this agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandState {
    /// Never proposed, still in flight, or older than the deduplication window.
    Unknown,
    /// Committed through this agent but not yet applied by it.
    Ordered(Position),
    /// Applied by this agent.
    Applied(KnownCommand),
}

/// Proposes commands for one engine.
#[derive(Debug)]
pub struct Proposer {
    /// Default `source` for commands that have none.
    source: String,
    /// The agent's class, which every command names.
    class: Option<String>,
    version: u32,
    log: Arc<dyn Log>,
    replica: replica::Handle,
    progress: watch::Receiver<Progress>,
    metrics: Metrics,
    permits: Semaphore,
    enriching: Semaphore,
    /// Canceled when no more outcomes can arrive: the agent is shutting down and the application has stopped.
    cancel_waits: CancellationToken,
    pending: PendingCommands,
    linger: Linger,
    quota: RateLimit,
    tracing: Tracing,
    queues: Queues,
    live_responses: LiveResponses,
    gate: WriteGate,
    renewals: Renewals,
    queue: Queue,
    /// `None` without `spec.overload`.
    overload: watch::Receiver<Option<Overload>>,
    /// The position after this agent's latest command. The replica learns the log's end later.
    appended_end: AtomicU64,
}

impl Proposer {
    /// Creates a proposer that appends to `log` and gets outcomes from `replica`. `version` is the command
    /// version that the application supports. Canceling `cancel_waits` aborts every wait for an outcome.
    #[must_use]
    pub fn new(
        engine: EngineName,
        version: u32,
        log: Arc<dyn Log>,
        replica: replica::Handle,
        metrics: Metrics,
        cancel_waits: CancellationToken,
    ) -> Self {
        Self {
            source: engine_source(&engine),
            class: None,
            version,
            log,
            progress: replica.progress(),
            queue: Queue::new(1, replica.clone(), metrics.clone(), cancel_waits.clone()),
            overload: watch::Sender::default().subscribe(),
            appended_end: AtomicU64::new(0),
            replica,
            metrics,
            permits: Semaphore::new(MAX_PENDING + RESERVED_PENDING),
            enriching: Semaphore::new(MAX_ENRICHING),
            cancel_waits,
            pending: PendingCommands::default(),
            linger: Linger::default(),
            quota: RateLimit::default(),
            tracing: Tracing::default(),
            queues: Queues::default(),
            live_responses: LiveResponses::default(),
            gate: WriteGate::default(),
            renewals: Renewals::default(),
        }
    }

    /// Makes proposals subject to `quota` and to the backlog of `queues`, and traces them.
    pub(crate) fn with(self, quota: RateLimit, tracing: Tracing, queues: Queues) -> Self {
        Self { quota, tracing, queues, ..self }
    }

    /// Sets where responses are announced while they are being received.
    pub(crate) fn with_live_responses(self, live_responses: LiveResponses) -> Self {
        Self { live_responses, ..self }
    }

    /// Marks every command as sent to `class`, even while it has no filter. One may take effect before the command does.
    pub(crate) fn with_class(self, class: String) -> Self {
        Self { class: Some(class), ..self }
    }

    /// Makes new commands pass `gate`.
    pub(crate) fn with_gate(self, gate: WriteGate) -> Self {
        Self { gate, ..self }
    }

    /// Lets recorded calls extend the default wait.
    pub(crate) fn with_renewals(self, renewals: Renewals) -> Self {
        Self { renewals, ..self }
    }

    /// Sets the queue's settings, and the maximum number of commands in a delivery.
    pub(crate) fn with_queue(self, overload: watch::Receiver<Option<Overload>>, batch: usize) -> Self {
        let queue = Queue::new(batch, self.replica.clone(), self.metrics.clone(), self.cancel_waits.clone());
        Self { queue, overload, ..self }
    }

    /// The number of pending proposals that wait in the queue.
    pub(crate) fn queued(&self) -> usize {
        self.queue.waiting()
    }

    pub(crate) fn overload_warning(&self) -> Option<Trouble> {
        self.queue.warning()
    }

    /// The number of pending proposals.
    #[must_use]
    pub fn outstanding(&self) -> usize {
        MAX_PENDING + RESERVED_PENDING - self.permits.available_permits()
    }

    /// Proposes a command. Fills in the id and source if they are missing, and sets the head and version.
    ///
    /// # Errors
    /// See [`Error`]. After a timeout (504), it is safe to retry with the same id.
    pub async fn propose(&self, command: Command, wait: Wait) -> Result<ProposalResponse, Error> {
        let proxied = &mut Proxied::default();
        let result = self.propose_up_to::<Infallible>(MAX_PAYLOAD, command, wait, proxied, None).await;
        result.map_err(|Failure::Proposal(error)| error)
    }

    /// Like [`Self::propose`], with another limit on the payload's size.
    ///
    /// If the application streams its response, `on_stream` receives it before this returns. The timeout in `wait` then
    /// no longer applies. It also does not include the time that `enrich` takes.
    pub(crate) async fn propose_up_to<E: Send>(
        &self,
        limit: usize,
        mut command: Command,
        wait: Wait,
        proxied: &mut Proxied,
        enrich: Option<&mut dyn Enrich<Error = E>>,
    ) -> Result<ProposalResponse, Failure<E>> {
        let started = Instant::now();
        let mut span = spans::start(&self.tracing, &mut command);
        let retry = Retry::of(&command);
        let mut ticket = None;
        let mut result = match command.payload.len() {
            size if size > limit => Err(Error::TooLarge(format!("{size} bytes exceed the limit of {limit}"))),
            _ => match self.submit(command, wait, span.as_ref(), proxied, enrich, &mut ticket).await {
                Ok(response) => Ok(response),
                Err(Failure::Proposal(error)) => Err(error),
                Err(failure @ Failure::Enrichment(_)) => {
                    if let Some(ticket) = ticket {
                        ticket.finish(None);
                    }
                    self.metrics.record_proposal(ProposalResult::Refused, started.elapsed());
                    if let Some(span) = &mut span {
                        span.fail(&"the command could not be enriched");
                    }
                    return Err(failure);
                }
            },
        };
        if let Some(ticket) = ticket {
            ticket.finish(result.as_ref().err());
        }
        if let Some(retry) = retry {
            result = self.resolve_retry(&retry, result).await;
        }
        let result = result.and_then(require_body);
        if let Ok(ProposalResponse { position, outcome: Some(_), .. }) = &result {
            self.replica.history().acknowledge(*position);
        }
        self.metrics.record_proposal(metric_result(&result), started.elapsed());
        if let Some(span) = span {
            spans::end(span, result.as_ref().map(|response| (response.id.as_str(), response.position)));
        }
        Ok(result?)
    }

    /// Sets `ticket` if the command passes through the queue.
    async fn submit<E: Send>(
        &self,
        mut command: Command,
        wait: Wait,
        span: Option<&Span>,
        proxied: &mut Proxied,
        enrich: Option<&mut dyn Enrich<Error = E>>,
        ticket: &mut Option<Ticket>,
    ) -> Result<ProposalResponse, Failure<E>> {
        let mut deadline = Instant::now() + wait.limit();
        let _permit = self.permits.try_acquire().map_err(|_| self.queue.refuse(Refusal::Full))?;
        proxied.uses_reserve |= self.outstanding() > MAX_PENDING;
        if let Wait::Applied(_) = wait
            && let Some(release) = self.linger.release_time(self.backlog())
            // With keys, a new command need not wait for the backlog.
            && !self.replica.log().has_keys()
        {
            sleep_until(release.min(deadline)).await;
        }
        if !self.replica.log().has_settings() {
            // The default source is part of the identity, and an import may replace it.
            self.require_following(deadline).await?;
        }
        // A generated id cannot be a duplicate.
        let has_client_id = command.id.is_some();
        let identity = self.fill_identity(&mut command);
        if let Some(position) = proxied.committed
            && has_client_id
        {
            let on_stream = proxied.on_stream.take();
            let until = Deadline::new(deadline, proxied.has_default_wait);
            Box::pin(self.wait_for_original(&command, &identity.id, position, until, on_stream)).await?;
            // A stream or a recorded call may have outlasted the deadline.
            deadline = deadline.max(Instant::now() + LOOKUP_TIMEOUT);
        }
        if has_client_id && let Some(known) = self.look_up(&identity, deadline).await? {
            let response = resolve_duplicate(command.fingerprint(), identity.id, known)?;
            return Ok(ProposalResponse {
                duplicate: proxied.committed != Some(response.position),
                ..response
            });
        }
        self.require_following(deadline).await?;
        // A retry of a command that this agent has committed but not yet applied needs no second entry.
        let key = self.pending.key(&identity, &command);
        let find_ordered =
            || if has_client_id { self.pending.find_identical(key, self.next()) } else { None };
        let mut ordered = find_ordered();
        // Only new entries count, so a client can always fetch the outcome of a retried command.
        if ordered.is_none() {
            *ticket = self.admit(&command, wait, deadline, proxied, enrich.is_some())?;
        }
        let mut append_deadline = deadline;
        if let Some(ticket) = ticket.as_mut().filter(|ticket| ticket.is_queued()) {
            let until = Deadline::new(deadline, proxied.has_default_wait);
            append_deadline = Box::pin(self.wait_for_turn(ticket, until)).await?;
            // Another attempt may have been ordered meanwhile.
            if has_client_id && let Some(known) = self.look_up(&identity, append_deadline).await? {
                return Ok(resolve_duplicate(command.fingerprint(), identity.id, known)?);
            }
            ordered = find_ordered();
        }
        let head = self.head();
        command.head = Some(head);
        command.version = Some(self.proposal_version());
        let (position, duplicate, retried) = match ordered {
            Some(position) => {
                if let Some(ticket) = ticket.take() {
                    ticket.finish(None);
                }
                (position, true, false)
            }
            None => {
                let _write = self.begin_write()?;
                if let Some(enrich) = enrich {
                    let elapsed = Box::pin(self.enrich(&mut command, enrich, ticket.as_mut())).await?;
                    deadline += elapsed;
                    append_deadline += elapsed;
                }
                if let Some(class) = &self.class {
                    command.set_proposing_class(class.clone());
                }
                let span = span.and_then(|span| spans::start_append(span, &mut command));
                if let Some(ticket) = ticket {
                    ticket.advance(Stage::Appending);
                }
                let appended = self.append(command, &identity, key, append_deadline).await;
                if let Some(span) = span {
                    spans::end_append(span, appended.as_ref().map(|(position, _)| *position));
                }
                let (position, retried) = appended?;
                if let Some(ticket) = ticket {
                    ticket.advance(Stage::Ordered(position));
                }
                (position, false, retried)
            }
        };
        match wait {
            Wait::Ordered(_) => Ok(ProposalResponse { id: identity.id, position, outcome: None, duplicate }),
            Wait::Applied(_) => {
                let committed = Instant::now();
                proxied.is_retry = duplicate;
                if duplicate {
                    proxied.on_stream = None;
                }
                let on_stream = proxied.on_stream.take();
                let until = Deadline::new(deadline, proxied.has_default_wait);
                let response =
                    self.wait_until_applied(identity.id, position, until, on_stream, ticket.as_mut()).await?;
                self.linger.observe(committed.elapsed());
                // A client that sent the command once must not see `duplicate` because of an internal retry.
                // Retries made here are tracked. The log's client retries silently, which can be inferred
                // only for a generated id, since no other client can use that id.
                let is_internal_retry = !has_client_id || retried && response.position >= head;
                Ok(ProposalResponse {
                    duplicate: duplicate || response.duplicate && !is_internal_retry,
                    ..response
                })
            }
        }
    }

    /// Checks a new command against the limits on arrivals. Returns its ticket, unless it bypasses the queue.
    fn admit(
        &self,
        command: &Command,
        wait: Wait,
        deadline: Instant,
        proxied: &Proxied,
        is_enriched: bool,
    ) -> Result<Option<Ticket>, Error> {
        // A write that would be refused anyway neither waits nor uses the quota.
        drop(self.begin_write()?);
        let overload = *self.overload.borrow();
        if let Wait::Ordered(_) = wait
            && let Some(limit) = overload.and_then(|overload| overload.max_async_backlog)
            && self.unprocessed_entries() >= limit
        {
            return Err(self.queue.refuse(Refusal::AsyncBacklog));
        }
        self.quota.admit(command)?;
        let has_queue =
            overload.map_or_else(|| self.replica.log().level() >= QUEUE_LEVEL, |overload| overload.queue);
        match wait {
            Wait::Applied(_) if has_queue => self
                .queue
                .join(command, deadline, proxied.has_default_wait, is_enriched, proxied.uses_reserve)
                .map(Some),
            Wait::Applied(_) if proxied.uses_reserve => Err(self.queue.refuse(Refusal::Full)),
            Wait::Applied(_) | Wait::Ordered(_) => Ok(None),
        }
    }

    /// Waits in the queue. Returns the deadline, which recorded calls may have extended.
    async fn wait_for_turn(&self, ticket: &mut Ticket, until: Deadline) -> Result<Instant, Error> {
        ticket.wait(until.passed(AFTER_ALL, &self.renewals)).await?;
        let deadline = until.current(AFTER_ALL, &self.renewals);
        // A request that arrived before a rebuild waits through it, as it would in the log.
        if self.progress.borrow().state != State::Rebuilding {
            self.require_following(deadline).await?;
        }
        Ok(deadline)
    }

    /// Passes the write gate, unless the engine takes no writes at present.
    fn begin_write(&self) -> Result<WritePermit<'_>, Error> {
        let permit = self.gate.enter().map_err(Error::NotFollowing)?;
        if self.replica.log().is_read_only() {
            return Err(Error::NotFollowing(write_gate::read_only()));
        }
        self.queues.refusal().map_or(Ok(permit), |what| Err(Error::Busy { what }))
    }

    fn unprocessed_entries(&self) -> u64 {
        let end = self.head().0.max(self.appended_end.load(Ordering::Relaxed));
        end.saturating_sub(self.next().0)
    }

    /// Waits for the entry at `position`, so that `command` is not enriched and appended again. The position is not
    /// trusted: the caller looks the outcome up by ID, and a response is streamed only to an identical request.
    async fn wait_for_original(
        &self,
        command: &Command,
        id: &str,
        position: Position,
        deadline: Deadline,
        mut on_stream: OnStream,
    ) -> Result<(), Error> {
        let streams = tokio::select! {
            biased;
            _ = self.replica.resolved(position) => false,
            () = self.cancel_waits.cancelled() => false,
            () = deadline.passed(position, &self.renewals) => false,
            live = self.live_responses.wait_for(position, id) => live.is_for(command),
        };
        if !streams {
            on_stream = None;
        }
        match self.wait_until_applied(id.to_owned(), position, deadline, on_stream, None).await {
            Err(error @ Error::NotApplied { .. }) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Enriches an admitted command. Returns how long that took.
    async fn enrich<E: Send>(
        &self,
        command: &mut Command,
        enrich: &mut dyn Enrich<Error = E>,
        ticket: Option<&mut Ticket>,
    ) -> Result<Duration, Failure<E>> {
        let busy = Error::Busy { what: "too many commands are waiting for upstreams" };
        let _slot = self.enriching.try_acquire().map_err(|_| busy)?;
        let started = Instant::now();
        let size = command.payload.len();
        let original = command.fingerprint();
        let enrichment = self.cancel_waits.run_until_cancelled(enrich.enrich(command));
        let enriched = match &ticket {
            Some(ticket) => ticket.suspend_during(enrichment).await,
            None => enrichment.await,
        };
        enriched.ok_or(Error::Draining)?.map_err(Failure::Enrichment)?;
        command.mark_enriched(original);
        if let Some(ticket) = ticket {
            ticket.resume(command);
        }
        self.quota.charge(command.payload.len().saturating_sub(size));
        // The log has grown meanwhile, and a command whose head is too old is void.
        command.head = Some(self.head());
        Ok(started.elapsed())
    }

    /// The number of pending proposals that wait for the log or the replica.
    fn backlog(&self) -> usize {
        self.outstanding().saturating_sub(MAX_ENRICHING - self.enriching.available_permits())
    }

    /// Adjusts the result of a command that may be a retry: an upload may have a new boundary, and the client may have
    /// other credentials.
    async fn resolve_retry(
        &self,
        retry: &Retry,
        result: Result<ProposalResponse, Error>,
    ) -> Result<ProposalResponse, Error> {
        let mut response = match (result, &retry.upload) {
            (Err(Error::Reused { id, of }), Some(upload)) => self.resolve_upload(upload, id, of).await?,
            (result, _) => result?,
        };
        if let Some(outcome) = &mut response.outcome {
            retry.withhold_foreign_cookies(outcome);
        }
        Ok(response)
    }

    /// Returns the outcome of the command at `of`, if `upload` differs from it only in its multipart boundary. No
    /// replica delivers such a retry, because all of them see a reused id.
    async fn resolve_upload(
        &self,
        upload: &Command,
        id: String,
        of: Position,
    ) -> Result<ProposalResponse, Error> {
        let identity =
            Identity { source: upload.source.clone().unwrap_or_else(|| self.default_source()), id };
        let Ok(known) = timeout(LOOKUP_TIMEOUT, self.replica.known(&identity)).await else {
            return Err(Error::Busy { what: "the journal is slow" });
        };
        let comparable = known?.and_then(|known| {
            Some((retry::fingerprint_with_original_boundary(upload, known.outcome.as_ref()?)?, known))
        });
        match comparable {
            Some((fingerprint, known)) => resolve_duplicate(fingerprint, identity.id, known),
            None => Err(Error::Reused { id: identity.id, of }),
        }
    }

    /// Looks for an earlier command with this identity in the journal. On a timeout, deduplication is left to
    /// the apply loop.
    async fn look_up(&self, identity: &Identity, deadline: Instant) -> Result<Option<KnownCommand>, Error> {
        let limit = deadline.min(Instant::now() + LOOKUP_TIMEOUT);
        Ok(timeout_at(limit, self.replica.known(identity)).await.unwrap_or(Ok(None))?)
    }

    /// Fills in a missing id and source.
    fn fill_identity(&self, command: &mut Command) -> Identity {
        let id = command.id.get_or_insert_with(generate_id).clone();
        let source = command.source.get_or_insert_with(|| self.default_source()).clone();
        Identity { source, id }
    }

    fn default_source(&self) -> String {
        self.replica.log().imported_source().unwrap_or_else(|| self.source.clone())
    }

    /// The version to set on proposals, capped at the log's version as seen by the replica. Upgraded agents
    /// start before the version barrier that enables their version.
    fn proposal_version(&self) -> u32 {
        let log = self.progress.borrow().version;
        log.map_or(self.version, |log| log.min(self.version))
    }

    /// The highest known head of the log. Until the replica follows the log this is 0, which would make a
    /// command void.
    fn head(&self) -> Position {
        let progress = self.progress.borrow();
        // With only its own position as the head, an agent that lags far behind would propose void commands.
        let known = [progress.end, progress.went_to, progress.start_head];
        known.into_iter().flatten().fold(progress.next, Position::max)
    }

    fn require_active(&self) -> Result<(), Error> {
        self.replica
            .with_progress(error::inactive)
            .map_or(Ok(()), |trouble| Err(Error::NotFollowing(trouble)))
    }

    /// Fails unless the replica follows the log. Proposals at a halted replica would only time out. A waiting
    /// replica has not identified its log yet, but after a restart that takes only a moment, so wait briefly.
    async fn require_following(&self, deadline: Instant) -> Result<(), Error> {
        self.require_active()?;
        if self.progress.borrow().state == State::Waiting {
            let mut progress = self.progress.clone();
            let limit = deadline.min(Instant::now() + FIND_LOG_TIMEOUT);
            let _ = timeout_at(limit, progress.wait_for(|progress| progress.state != State::Waiting)).await;
        }
        let progress = self.progress.borrow();
        match progress.state {
            State::CatchingUp | State::Running | State::Draining => Ok(()),
            State::Halted | State::Waiting | State::Rebuilding => {
                Err(Error::NotFollowing(progress.trouble.clone().unwrap_or_else(|| Trouble {
                    reason: "WaitingForLog".into(),
                    message: "the log has not been found yet".into(),
                })))
            }
        }
    }

    /// Appends the command. Returns its position and whether the append was retried.
    ///
    /// The backend may fail before it acknowledges an append. Retrying is safe because entries with the same
    /// identity are deduplicated, so this retries until the deadline without involving the client.
    async fn append(
        &self,
        command: Command,
        identity: &Identity,
        key: PendingKey,
        deadline: Instant,
    ) -> Result<(Position, bool), Error> {
        let not_ordered = |why: String| Error::NotOrdered { id: identity.id.clone(), why };
        let entry = NewEntry::Command(command);
        let reached = self.next();
        // Set if an earlier attempt may have been committed.
        let mut unknown_result = None;
        loop {
            match timeout_at(deadline, self.log.append(&entry)).await {
                // Kafka producers address topics by name, so a recreated topic returns positions that were
                // already processed.
                Ok(Ok(position)) if position < reached => {
                    return Err(not_ordered(format!(
                        "the log was replaced: it assigned position {position}, but this agent has already \
                         reached {reached}"
                    )));
                }
                Ok(Ok(position)) => {
                    self.pending.insert(key, position, self.next());
                    self.appended_end.store(position.0 + 1, Ordering::Relaxed);
                    return Ok((position, unknown_result.is_some()));
                }
                Ok(Err(log::Error::Unknown(why))) => {
                    if !self.wait_before_retry(deadline).await {
                        return Err(not_ordered(why));
                    }
                    unknown_result = Some(why);
                }
                // This attempt failed, but an earlier one may still have been committed.
                Ok(Err(error)) if unknown_result.is_some() => return Err(not_ordered(error.to_string())),
                Ok(Err(error)) => return Err(append_error(identity, error)),
                Err(_) => {
                    return Err(not_ordered(unknown_result.unwrap_or_else(|| "the append timed out".into())));
                }
            }
        }
    }

    /// Waits for the retry delay. Returns `false` if the deadline passes or shutdown cancels the wait.
    async fn wait_before_retry(&self, deadline: Instant) -> bool {
        tokio::select! {
            biased;
            () = self.cancel_waits.cancelled() => false,
            paused = timeout_at(deadline, sleep(RETRY_DELAY)) => paused.is_ok(),
        }
    }

    async fn wait_until_applied(
        &self,
        id: String,
        position: Position,
        deadline: Deadline,
        on_stream: OnStream,
        ticket: Option<&mut Ticket>,
    ) -> Result<ProposalResponse, Error> {
        let resolution = tokio::select! {
            biased;
            resolution = self.replica.resolved(position) => resolution,
            () = self.wait_until_timeout(&id, position, deadline, on_stream, ticket) => {
                return Err(Error::NotApplied { id, position, why: self.waiting_for() });
            }
            () = self.cancel_waits.cancelled() => {
                let why = "this agent is shutting down; use another agent".into();
                return Err(Error::NotApplied { id, position, why });
            }
        };
        let resolution = match resolution {
            Ok(resolution) => resolution,
            // The outcome is unreadable, but the client can still be given the position.
            Err(error) => return Err(Error::NotApplied { id, position, why: error.to_string() }),
        };
        match resolution {
            Resolution::Applied { outcome } => {
                Ok(ProposalResponse { id, position, outcome: Some(outcome), duplicate: false })
            }
            Resolution::Duplicate { of, outcome: Some(outcome) } => {
                Ok(ProposalResponse { id, position: of, outcome: Some(outcome), duplicate: true })
            }
            Resolution::Duplicate { of, outcome: None } => Err(Error::Gone { id, of }),
            Resolution::Forgotten => Err(Error::Gone { id, of: position }),
            Resolution::Reused { of } => Err(Error::Reused { id, of }),
            Resolution::Void(why) if why == replica::READ_ONLY => {
                Err(Error::NotFollowing(write_gate::read_only()))
            }
            Resolution::Void(why) => Err(Error::Void { id, position, why }),
            Resolution::Skipped { of } => Err(Error::Skipped { id, of }),
            Resolution::Passed => {
                // There is no command at the returned position, so the append went to a different log than
                // the replica reads.
                Err(Error::NotOrdered { id, why: format!("there is no command at position {position}") })
            }
            Resolution::Halted(trouble) => Err(Error::NotApplied { id, position, why: trouble.message }),
            Resolution::TooManyWaiters => Err(Error::NotApplied {
                id,
                position,
                why: "too many requests are waiting for an outcome".into(),
            }),
        }
    }

    /// Completes when the client should stop waiting for the outcome. That is at `deadline`, unless a streamed response
    /// begins before it. The client then waits for as long as that delivery attempt can produce the outcome.
    async fn wait_until_timeout(
        &self,
        id: &str,
        position: Position,
        deadline: Deadline,
        on_stream: OnStream,
        ticket: Option<&mut Ticket>,
    ) {
        let passed = deadline.passed(position, &self.renewals);
        let Some(client) = on_stream else { return passed.await };
        let LiveResponse { head, mut body, max_duration, .. } = tokio::select! {
            biased;
            live = self.live_responses.wait_for(position, id) => live,
            () = passed => return,
        };
        let head = ProposalResponse { id: id.to_owned(), position, outcome: Some(head), duplicate: false };
        // Fails if the client has left.
        let _ = client.send(StreamedResponse { head, body: body.clone() });
        if let Some(ticket) = ticket {
            ticket.begin_response();
        }
        if timeout(max_duration + DEFAULT_WAIT, body.succeeds()).await == Ok(true) {
            sleep(DEFAULT_WAIT).await; // for the outcome to be recorded
        }
    }

    fn waiting_for(&self) -> String {
        let progress = self.progress.borrow();
        match &progress.trouble {
            Some(trouble) => trouble.message.clone(),
            None => format!("the next position to apply is {}", progress.next),
        }
    }

    /// Returns the state of a command as known to this agent.
    ///
    /// # Errors
    /// Fails if the replica's store cannot be read, or this agent's revision is not the active one.
    pub async fn command_state(&self, id: String, source: Option<String>) -> Result<CommandState, Error> {
        self.require_active()?;
        let identity = Identity { source: source.unwrap_or_else(|| self.default_source()), id };
        // Check pending commands first, so that one applied between the two lookups is found by the second.
        let ordered = self.pending.position(&identity);
        Ok(match (self.replica.known(&identity).await?, ordered) {
            (Some(known), _) => CommandState::Applied(known),
            (None, Some(position)) => CommandState::Ordered(position),
            (None, None) => CommandState::Unknown,
        })
    }

    /// The first position that the replica has not processed.
    fn next(&self) -> Position {
        self.progress.borrow().next
    }
}

/// An id for a command whose client sent none.
pub(crate) fn generate_id() -> String {
    uuid::Uuid::now_v7().to_string()
}

/// Maps the error of an append that the log definitely rejected.
fn append_error(identity: &Identity, error: log::Error) -> Error {
    match error {
        log::Error::TooLarge(why) => Error::TooLarge(why),
        log::Error::Full => Error::Busy { what: "the log's queue is full" },
        source => Error::Log { id: identity.id.clone(), source },
    }
}

/// Turns an outcome whose body was too large to retain into [`Error::Gone`]. The same goes for the retry of an aborted
/// response, because clients retry for as long as they get those.
fn require_body(response: ProposalResponse) -> Result<ProposalResponse, Error> {
    match &response.outcome {
        Some(outcome) if outcome.omitted.is_some() || response.duplicate && outcome.is_aborted() => {
            Err(Error::Gone { id: response.id, of: response.position })
        }
        Some(_) | None => Ok(response),
    }
}

fn resolve_duplicate(
    fingerprint: Fingerprint,
    id: String,
    known: KnownCommand,
) -> Result<ProposalResponse, Error> {
    let of = known.position;
    if known.fingerprint != fingerprint {
        return Err(Error::Reused { id, of });
    }
    match known.outcome {
        _ if known.skipped => Err(Error::Skipped { id, of }),
        Some(outcome) => Ok(ProposalResponse { id, position: of, outcome: Some(outcome), duplicate: true }),
        None => Err(Error::Gone { id, of }),
    }
}

fn metric_result(result: &Result<ProposalResponse, Error>) -> ProposalResult {
    match result {
        Ok(ProposalResponse { duplicate: true, .. }) => ProposalResult::Duplicate,
        Ok(ProposalResponse { outcome: Some(_), .. }) => ProposalResult::Applied,
        Ok(ProposalResponse { outcome: None, .. }) => ProposalResult::Ordered,
        Err(Error::NotOrdered { .. } | Error::NotApplied { .. }) => ProposalResult::Unknown,
        Err(Error::Busy { .. } | Error::OverQuota { .. }) => ProposalResult::OverQuota,
        Err(Error::NotFollowing(trouble)) if trouble.reason == reason::READ_ONLY => ProposalResult::Refused,
        Err(Error::Draining | Error::NotFollowing(_) | Error::Log { .. } | Error::Replica(_)) => {
            ProposalResult::Unavailable
        }
        Err(
            Error::TooLarge(_)
            | Error::Reused { .. }
            | Error::Gone { .. }
            | Error::Void { .. }
            | Error::Skipped { .. },
        ) => ProposalResult::Refused,
    }
}
