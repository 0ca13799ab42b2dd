//! The proposal path: deduplicates a command, appends it to the log and waits until the local replica has
//! applied it. `submission` has the steps.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use decree_wire::command::{Identity, engine_source};
use decree_wire::document::capture::Cancellation;
use decree_wire::document::overload::Overload;
use decree_wire::heartbeat::{State, Trouble};
use decree_wire::position::{EngineName, Position};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::app::Outcome;
use crate::app::http::live::{LiveBody, LiveResponses};
use crate::app::speed::Speed;
use crate::log::Log;
use crate::replica::ports::backpressure::Queues;
use crate::replica::{self, KnownCommand, Progress};
use crate::scale::Scale;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::trace::Tracing;

pub mod acknowledgments;
pub mod barrier;
pub(crate) mod cancel;
mod deadline;
mod enrich;
mod error;
mod linger;
mod own_commands;
mod pending;
mod places;
mod queue;
mod rate_limit;
mod retry;
mod spans;
mod submission;
#[cfg(test)]
mod tests;
mod write_gate;

use acknowledgments::Acknowledgments;
use cancel::Canceler;
pub use deadline::DEFAULT_WAIT;
pub(crate) use deadline::MAX_WAIT;
pub(crate) use deadline::Renewals;
pub(crate) use enrich::{Enrich, Failure};
pub use error::Error;
use linger::Linger;
pub(crate) use own_commands::OwnCommands;
use pending::PendingCommands;
use places::Places;
pub use queue::MAX_PENDING;
use queue::Queue;
pub(crate) use rate_limit::RateLimit;
pub(crate) use write_gate::WriteGate;

/// Maximum number of pending proposals that are being enriched, so that slow upstreams leave room for others.
const MAX_ENRICHING: usize = MAX_PENDING / 2;
/// Maximum payload size, unless the class sets `replicate.maxBodySize`.
pub(crate) const MAX_PAYLOAD: usize = decree_wire::document::proxy::DEFAULT_MAX_BODY;
/// Time that a newly opened replica gets to find its log before the log counts as unavailable.
const FIND_LOG_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for looking up a command in the journal, which may be on a slow disk.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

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
    /// The hash that identifies the client. Only the same one gets the outcome of an earlier request.
    pub(crate) caller: Option<bytes::Bytes>,
    /// Set by the proposal if an earlier request had committed the command through this agent.
    pub(crate) is_retry: bool,
    /// The client has not said how long it waits.
    pub(crate) has_default_wait: bool,
    /// The request holds memory that is reserved for those that do not wait in the queue.
    pub(crate) uses_reserve: bool,
    /// What the request's rule cancels.
    pub(crate) cancellation: Cancellation,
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
    scale: Scale,
    places: Places,
    enriching: Places,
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
    own_commands: OwnCommands,
    acknowledgments: Option<Acknowledgments>,
    canceler: Option<Canceler>,
    queue: Queue,
    /// `None` without `spec.overload`.
    overload: watch::Receiver<Option<Overload>>,
    /// The position after this agent's latest command. The replica learns the log's end later.
    appended_end: AtomicU64,
}

impl Proposer {
    /// Creates a proposer that appends to `log` and gets outcomes from `replica`. `version` is the command
    /// version that the application supports. Canceling `cancel_waits` aborts every wait for an outcome.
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
            queue: Queue::new(
                1,
                Speed::default(),
                replica.clone(),
                metrics.queue().clone(),
                cancel_waits.clone(),
            ),
            overload: watch::Sender::default().subscribe(),
            appended_end: AtomicU64::new(0),
            scale: replica.log().scale(),
            replica,
            metrics,
            places: Places::default(),
            enriching: Places::default(),
            cancel_waits,
            pending: PendingCommands::default(),
            linger: Linger::default(),
            quota: RateLimit::default(),
            tracing: Tracing::default(),
            queues: Queues::default(),
            live_responses: LiveResponses::default(),
            gate: WriteGate::default(),
            renewals: Renewals::default(),
            own_commands: OwnCommands::default(),
            acknowledgments: None,
            canceler: None,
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

    /// Lets this pod be the first to claim the recorded calls of its commands.
    pub(crate) fn with_own_commands(self, own_commands: OwnCommands) -> Self {
        Self { own_commands, ..self }
    }

    /// Tells reads about this agent's commands and responses.
    pub(crate) fn with_acknowledgments(self, acknowledgments: Acknowledgments) -> Self {
        Self { acknowledgments: Some(acknowledgments), ..self }
    }

    pub(crate) fn with_canceler(self, canceler: Canceler) -> Self {
        Self { canceler: Some(canceler), ..self }
    }

    /// Cancels an unfinished command, and returns its position.
    pub(crate) async fn cancel(&self, id: String, source: Option<String>) -> Result<Position, cancel::Error> {
        self.require_active().map_err(|error| cancel::Error::Unavailable(error.to_string()))?;
        let identity = Identity { source: source.unwrap_or_else(|| self.default_source()), id };
        self.canceler.as_ref().ok_or(cancel::Error::NoCalls)?.cancel(&identity).await
    }

    /// Sets the queue's settings, the maximum number of commands in a delivery, and where it learns their speed.
    pub(crate) fn with_queue(
        self,
        overload: watch::Receiver<Option<Overload>>,
        batch: usize,
        speed: Speed,
    ) -> Self {
        let metrics = self.metrics.queue().clone();
        let queue = Queue::new(batch, speed, self.replica.clone(), metrics, self.cancel_waits.clone());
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
    pub fn outstanding(&self) -> usize {
        self.places.taken()
    }

    /// The limit on pending proposals, without the reserve.
    pub(crate) fn max_pending(&self) -> usize {
        MAX_PENDING + self.scale.extra()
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

    /// The end of the log, as far as the replica or this agent's own appends have shown it.
    fn known_end(&self) -> Position {
        self.head().max(Position(self.appended_end.load(Ordering::Relaxed)))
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
            (Some(known), _) => {
                self.acknowledge(&identity.id, known.position).await?;
                CommandState::Applied(known)
            }
            (None, Some(position)) => CommandState::Ordered(position),
            (None, None) => CommandState::Unknown,
        })
    }

    /// Makes later reads at every agent wait for the command at `position`, whose outcome a client is about to get.
    async fn acknowledge(&self, id: &str, position: Position) -> Result<(), Error> {
        match &self.acknowledgments {
            Some(acknowledgments) if !acknowledgments.acknowledge(position).await => {
                let why =
                    "it is applied here, but the log is unavailable, so other agents' reads could miss it";
                Err(Error::NotApplied { id: id.to_owned(), position, why: why.into() })
            }
            Some(_) | None => Ok(()),
        }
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
