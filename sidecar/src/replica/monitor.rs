//! A background monitor for what changes between deliveries: the application's health, the log's end, the
//! lag, the held command and running handlers.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::document::skips;
use decree_wire::heartbeat::{SkipFacts, Withheld};
use decree_wire::level::LogCapability;
use decree_wire::position::Position;
use tokio::time::Instant;

use super::delivery::report::Reporter;
use super::diagnosis;
use super::history::missing::MissingWrites;
use super::journal::Error;
use super::schema::ApplyResult;
use super::state::ReplicaState;
use super::state::worker::Worker;
use super::status::publisher::Writer;
use super::status::{Checks, LogEnd, Status};
use crate::app::{App, HealthError};
use crate::log::Log;

pub(super) mod handlers;
mod status_search;
mod volume;

use status_search::StatusSearch;

const TICK: Duration = Duration::from_secs(1);
/// How long the log's end may go unreported before it is queried. A busy or disconnected reader does not
/// report it.
const HEAD_REFRESH_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Monitor {
    pub(super) state: Arc<ReplicaState>,
    pub(super) class: String,
    pub(super) app: Arc<dyn App>,
    pub(super) checks: Writer<Checks>,
    pub(super) report: Reporter,
    /// The root of the application's snapshot volume.
    pub(super) volume: Option<PathBuf>,
}

impl Monitor {
    /// Runs until it is dropped or the journal fails, on the apply loop's task.
    pub(super) async fn run(self, log: Arc<dyn Log>, end: Writer<LogEnd>) -> Result<(), Error> {
        tokio::select! {
            biased;
            failed = self.check_regularly(log, end) => failed,
            never = handlers::watch(&self.state, &*self.app, &self.report) => match never {},
        }
    }

    async fn check_regularly(&self, log: Arc<dyn Log>, end: Writer<LogEnd>) -> Result<(), Error> {
        let Self { state, app, checks, .. } = self;
        let mut saved = state.journal.missing_writes(state.recorded().life.as_ref())?;
        state.history.write().missing = saved.clone();
        let mut search = None;
        loop {
            state.journal.check_damage()?;
            Box::pin(self.check_skip(&*log, &mut search)).await;
            let started = Instant::now();
            let had_handler = self.has_working_handler();
            let health = app.healthy().await.inspect(|()| state.traffic.track().responded());
            let is_busy = state.status.read().delivery.worked_since(started)
                || state.traffic.responded_since(started, app.overdue_after())
                || had_handler;
            let is_contested = state.worker.get().is_some_and(Worker::is_contested);
            checks.update(|checks| match health {
                // The application may serve one request at a time, so a timeout while it is busy means nothing.
                Err(HealthError::Silent { .. }) if is_busy => {}
                Ok(()) if is_contested => checks.health = Some(Err(diagnosis::several_workers())),
                health => checks.health = Some(health.map_err(|unhealthy| diagnosis::unhealthy(&unhealthy))),
            });
            self.save_missing_writes(&mut saved)?;
            self.update_warnings();
            let is_stale = end.lock().reported_at.is_some_and(|at| at.elapsed() >= HEAD_REFRESH_AFTER);
            if is_stale && let Ok(head) = log.head().await {
                end.update(|end| end.set(head));
            }
            tokio::time::sleep(TICK).await;
        }
    }

    /// A server with one thread responds to nothing until its handler has ended.
    fn has_working_handler(&self) -> bool {
        let limit = self.app.overdue_after();
        self.state.worker.get().is_some_and(|worker| {
            worker.lingering.lock().find(|handler| !handler.is_overdue(limit)).is_some()
        })
    }

    fn update_warnings(&self) {
        let worker = self.state.worker.get();
        let missing_write = self.state.history.read().missing.trouble();
        let found = [
            missing_write,
            worker.is_some_and(Worker::shares_volume).then(diagnosis::workers_share_volume),
            worker.and_then(Worker::hook_warning),
            self.volume.as_deref().and_then(volume::warning),
        ];
        let warnings: Vec<_> = found.into_iter().flatten().collect();
        let before = self.checks.lock().warnings.clone();
        if warnings == before {
            return;
        }
        for warning in warnings.iter().filter(|warning| !before.contains(warning)) {
            tracing::warn!(reason = warning.reason, "{}", warning.message);
        }
        self.checks.update(|checks| checks.warnings = warnings);
    }

