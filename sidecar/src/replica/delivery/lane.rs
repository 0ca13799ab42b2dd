//! One connection to the application, over which commands are delivered one at a time.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::key::Key;
use decree_wire::position::Position;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::connection::{Connection, Peer};
use super::report::Reporter;
use crate::app::classify::DeliveryMode;
use crate::app::instance::InstanceId;
use crate::app::{App, DeliveryError, Outcome};
use crate::replica::context::Context;
use crate::replica::diagnosis;
use crate::replica::halt::Halt;
use crate::replica::ports::admission::Admission;
use crate::replica::ports::calls::RecordedCalls;
use crate::replica::schema::DeliveryIntent;
use crate::replica::state::{ReplicaState, handlers};
use crate::replica::status::Problem;
use crate::snapshot::manifest::Lineage;

#[derive(Debug)]
pub(crate) struct Lane {
    pub(super) app: Arc<dyn App>,
    pub(super) connection: Connection,
    pub(super) state: Arc<ReplicaState>,
    pub(super) report: Reporter,
    pub(super) mode: DeliveryMode,
    pub(super) admission: Arc<dyn Admission>,
    pub(super) calls: Option<Arc<dyn RecordedCalls>>,
    /// The log's epochs, once it has been verified.
    pub(super) lineage: Option<Lineage>,
    /// A single command is then a batch of one.
    pub(super) takes_batches: bool,
}

impl Lane {
    pub(super) fn new(
        context: &Context,
        app: Arc<dyn App>,
        calls: Option<Arc<dyn RecordedCalls>>,
        report: Reporter,
    ) -> Self {
        Self {
            connection: Connection::new(Arc::clone(&app), Arc::clone(&context.state)),
            app,
            state: Arc::clone(&context.state),
            report,
            mode: if context.config.replicates { DeliveryMode::Replicate } else { DeliveryMode::Apply },
            admission: Arc::clone(&context.admission),
            calls,
            lineage: None,
            takes_batches: false,
        }
    }

    /// Another lane to the same application, if its client supports that.
    pub(super) fn sibling(&self) -> Option<Self> {
        let app = self.app.sibling()?;
        Some(Self {
            connection: Connection::new(Arc::clone(&app), Arc::clone(&self.state)),
            app,
            state: Arc::clone(&self.state),
            report: self.report.clone(),
            mode: self.mode,
            admission: Arc::clone(&self.admission),
            calls: self.calls.clone(),
            lineage: self.lineage.clone(),
            takes_batches: false,
        })
    }

    /// An imported command is delivered with another engine's epoch, but held by this one's.
    pub(super) fn is_held(&self, position: Position) -> bool {
        let skips = self.state.skips.borrow();
        self.lineage.as_ref().is_some_and(|lineage| skips.holds_back(lineage.epoch_of(position), position))
    }

    /// Connects to an instance that may receive the next command, if there is one yet.
    pub(super) async fn connect(&mut self, stop: &CancellationToken) -> Result<Option<InstanceId>, Halt> {
        match self.connection.open(stop).await? {
            Peer::Ready(instance) => return Ok(Some(instance)),
            Peer::Pending => {}
            Peer::Unreachable(trouble) => self.report.set_problem(Some(Problem::Unreachable(trouble))),
        }
        Ok(None)
    }

    /// Records that the application is at work, and returns since when.
    pub(super) fn start_working(&mut self) -> Instant {
        let is_silent = std::mem::take(&mut self.connection.is_silent);
        self.report.set_working(!is_silent);
        Instant::now()
    }

    /// Waits for the response while the connection stays open, and reports the delivery once it is overdue.
    pub(super) async fn await_response<T>(
        &self,
        position: Position,
        key: Option<Key>,
        pending: impl Future<Output = T>,
    ) -> T {
        let overdue_after = self.app.overdue_after();
        tokio::pin!(pending);
        let mut since = Some(Instant::now());
        while let Some(start) = since {
            if let Ok(response) = tokio::time::timeout_at(start + overdue_after, &mut pending).await {
                return response;
            }
            // The application is not late while it waits for a recorded call.
            let own_wait = self.calls.as_ref().and_then(|calls| calls.last_wait(Some(position)));
            since = own_wait.max(self.last_wait_of_handlers(key)).filter(|wait| *wait > start);
        }
        let overdue = diagnosis::overdue(position, overdue_after);
        self.report.set_problem(Some(Problem::Overdue(overdue)));
        let explain = async {
            Box::pin(self.report_blocking_handler(position)).await;
            std::future::pending().await
        };
        tokio::select! {
            biased;
            response = pending => response,
            never = explain => never,
        }
    }

    /// When an earlier handler that blocks `key` last waited for a recorded call.
    fn last_wait_of_handlers(&self, key: Option<Key>) -> Option<Instant> {
        let key = handlers::key_field(key);
        let lingering = self.state.worker.get()?.lingering.lock();
        lingering
            .calling()
            .filter(|handler| handler.blocks(&key))
            .filter_map(|handler| handler.last_wait())
            .max()
    }

    /// Many servers read a connection's next request only once the previous handler has ended, so the hook cannot let
    /// the overdue command at `position` pass. It has then not even seen it.
    async fn report_blocking_handler(&self, position: Position) {
        let Some(worker) = self.state.guarded_worker() else { return };
        let running = worker.running().await;
        if running.iter().all(|label| handlers::position(label) != Some(position))
            && let Some(label) = running.first()
        {
            worker.handlers.lock().note_overdue();
            self.report.handler_overdue(label, self.app.overdue_after());
        }
    }

    /// Forgets the instance behind the connection, after an attempt whose result is unknown.
    pub(super) fn end_in_doubt(
        &mut self,
        intent: &DeliveryIntent,
        response: &Result<Outcome, DeliveryError>,
        took: Duration,
    ) {
        let DeliveryIntent { position, attempt, .. } = intent;
        tracing::warn!(%position, attempt, end = describe_result(response), ?took, "a delivery is in doubt");
        self.connection.instance = None;
        self.report.set_problem(None);
    }
}

/// Describes the result of a delivery for messages.
pub(super) fn describe_result(response: &Result<Outcome, DeliveryError>) -> String {
    match response {
        Ok(outcome) => format!("it responded with status {}", outcome.status),
        Err(error) => error.to_string(),
    }
}
