//! Has the hook keep a command from another worker process, and behind the handlers of earlier commands.
//!
//! The hook knows when a handler ends, so it holds the next command itself, and no round trip is added. It refuses one
//! that stays blocked, which the lane then sends again. The application never sees a refused command.

use std::time::Duration;

use decree_wire::hook::Capability;
use tokio_util::sync::CancellationToken;

use super::attempt::PendingCommand;
use super::lane::Lane;
use crate::app::HookRefusal;
use crate::app::http::hook::PROBE_TIMEOUT;
use crate::app::instance::InstanceId;
use crate::hook::table::Slot;
use crate::protocol::calls::span;
use crate::replica::diagnosis;
use crate::replica::halt::{Halt, sleep_or_stop};
use crate::replica::state::handlers::key_field;
use crate::replica::state::worker::{Serving, Worker};
use crate::replica::status::Problem;

/// How long the hook may hold a command. It is well below the time after which a rejection leaves a delivery in doubt.
const HOLD_MS: &str = "250";
/// Some servers cannot hold a command, and refuse it at once.
const RESEND_DELAY: Duration = Duration::from_millis(2);

impl Lane {
    fn worker_for(&self, command: &PendingCommand<'_>) -> Option<&Worker> {
        let (worker, generator) = self.hook_for(command)?;
        Capability::Handlers.is_in(generator).then_some(worker)
    }

    /// The worker and the command's generator.
    fn hook_for(&self, command: &PendingCommand<'_>) -> Option<(&Worker, u32)> {
        Some((self.state.worker.get()?, span::generator(command.delivery.command)?))
    }

    /// Connects to an instance whose worker process may receive `command`, if there is one yet.
    pub(super) async fn connect_for(
        &mut self,
        command: &mut PendingCommand<'_>,
        stop: &CancellationToken,
    ) -> Result<Option<InstanceId>, Halt> {
        let Some(instance) = self.connect(stop).await? else { return Ok(None) };
        if !self.make_room(command)? {
            return Ok(None);
        }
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

    /// Reserves a slot for the command's handler. Returns `false` if it must first wait for earlier handlers.
    fn make_room(&self, command: &mut PendingCommand<'_>) -> Result<bool, Halt> {
        let Some(worker) = self.worker_for(command) else { return Ok(true) };
        let limit = self.app.overdue_after();
        let lost = worker.lingering.lock().lost.clone();
        if let Some(why) = lost {
            return Err(self.report.invalidate_state(why));
        }
        command.awaits_handlers =
            command.awaits_handlers && worker.blocking_process(command.key, limit).is_some();
        if command.slot.is_none() && !command.policy.is_detached {
            let commands = self.state.status.read().log.scale.commands();
            let Ok(slot) = worker.lingering.lock().reserve(limit, commands) else { return Ok(false) };
            command.slot = slot;
        }
        Ok(!command.awaits_handlers)
    }

    /// Tells the hook what to check in the next attempt. Returns the label of its handler.
    pub(super) fn guard(&self, command: &mut PendingCommand<'_>, instance: &InstanceId) -> String {
        if let Some((worker, generator)) = self.hook_for(command) {
            worker.clock().start(generator, command.delivery.place.log_time);
            worker.route(command.position(), command.recording);
        }
        let Some(worker) = self.worker_for(command) else { return String::new() };
        let position = command.position();
        let offset = command.slot.as_ref().map(Slot::offset);
        let label = match command.policy.is_detached {
            true => "-".into(),
            false => {
                worker.handlers.lock().begin(position, &diagnosis::describe(command.delivery.command), offset)
            }
        };
        let key = key_field(command.key);
        let wait = if std::mem::take(&mut command.releases_handlers) { "release" } else { HOLD_MS };
        let fields = format!("{label} {key} {wait}");
        // On a volume, another worker would accept the command, although it knows nothing of the earlier handler.
        let blocking = match worker.has_volume() {
            true => worker.blocking_process(command.key, self.app.overdue_after()),
            false => None,
        };
        command.follows_handler = blocking.is_some();
        match blocking {
            Some(process) => worker.guard_for(&process, position, &fields),
            None => worker.guard(instance, position, &fields),
        }
        label
    }

    /// Keeps track of a handler that outlasts its attempt. If the response `is_final`, it takes over the command's calls.
    pub(super) fn track_handler(
        &self,
        command: &mut PendingCommand<'_>,
        label: &str,
        status: Option<u16>,
        is_final: bool,
    ) {
        let Some((worker, generator)) = self.hook_for(command) else { return };
        if status.is_some() {
            worker.clock().set(generator, command.delivery.place.log_time);
        }
        let has_calls = command.has_handler_calls();
        if has_calls && is_final && status >= Some(500) {
            worker.lingering.lock().closing.fail(command.position());
        }
        let slot = command.slot.take();
        let is_accepted = status.is_some_and(|status| status < 400);
        let mut record = slot.as_ref().and_then(Slot::running);
        // A handler that has already failed must not close the calls either.
        if record.is_none() && has_calls && is_final && is_accepted {
            record = slot.as_ref().and_then(Slot::failed);
        }
        let record = record.filter(|record| record.label == label);
        match slot.zip(record) {
            // The rules for a delivery in doubt apply instead.
            Some((slot, _)) if status.is_none() => slot.close(),
            Some((slot, record)) => {
                // The late calls of a rejected attempt must not count as those of the next.
                command.awaits_handlers = has_calls;
                let calls = if has_calls && is_final { command.calls.take() } else { None };
                worker.lingering.lock().add(command.position(), slot, record, is_accepted, calls);
                worker.handler_lingers.notify_one();
            }
            None if has_calls && is_final => {
                worker.lingering.lock().closing.end(command.position(), Duration::ZERO)
            }
            None => {}
        }
    }

    /// Prepares the next attempt at a command that the hook has refused.
    pub(super) async fn after_refusal(
        &self,
        command: &mut PendingCommand<'_>,
        refusal: HookRefusal,
        stop: &CancellationToken,
    ) -> Result<(), Halt> {
        match (refusal, self.state.worker.get()) {
            (HookRefusal::OtherProcess(_), _) if command.follows_handler => command.awaits_handlers = true,
            (HookRefusal::OtherProcess(process), Some(worker)) => worker.note_refusal(process),
            (HookRefusal::Handlers(blocking), Some(worker)) => {
                let limit = self.app.overdue_after();
                let overdue = worker.overdue(&blocking, limit);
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
