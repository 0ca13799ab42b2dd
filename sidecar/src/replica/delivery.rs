//! Gives commands to the application, and counts their failed attempts. A delivery in doubt is repeated only if the
//! command is idempotent.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::document::batch::BatchLimits;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::Position;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::core::policy::RetryPolicy;
use super::halt::{Backoff, Halt};
use super::schema::{Attempts, DeliveryIntent, FailedBatch};
use super::state::ReplicaState;
use super::status::publisher::Writer;
use super::status::{DeliveryStatus, Findings, Poison, Problem};
use super::{diagnosis, journal};
use crate::app::classify::DeliveryMode;
use crate::app::instance::InstanceId;
use crate::app::{App, DeliveryError, Outcome};
use crate::features::calls::Calls;
use crate::features::handover::Handover;
use crate::snapshot::manifest::Lineage;

mod batch;
pub(crate) mod batch_size;
mod connection;
pub(super) mod lanes;
mod recorded;
mod report;
mod single;
pub(crate) mod streams;

use batch_size::BatchSize;
use connection::{Connection, Peer};

/// Delivers commands over one connection, one at a time. Those that overlap each get a [`Lane`].
#[derive(Debug)]
pub(super) struct Dispatcher {
    app: Arc<dyn App>,
    connection: Connection,
    state: Arc<ReplicaState>,
    status: Writer<DeliveryStatus>,
    findings: Writer<Findings>,
    mode: DeliveryMode,
    pub(super) attempts: Attempts,
    /// A command that had failed attempts was applied or skipped, and the journal does not know that yet.
    has_cleared_attempts: bool,
    /// Set if the application takes batches. A single command is then a batch of one.
    pub(super) batch_size: Option<BatchSize>,
    pub(super) calls: Option<Arc<Calls>>,
    pub(super) handover: Option<Arc<Handover>>,
    /// Allows one more attempt at the poison command, beyond the attempt limit.
    extra_attempt: bool,
    /// The log's epochs, once it has been verified.
    pub(super) lineage: Option<Lineage>,
    lanes: Lanes,
    /// The position that it delivers, if it belongs to a lane.
    lane: Option<Position>,
}

#[derive(Debug, Default)]
struct Lanes {
    idle: Vec<Lane>,
    intent: Option<DeliveryIntent>,
    /// The number of started commands that have not ended, or are in doubt, and of those that are not idempotent.
    open: usize,
    unrepeatable: usize,
    /// The commands that have ended, and still count as in flight until the journal has them.
    ended: Vec<Position>,
}

/// The connection and the attempts of one command that overlaps others.
#[derive(Debug)]
pub(super) struct Lane {
    dispatcher: Box<Dispatcher>,
    is_idempotent: bool,
    rejections: u32,
}

impl Dispatcher {
    pub(super) fn new(
        app: Arc<dyn App>,
        state: Arc<ReplicaState>,
        status: Writer<DeliveryStatus>,
        findings: Writer<Findings>,
        mode: DeliveryMode,
        attempts: Attempts,
    ) -> Self {
        Self {
            connection: Connection::new(Arc::clone(&app), Arc::clone(&state)),
            app,
            state,
            status,
            findings,
            mode,
            attempts,
            has_cleared_attempts: false,
            batch_size: None,
            calls: None,
            handover: None,
            extra_attempt: false,
            lineage: None,
            lanes: Lanes::default(),
            lane: None,
        }
    }

    /// Restores the previous sidecar process's attempts. An unfinished delivery counts as a failed attempt.
    pub(super) fn resume(
        &mut self,
        intent: Option<&DeliveryIntent>,
        max_attempts: u32,
    ) -> Result<(), journal::Error> {
        self.publish_tally();
        if let Some(poison) = self.attempts.poisoned {
            self.report_poison(poison, false);
        }
        match intent {
            Some(intent) => self.count_in_doubt(intent, max_attempts),
            None => Ok(()),
        }
    }

    /// Drops the connection and forgets the instance behind it.
    pub(super) async fn disconnect(&mut self) {
        self.lanes.idle.clear();
        self.connection.close().await;
    }

    /// Fails if a handover keeps this agent from processing the entry at `position`.
    pub(super) fn check_handover(&self, position: Position) -> Result<(), Halt> {
        let limit = self.handover.as_ref().and_then(|handover| handover.view().limit());
        if limit.is_some_and(|limit| position >= limit) { Err(Halt::Handover) } else { Ok(()) }
    }

