//! Gives commands to the application. A delivery in doubt is repeated only if the command is idempotent.
//!
//! ```text
//!   dispatcher ─┬─ one lane, with serial accounting ─────────────┬─▶ retry ─▶ attempt ─▶ connection
//!               └─ a pool of lanes, with overlapping accounting ─┘
//! ```
//!
//! A sidecar or its application can crash between a request and its response. Sending the command again could apply it
//! twice, and not sending it could lose it. The application is unmodified and cannot say which commands it holds. Its
//! state is therefore either known or rebuilt: after any other delivery in doubt, the sidecar has the application
//! restarted and replays the log.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::document::batch::BatchLimits;
use decree_wire::position::Position;
use tokio_util::sync::CancellationToken;

use super::context::Context;
use super::core::policy::RetryPolicy;
use super::halt::{Backoff, Halt};
use super::ports::calls::RecordedCalls;
use super::schema::Attempts;
use super::state::ReplicaState;
use crate::app::instance::InstanceId;
use crate::app::{App, Delivery, Outcome};
use crate::protocol::calls::Recording;
use crate::snapshot::manifest::Lineage;

mod attempt;
mod batch;
mod batch_size;
mod blocked;
mod connection;
mod failures;
mod guard;
mod lane;
pub(super) mod overlapping;
mod pool;
pub(super) mod report;
mod retry;
mod serial;

use batch_size::BatchSize;
use failures::Failures;
use lane::Lane;
use pool::{Lanes, Pool};
use report::Reporter;
use serial::Serial;

/// Owns the connections to the application, and knows what it has received.
#[derive(Debug)]
pub(super) struct Dispatcher {
    state: Arc<ReplicaState>,
    serial: Lane,
    pool: Pool,
    pub(super) report: Reporter,
    pub(super) failures: Failures,
}

impl Dispatcher {
    pub(super) fn new(
        context: &Context,
        app: Arc<dyn App>,
        calls: Option<Arc<dyn RecordedCalls>>,
        report: Reporter,
        attempts: Attempts,
    ) -> Self {
        Self {
            state: Arc::clone(&context.state),
            serial: Lane::new(context, app, calls, report.clone()),
            pool: Pool::default(),
            failures: Failures::new(Arc::clone(&context.state.journal), report.status.clone(), attempts),
            report,
        }
    }

    /// Delivers one command alone, until there is an outcome.
    pub(super) async fn deliver(
        &mut self,
        delivery: &Delivery<'_>,
        policy: RetryPolicy<'_>,
        recording: Recording<'_>,
        stop: &CancellationToken,
    ) -> Result<Outcome, Halt> {
        let mut command = self.serial.pending(delivery, policy, recording);
        let mut accounting = Serial::new(&self.state, &self.report, &mut self.failures, policy.max_attempts);
        let outcome = self.serial.deliver(&mut command, &mut accounting, stop).await?;
        self.report.set_problem(None);
        self.failures.clear_attempts(command.position());
        Ok(outcome)
    }

    /// The lanes for commands that overlap.
    pub(super) fn lanes(&mut self) -> Lanes<'_> {
        Lanes { pool: &mut self.pool, serial: &mut self.serial, failures: &mut self.failures }
    }

    pub(super) fn is_overlapping(&self) -> bool {
        self.pool.intent.is_some()
    }

    pub(super) fn has_unrecorded_deliveries(&self) -> bool {
        self.pool.open > 0
    }

    /// Whether the application has received no command after the checkpoint.
    pub(super) fn is_at_checkpoint(&self) -> bool {
        !self.state.in_doubt() && !self.is_overlapping() && self.state.journal.last_early().is_none()
    }

    pub(super) fn attempts(&self) -> &Attempts {
        &self.failures.attempts
    }

    /// The log's epochs, once it has been verified.
    pub(super) fn lineage(&self) -> Option<&Lineage> {
        self.serial.lineage.as_ref()
    }

    pub(super) fn set_lineage(&mut self, lineage: Lineage) {
        self.serial.lineage = Some(lineage);
    }

    /// The limits of the next batch, if the application takes batches.
    pub(super) fn batch_limits(&self) -> Option<BatchLimits> {
        self.failures.batch_size.as_ref().map(BatchSize::limits)
    }

    pub(super) fn set_batch_limits(&mut self, limits: Option<BatchLimits>) {
        self.serial.takes_batches = limits.is_some();
        self.failures.batch_size = limits.map(BatchSize::new);
    }

    pub(super) fn overdue_after(&self) -> Duration {
        self.serial.app.overdue_after()
    }

    /// Identifies the worker process before it loads a snapshot, whose settings are not in effect yet.
    pub(super) async fn wait_for_worker(&mut self, stop: &CancellationToken) -> Result<InstanceId, Halt> {
        let mut backoff = Backoff::default();
        loop {
            let instance = self.wait_for_instance(stop).await?;
            if let Some(instance) = self.serial.verify_worker(instance, stop).await? {
                return Ok(instance);
            }
            backoff.pause_briefly(stop).await?;
        }
    }

    pub(super) fn has_credentials(&self) -> bool {
        self.serial.app.has_credentials()
    }

    /// Waits until a healthy instance accepts connections, and returns it.
    pub(super) async fn wait_for_instance(&mut self, stop: &CancellationToken) -> Result<InstanceId, Halt> {
        let mut backoff = Backoff::default();
        loop {
            let mut connected = self.serial.connect(stop).await?;
            let worker = self.state.guarded_worker();
            if let Some(instance) =
                connected.take_if(|instance| worker.is_some_and(|worker| !worker.is_verified(instance)))
            {
                connected = Box::pin(self.serial.verify_worker(instance, stop)).await?;
            }
            if let Some(instance) = connected {
                self.report.set_problem(None);
                return Ok(instance);
            }
            backoff.pause_briefly(stop).await?;
        }
    }

    /// The instance behind the current connection.
    pub(super) fn connected(&self) -> Option<&InstanceId> {
        self.serial.connection.instance.as_ref()
    }

    /// Drops the connection and forgets the instance behind it.
    pub(super) async fn disconnect(&mut self) {
        self.pool.idle.clear();
        self.serial.connection.close().await;
    }

    /// Prepares for a new instance, which has received nothing.
    pub(super) async fn start_rebuild(&mut self) {
        self.disconnect().await;
        // The new instance may contain a fix, unless the command itself caused the restart.
        if !self.state.in_doubt() {
            self.failures.allow_extra_attempt();
        }
        self.failures.attempts.tally.rebuilds += 1;
        if let Some(batch) = &mut self.failures.attempts.batch {
            batch.received = false;
        }
    }

    /// Starts the restore of a snapshot that ends at `last`, or returns the held command that it includes.
    pub(super) fn begin_restore(&self, last: Position) -> Result<(), Position> {
        let held = self.state.skips.borrow().withheld.as_ref().map(|held| held.place.position);
        let held = held.filter(|held| *held <= last && self.serial.is_held(*held));
        self.report.set_restoring(held.is_none().then_some(last));
        held.map_or(Ok(()), Err)
    }

    /// Records that `instance` holds part of the snapshot, so that it is rebuilt if the restore is interrupted.
    pub(super) fn mark_partly_restored(&self, instance: &InstanceId) -> Result<(), Halt> {
        self.state.journal.begin_restore(instance)?;
        self.report.set_instance(Some(instance));
        Ok(())
    }
}