    /// Stores the missing writes, if they differ from the `saved` ones.
    fn save_missing_writes(&self, saved: &mut MissingWrites) -> Result<(), Error> {
        let missing = self.state.history.read().missing.clone();
        if missing != *saved {
            self.state.journal.save_missing_writes(self.state.recorded().life, missing.clone())?;
            *saved = missing;
        }
        Ok(())
    }

    /// Reports on the command that is held, or else blocks the replica.
    async fn check_skip(&self, log: &dyn Log, search: &mut Option<StatusSearch>) {
        let held = self.state.skips.borrow().withheld.clone();
        let Some(command) = held.as_ref().map(|held| held.place.position).or_else(|| self.blocked_at())
        else {
            *search = None;
            self.checks.update(|checks| {
                checks.withheld = None;
                checks.skip = SkipFacts::default();
            });
            return;
        };
        let asked = held.as_ref().map(|held| held.asked);
        search.take_if(|search| search.target != (command, asked));
        let search = search.get_or_insert_with(|| StatusSearch::new(command, asked, &self.class));
        let is_complete = held.is_none() && self.precedes_subscriptions() || search.advance(log).await;
        let has_passed = command < self.state.status.waiters.watermarks().next;
        let is_automatic = held.as_ref().is_some_and(|held| held.of_itself);
        let active = self.state.status.read().log.settings.clone();
        let settings = active.as_ref().map(|active| &active.log);
        let is_skipped = self.state.skips.borrow().skipped.iter().any(|place| place.position == command);
        match self
            .held_command(held, is_complete.then(|| search.prevents_skip(is_automatic, has_passed, settings)))
        {
            Ok(report) => self.checks.update(|checks| {
                checks.withheld = report;
                if is_complete {
                    checks.skip = search.facts;
                    checks.skip.is_unaffected =
                        has_passed && !is_skipped && report.is_some_and(|report| !report.applied);
                }
            }),
            Err(error) => tracing::warn!(%error, "cannot determine whether the held command was applied"),
        }
    }

    fn blocked_at(&self) -> Option<Position> {
        let progress = self.state.status.progress();
        progress.poisoned.or(progress.in_doubt).or(progress.refused.map(|refused| refused.position))
    }

    fn precedes_subscriptions(&self) -> bool {
        self.state
            .status
            .read()
            .log
            .settings
            .as_ref()
            .is_some_and(|settings| !settings.log.has(LogCapability::Subscriptions))
    }

    /// Whether the held command has been applied, once that is settled. The apply loop cannot run during this call, and
    /// does not deliver a held command afterward, so the report stays true. `is_finished` is what the log says about it.
    fn held_command(
        &self,
        held: Option<skips::Withheld>,
        is_finished: Option<bool>,
    ) -> Result<Option<Withheld>, Error> {
        let is_current = held == self.state.skips.borrow().withheld;
        let Some((held, is_finished)) = held.zip(is_finished) else { return Ok(None) };
        if !is_current {
            return Ok(None);
        }
        let position = held.place.position;
        let applied = is_finished || self.has_applied(held.place.position)?;
        let Status { delivery, catch_up, .. } = &*self.state.status.read();
        let is_in_flight = delivery.in_flight.as_ref().is_some_and(|positions| positions.contains(&position))
            || delivery.lanes.contains_key(&position)
            || delivery.restoring.is_some_and(|last| (catch_up.next..=last).contains(&position));
        Ok((!is_in_flight).then_some(Withheld { position, asked: held.asked, applied }))
    }

    /// Whether any of this agent's instances received the command. Errs toward `true` if the journal no
    /// longer knows.
    fn has_applied(&self, position: Position) -> Result<bool, Error> {
        let ReplicaState { status, journal, .. } = &*self.state;
        let watermarks = status.waiters.watermarks();
        let passed = position < watermarks.next;
        if !passed && status.read().catch_up.earlier_position < Some(position) {
            // A command with a key can finish beyond the checkpoint.
            let has_keys = status
                .read()
                .log
                .settings
                .as_ref()
                .is_none_or(|settings| settings.class.extensions.concurrency.is_some());
            return Ok(has_keys && matches!(journal.result(position)?, Some(ApplyResult::Applied(_))));
        }
        Ok(match journal.result(position)? {
            Some(result) => matches!(result, ApplyResult::Applied(_)),
            None => !passed || position < watermarks.floor || journal.is_in_window(position)?,
        })
    }
}
