//! What the class has recorded about a command: its calls to upstreams, and how its own response ends.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::delivery::Place;
use decree_wire::position::Position;
use tokio::time::Instant;

use crate::protocol::calls::records::Responses;
use crate::protocol::calls::span::CallSpan;
use crate::protocol::calls::{FailedCall, Recording};
use crate::protocol::note::StreamStop;

#[async_trait]
pub(crate) trait RecordedCalls: Send + Sync + fmt::Debug {
    /// Starts the delivery of a command, unless it has no recorded upstreams.
    fn begin_delivery(
        self: Arc<Self>,
        place: Place<'_>,
        recording: Recording<'_>,
    ) -> Option<Box<dyn DeliveryCalls>>;

    /// When the command at `position` last waited for a call. `None` means the only command in delivery.
    fn last_wait(&self, position: Option<Position>) -> Option<Instant>;

    /// Whether the response with `status` that the application has just aborted is the outcome of the command at
    /// `position`. `has_survived` tells whether the instance that aborted it is still listening.
    async fn is_abort_final(
        &self,
        position: Position,
        status: u16,
        recording: Recording<'_>,
        has_survived: &(dyn Fn() -> bool + Sync),
    ) -> bool;

    /// Breaks the recorded streams of the command at `position` in the log, including those that begin later.
    async fn break_streams(&self, position: Position) -> Infallible;

    /// The records, through the reader that deliveries share.
    fn records(&self) -> &dyn CallRecords;

    /// The records, through a new reader, so that a look at old commands delays no delivery.
    fn open_records(&self) -> Box<dyn CallRecords>;
}

/// The calls of one command, over all its attempts. Dropping it ends their waits.
#[async_trait]
pub(crate) trait DeliveryCalls: Send + Sync + fmt::Debug {
    /// Waits until the log says which calls the next attempt repeats. Never completes once the sidecar is stopping.
    async fn prepare_attempt(&self);

    /// Completes with a reason when the sidecar cuts the calls.
    async fn interrupted(&self) -> &'static str;

    /// Attributes the application's calls to this command, until [`Self::close`].
    fn open(&self);

    fn close(&self);

    /// The command has made its last call in this replica.
    fn finish(&self);

    /// Keeps the calls open after the command's final response, for as long as `handler` runs.
    fn extend(&self, handler: Arc<dyn RunningHandler>);

    /// Follows what other agents do with the calls, also after this is dropped. `None` if a snapshot has them.
    fn watch(&self) -> Option<Arc<dyn CallWatch>>;

    /// Whether a cancellation has reached this attempt, so that even a status that is usually retried is the outcome.
    async fn is_rejection_final(&self) -> bool;

    /// When the command last waited for a call. That is now if it still does.
    fn last_wait(&self) -> Option<Instant>;

    /// A call that has got no recorded response since this was last asked.
    fn take_missing(&self) -> Option<MissingCall>;

    /// Ends an attempt, and prepares for another.
    fn end_attempt(&self, has_responded: bool) -> AttemptCalls;

    /// Completes once the attempt after `failure` needs no backoff, because some agent has begun it, or the command is canceled.
    async fn retried(&self, failure: &FailedCall);
}

/// A handler that goes on after its response.
pub(crate) trait RunningHandler: Send + Sync + fmt::Debug {
    fn has_ended(&self) -> bool;
}

/// The calls of a command that makes no more in this replica.
#[async_trait]
pub(crate) trait CallWatch: Send + Sync + fmt::Debug {
    /// Reads the log until the calls are closed. That also updates the activity of every other watch.
    async fn read_until_closed(&self);

    fn activity(&self) -> CallActivity;
}

/// What the log has shown so far about a command's calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CallActivity {
    /// The last claim, renewal or response.
    pub(crate) last_note: Option<Position>,
    /// Another agent has made a call that this replica's application has not.
    pub(crate) has_missed_call: bool,
    pub(crate) is_closed: bool,
}

/// Each method waits until the log has the answer, and returns `None` if that part of the log is gone.
#[async_trait]
pub(crate) trait CallRecords: Send + Sync {
    /// All responses of a command that has been applied.
    async fn responses(&self, command: Position, span: CallSpan) -> Option<Responses>;

    /// The status of the command's outcome, if that is an aborted response.
    async fn aborted_status(&self, command: Position) -> Option<Option<u16>>;

    /// Where to stop the command's response. Also `None` if a replica has read it to its end, which a history record
    /// shows by coming first.
    async fn stream_stop(&self, command: Position) -> Option<StreamStop>;
}

/// What the calls of an attempt contributed to its result.
#[derive(Debug, Default)]
pub(crate) struct AttemptCalls {
    pub(crate) failure: Option<FailedCall>,
    pub(crate) waited: Duration,
}

/// Why a call got no recorded response.
#[derive(Debug)]
pub(crate) enum MissingCall {
    /// For this reason, the application has seen a failure that the log does not have. It must be rebuilt.
    Lost(&'static str),
    /// The command made no such call when it was first applied.
    NotRecorded {
        /// Says which call, and how it differs.
        call: String,
    },
}

impl AttemptCalls {
    /// The part of an attempt's duration that its calls do not explain. A failed call explains all of it, because
    /// clients sleep between their own retries.
    pub(crate) fn unexplained(&self, took: Duration) -> Duration {
        if self.failure.is_some() { Duration::ZERO } else { took.saturating_sub(self.waited) }
    }
}
