//! Has the hook keep a command from another worker process, and behind the handlers of earlier commands.
//!
//! The hook knows when a handler ends, so it holds the next command itself, and no round trip is added. It refuses one
//! that stays blocked, which the lane then sends again. The application never sees a refused command.

use std::time::Duration;

use decree_wire::attributes::name;
use decree_wire::hook::{GENERATOR_5, decode_entropy};
use tokio_util::sync::CancellationToken;

use super::attempt::PendingCommand;
use super::lane::Lane;
use crate::app::http::hook::PROBE_TIMEOUT;
use crate::app::http::hook::report::Refusal;
use crate::app::instance::InstanceId;
use crate::replica::diagnosis;
use crate::replica::halt::{Halt, sleep_or_stop};
use crate::replica::state::worker::{Serving, Worker};
use crate::replica::status::Problem;

/// How long the hook may hold a command. It is well below the time after which a rejection leaves a delivery in doubt.
const HOLD_MS: &str = "250";
/// Some servers cannot hold a command, and refuse it at once.
const RESEND_DELAY: Duration = Duration::from_millis(2);

impl Lane {
    fn worker_for(&self, command: &PendingCommand<'_>) -> Option<&Worker> {
        let worker = self.state.worker.get()?;
        let (generator, _) = decode_entropy(command.delivery.command.extensions.get(name::ENTROPY)?)?;
        (generator >= GENERATOR_5).then_some(worker)
    }

    /// Connects to an instance whose worker process may receive `command`, if there is one yet.
    pub(super) async fn connect_for(
        &mut self,
        command: &PendingCommand<'_>,
        stop: &CancellationToken,
    ) -> Result<Option<InstanceId>, Halt> {
        let Some(instance) = self.connect(stop).await? else { return Ok(None) };
        if self.worker_for(command).is_none_or(|worker| worker.is_verified(&instance)) {
            return Ok(Some(instance));
        }
        Box::pin(self.verify_worker(instance, stop)).await
    }

    /// Identifies the worker process of `instance`, and connects again if that may receive commands.
    pub(super) async fn verify_worker(
        &mut self,
        instance: InstanceId,
        stop: &CancellationToken,
    ) -> Result<Option<InstanceId>, Halt> {
        let Some(worker) = self.state.worker.get() else { return Ok(Some(instance)) };
        // The application may serve only one connection at a time.
        self.app.disconnect().await;
        let limit = PROBE_TIMEOUT.max(self.app.overdue_after());
        let checking = self.state.check_worker(worker, &instance, limit);
        let trouble = match stop.run_until_cancelled(checking).await.ok_or(Halt::Stopped)? {
            Ok(Serving::Intact(_)) => {
                return Ok(self.connect(stop).await?.filter(|connected| *connected == instance));
            }
            Ok(Serving::Replaced) => return Err(Halt::StateUnknown),
            Ok(Serving::Several) => diagnosis::several_workers(),
            Err(unhealthy) => diagnosis::unhealthy(&unhealthy),
        };
        self.report.set_problem(Some(Problem::Unreachable(trouble)));
        Ok(None)
    }

    /// Tells the hook what to check in the next attempt.
    pub(super) fn guard(&self, command: &mut PendingCommand<'_>, instance: &InstanceId) {
        let Some(worker) = self.worker_for(command) else { return };
        let label = match command.policy.is_detached {
            true => "-".into(),
            false => worker
                .handlers
                .lock()
                .begin(command.position(), &diagnosis::describe(command.delivery.command)),
        };
        let key = command.key.map_or_else(|| "*".into(), |key| key.to_string());
        let wait = if std::mem::take(&mut command.releases_handlers) { "release" } else { HOLD_MS };
        worker.guard(instance, command.position(), &format!("{label} {key} {wait}"));
    }

    /// Prepares the next attempt at a command that the hook has refused.
    pub(super) async fn after_refusal(
        &self,
        command: &mut PendingCommand<'_>,
        refusal: Refusal,
        stop: &CancellationToken,
    ) -> Result<(), Halt> {
        match (refusal, self.state.worker.get()) {
            (Refusal::OtherProcess(process), Some(worker)) => worker.note_refusal(process),
            (Refusal::Handlers(blocking), Some(worker)) => {
                let limit = self.app.overdue_after();
                let overdue = worker.handlers.lock().overdue(&blocking, limit);
                if let Some(label) = overdue.first() {
                    self.report.handler_overdue(label, limit);
                }
                command.releases_handlers = overdue.len() == blocking.len();
            }
            (_, None) => {}
        }
        sleep_or_stop(stop, RESEND_DELAY).await
    }
}