    /// The limits of the next batch, if the application takes batches.
    pub(super) fn batch_limits(&self) -> Option<BatchLimits> {
        self.batch_size.as_ref().map(BatchSize::limits)
    }

    /// Clears the failed attempts of an applied or skipped command.
    pub(super) fn clear_attempts(&mut self, position: Position) {
        self.has_cleared_attempts |= self.attempts.clear(position);
    }

    pub(super) fn has_cleared_attempts(&self) -> bool {
        self.has_cleared_attempts
    }

    /// Ends the halt for a poison command once the journal has recorded that it is passed.
    pub(super) fn attempts_saved(&mut self) {
        if std::mem::take(&mut self.has_cleared_attempts) && self.attempts.poisoned.is_none() {
            self.status.update(|status| status.poison = None);
        }
    }

    /// Prepares for a new instance, which has received nothing.
    pub(super) async fn start_rebuild(&mut self) {
        self.disconnect().await;
        // The new instance may contain a fix, unless the command itself caused the restart.
        if !self.state.in_doubt() {
            self.allow_extra_attempt();
        }
        self.attempts.tally.rebuilds += 1;
        if let Some(batch) = &mut self.attempts.batch {
            batch.received = false;
        }
    }

    /// Allows one more attempt at the poison command if every failure was a rejection. Returns whether it
    /// did.
    pub(super) fn allow_extra_attempt(&mut self) -> bool {
        self.extra_attempt = self.attempts.poisoned.is_some_and(|poison| self.attempts.only_rejected(poison));
        self.extra_attempt
    }

    /// Clears failed attempts at positions that the log lost (after `fork`, or all), and any halt that they
    /// caused.
    pub(super) fn forget_after(&mut self, fork: Option<Position>) {
        if self.attempts.forget_after(fork) {
            self.extra_attempt = false;
            self.status.update(|status| status.poison = None);
        }
    }

    /// Clears failed attempts at positions that a snapshot has passed, and any halt that they caused.
    pub(super) fn forget_up_to(&mut self, last: Position) {
        self.clear_in_flight();
        if self.attempts.forget_up_to(last) {
            self.extra_attempt = false;
            self.status.update(|status| status.poison = None);
        }
    }

    /// Waits until a healthy instance accepts connections, and returns it.
    pub(super) async fn wait_for_instance(&mut self, stop: &CancellationToken) -> Result<InstanceId, Halt> {
        let mut backoff = Backoff::default();
        loop {
            if let Some(instance) = self.connect(stop).await? {
                self.set_problem(None);
                return Ok(instance);
            }
            backoff.pause_for_listener(stop).await?;
        }
    }

    /// Reports the command at `position` as poison and describes why.
    fn report_poison(&self, position: Position, is_restoring: bool) -> Trouble {
        let trouble =
            diagnosis::poisoned(position, self.attempts.at(position), self.attempts.only_rejected(position));
        self.status.update(|status| {
            status.poison = Some(match status.poison {
                None | Some(Poison::InSnapshot(_)) if is_restoring => Poison::InSnapshot(position),
                _ => Poison::Halting(position, trouble.clone()),
            });
        });
        trouble
    }

    /// The instance behind the current connection.
    pub(super) fn connected(&self) -> Option<&InstanceId> {
        self.connection.instance.as_ref()
    }

    /// Connects to an instance that may receive the next command, if there is one yet.
    async fn connect(&mut self, stop: &CancellationToken) -> Result<Option<InstanceId>, Halt> {
        match self.connection.open(stop).await? {
            Peer::Ready(instance) => return Ok(Some(instance)),
            Peer::Pending => {}
            Peer::Unreachable(trouble) => self.set_problem(Some(Problem::Unreachable(trouble))),
        }
        Ok(None)
    }

    /// Records the intent, and that the application is at work.
    fn begin(&mut self, intent: &DeliveryIntent) -> Result<Instant, journal::Error> {
        self.state.journal.begin_delivery(intent)?;
        Ok(self.start_working())
    }

    fn start_working(&mut self) -> Instant {
        let is_silent = std::mem::take(&mut self.connection.is_silent);
        self.set_working(!is_silent);
        Instant::now()
    }

    /// Waits for the response while the connection stays open, and reports the delivery once it is overdue.
    async fn await_response<T>(&self, position: Position, pending: impl Future<Output = T>) -> T {
        let overdue_after = self.app.overdue_after();
        tokio::pin!(pending);
        let mut since = Some(Instant::now());
        while let Some(start) = since {
            if let Ok(response) = tokio::time::timeout_at(start + overdue_after, &mut pending).await {
                return response;
            }
            // The application is not late while it waits for a recorded call.
            since = self
                .calls
                .as_ref()
                .and_then(|calls| calls.last_wait(Some(position)))
                .filter(|wait| *wait > start);
        }
        let overdue = diagnosis::overdue(position, overdue_after);
        self.set_problem(Some(Problem::Overdue(overdue)));
        pending.await
    }

    /// Records a delivery in doubt. Returns `Ok` only if the command is idempotent and may be retried.
    fn in_doubt(
        &mut self,
        intent: &DeliveryIntent,
        policy: RetryPolicy<'_>,
        response: &Result<Outcome, DeliveryError>,
        took: Duration,
    ) -> Result<(), Halt> {
        if response.is_ok() {
            self.attempts.reject_late(intent.position);
        }
        let position = intent.position;
        let attempt = intent.attempt;
        let response = describe_result(response);
        tracing::warn!(%position, attempt, end = response, ?took, "a delivery is in doubt");
        self.connection.instance = None;
        self.set_problem(None);
        self.clear_in_flight();
        self.count_in_doubt(intent, policy.max_attempts)?;
        self.status.lock().recorded.begun = Some(intent.pending());
        if intent.idempotent { Ok(()) } else { Err(Halt::StateUnknown) }
    }

    /// Counts a delivery in doubt as a failed attempt, and halts at once if it was the last. A batch is only
    /// remembered.
    fn count_in_doubt(&mut self, intent: &DeliveryIntent, max_attempts: u32) -> Result<(), journal::Error> {
        let is_counted = match intent.batch_end {
            Some(_) => self.attempts.is_in_failed_batch(intent.position),
            None => self.attempts.at(intent.position) >= intent.attempt,
        };
        if is_counted {
            return Ok(()); // when it ended, or at an earlier start
        }
        self.attempts.tally.doubts += 1;
        if let Some(last) = intent.batch_end {
            self.attempts.batch = Some(FailedBatch { positions: intent.position..=last, received: true });
            if let Some(batch_size) = &mut self.batch_size {
                batch_size.halve();
            }
        }
        let poison =
            intent.batch_end.is_none() && self.attempts.fail(intent.position, intent.attempt, max_attempts);
        self.state.journal.save_attempts(&self.attempts)?;
        self.publish_tally();
        if poison {
            self.report_poison(intent.position, false);
        }
        Ok(())
    }
}

/// Describes the result of a delivery for messages.
fn describe_result(response: &Result<Outcome, DeliveryError>) -> String {
    match response {
        Ok(outcome) => format!("it responded with status {}", outcome.status),
        Err(error) => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::State;

    use super::*;
    use crate::app::instance::scripted::ScriptedDetector;
    use crate::app::scripted::ScriptedApp;
    use crate::replica::journal::Journal;

    #[test]
    fn the_halt_ends_when_the_log_loses_the_poison_command() {
        let folder = tempfile::tempdir().unwrap();
        let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
        let skips = tokio::sync::watch::channel(Default::default()).1;
        let (state, writers) = ReplicaState::new(journal, Arc::new(ScriptedDetector::new(1)), skips);
        let mut attempts = Attempts::default();
        attempts.reject(Position(100), 3);
        let surviving = attempts.clone();
        for _ in 0..3 {
            attempts.reject(Position(101), 3);
        }
        let app = Arc::new(ScriptedApp::default());
        let mut dispatcher = Dispatcher::new(
            app,
            Arc::clone(&state),
            writers.dispatcher,
            writers.findings,
            DeliveryMode::Apply,
            attempts,
        );
        dispatcher.resume(None, 3).unwrap();
        let state = || state.status.progress().state;
        dispatcher.forget_after(Some(Position(101)));
        assert_eq!(state(), State::Halted, "the poison command is still in the log");
        dispatcher.forget_after(Some(Position(100)));
        assert_eq!((state(), &dispatcher.attempts), (State::Waiting, &surviving));
        dispatcher.forget_after(None);
        assert_eq!(dispatcher.attempts, Attempts::default());
    }
}
