//! Finds out whether the application is in the state that the log implies.
//!
//! The checks follow the replica like observers, but it also consults them, and halts on what they find.

use std::time::Duration;

use decree_wire::comparison::StateHash;
use decree_wire::file_state;
use decree_wire::pacing::Paced;
use decree_wire::position::Position;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::context::Context;
use super::delivery::Dispatcher;
use super::journal::Error;
use super::status::Findings;
use super::status::publisher::Writer;
use crate::app::instance::InstanceId;
use crate::protocol::pacing::Activity;
use crate::snapshot::kept::Frozen;
use crate::snapshot::staging::StagingArea;
use crate::util::ambient::spawn_blocking;
use crate::util::background::{self, Job};

pub(super) mod check;
pub(super) mod file_checker;
pub(super) mod limiter;
mod pacing;
mod peers;
pub(super) mod recorded;
pub(super) mod replay;
mod server_header;
pub(super) mod state;
pub(super) mod state_checker;
pub(super) mod tail;
#[cfg(test)]
mod tests;
mod warnings;
pub(super) mod worker;

use check::{Check, Checked, Occasion};
use limiter::LimiterCheck;
use pacing::PacingTracker;
use peers::PeerCheck;
use recorded::RecordedHash;
use replay::ReplayCheck;
use state::{LateCheck, LateResult, StateChecks};
use state_checker::StateChecker;

/// How long commands wait for a background hash. A small state thus has its result before the next command.
const QUICK_HASH: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(super) struct Checks {
    pub(super) replay: ReplayCheck,
    pub(super) peers: PeerCheck,
    pub(super) state: StateChecks,
    pub(super) pacing: PacingTracker,
    pub(super) limiter: LimiterCheck,
    /// The state with which the replay is still to be compared.
    pub(super) recorded: Option<RecordedHash>,
}

impl Checks {
    pub(super) fn new(
        context: &Context,
        state_checker: Option<StateChecker>,
        accepted_replay: Option<watch::Receiver<Option<Position>>>,
        findings: &Writer<Findings>,
    ) -> Self {
        let replay = ReplayCheck::new(
            &context.config,
            context.options.agent.clone(),
            context.admission.clone(),
            accepted_replay.unwrap_or_else(|| watch::channel(None).1),
            context.state.history.clone(),
            context.state.journal.clone(),
            findings.clone(),
        );
        let peers = PeerCheck::new(
            context.options.agent.clone(),
            context.config.skips.clone(),
            context.state.history.clone(),
            context.state.journal.clone(),
            findings.clone(),
        );
        let pacing = PacingTracker::new(context.state.history.clone(), context.state.journal.clone());
        let state = StateChecks::new(state_checker, context.state.journal.clone(), findings.clone());
        let snapshots = context.snapshots.as_ref().map(|access| access.snapshots.clone());
        Self {
            replay,
            peers,
            pacing,
            state,
            limiter: LimiterCheck::new(snapshots, findings.clone()),
            recorded: None,
        }
    }

    /// Ends the warnings that no longer hold, and exchanges votes. The replica has caught up, and is at `position`.
    pub(super) fn poll(&mut self, position: Position) -> Result<(), Error> {
        let warnings = &mut self.state.warnings;
        if warnings.doubts().not_reproduced.is_some_and(|position| self.replay.is_accepted(position)) {
            warnings.set_not_reproduced(None)?;
        }
        let had_change = warnings.doubts().change.is_some();
        if let Some(confirmation) = self.peers.confirmation() {
            warnings.confirm(confirmation)?;
        }
        if had_change && warnings.doubts().change.is_none() {
            tracing::info!(%position, "a majority has confirmed the changed state");
            self.peers.accept_change()?;
        }
        warnings.report_replay();
        self.peers.set_standing(warnings.doubts().standing());
        self.peers.poll(position, self.state.interval_ms().is_some());
        Ok(())
    }

    /// The interval between the checks that interrupt commands, if there are any.
    pub(super) fn interval_under_load_ms(&self) -> Option<u64> {
        let configured = self.state.interval_under_load_ms()?;
        let paced = if self.state.is_paced() { self.pacing.agreed.check_ms(configured) } else { None };
        paced.or(Some(configured))
    }

    /// The intervals that the class has agreed to lengthen. A class with keys has no checks under load.
    pub(super) fn paced(&self, has_keys: bool) -> Paced {
        let mut paced = Paced::default();
        if self.state.is_paced() {
            let configured = if has_keys { None } else { self.state.interval_under_load_ms() };
            paced.check_ms = configured.and_then(|configured| self.pacing.agreed.check_ms(configured));
            paced.snapshot_ms = self.pacing.agreed.snapshot_ms(paced.check_ms.is_some());
        }
        paced
    }

    /// Hashes the copy while commands wait, and publishes the result.
    pub(super) async fn finish_now(&mut self, check: Option<Check>) -> Option<Checked> {
        let check = check?;
        let path = check.path.clone();
        let started = Instant::now();
        let checked = spawn_blocking(move || check.run()).await;
        let checked = checked.unwrap_or_else(|error| Checked::failed(path, error.to_string()));
        Some(match self.report(&checked, started.elapsed()) {
            Ok(()) => checked,
            Err(error) => Checked::failed(checked.path, error.to_string()),
        })
    }

    /// Hashes the copy in the background, for [`Self::settle`] to publish. `then` gets the result there, even if the
    /// replica is blocked at a command, but not if it starts over.
    pub(super) async fn finish_late(
        &mut self,
        check: Option<Check>,
        pause: Duration,
        activity: Option<Activity>,
        then: impl FnOnce(Option<&Checked>) + Send + 'static,
    ) {
        let mut job = Job::spawn(move || {
            let checked = check.map(Check::run);
            if background::checkpoint().is_ok() {
                then(checked.as_ref());
            }
            checked
        });
        let _ = timeout(QUICK_HASH, job.wait()).await;
        self.state.set_late(LateCheck { job, pause, activity });
    }

    /// Publishes the result of the background job, if it has ended.
    pub(super) fn settle(&mut self) -> Result<(), Error> {
        let Some(LateResult { checked, cost, activity }) = self.state.take_late() else { return Ok(()) };
        if let Some(activity) = activity
            && checked.as_ref().is_none_or(|checked| checked.found.is_ok())
        {
            tracing::debug!(?activity, ?cost, "measured a pause");
            self.pacing.report(activity, cost);
        }
        checked.map_or(Ok(()), |checked| self.report(&checked, cost.work))
    }

    /// Waits for the background job. Canceling it instead could keep a slow agent from ever being compared.
    pub(super) async fn drain(&mut self) -> Result<(), Error> {
        if let Some(job) = self.state.job() {
            job.hurry();
            job.wait().await;
        }
        self.settle()
    }

    fn report(&mut self, checked: &Checked, work: Duration) -> Result<(), Error> {
        let Some(found) = self.state.report(checked, work)? else { return Ok(()) };
        self.peers.set_standing(self.state.warnings.doubts().standing());
        self.peers.state_checked(found, checked)
    }

    /// Where to buffer an export, if it is processed after commands have resumed.
    pub(super) fn deferral_area(&self, context: &Context, occasion: Occasion) -> Option<StagingArea> {
        let area = context.snapshots.as_ref()?.snapshots.staging().ok()?;
        self.state.finishes_late(occasion).then(|| area.clone())
    }
}

/// Hashes and publishes the state, which is that after `position`. Returns `None` without `app.stateCheck`.
pub(super) async fn hash_state(
    context: &Context,
    dispatcher: &mut Dispatcher,
    checks: &mut Checks,
    position: Position,
    occasion: Occasion,
) -> Result<Option<StateHash>, String> {
    let check = read_state(context, dispatcher, checks, position, occasion, None).await;
    checks.finish_now(check).await.map(|checked| checked.found).transpose()
}

/// The same for a check that reports only through warnings. A periodic one is skipped while earlier work goes on.
pub(super) async fn check_state(
    context: &Context,
    dispatcher: &mut Dispatcher,
    checks: &mut Checks,
    position: Position,
    occasion: Occasion,
) {
    if !checks.state.finishes_late(occasion) {
        let _ = hash_state(context, dispatcher, checks, position, occasion).await;
        return;
    }
    if checks.state.is_busy() {
        return;
    }
    let hashing = context.snapshots.as_ref().map(|access| access.snapshots.begin_hashing(None));
    let Some(check) = read_state(context, dispatcher, checks, position, occasion, None).await else { return };
    // Files that no command has touched are not read, which says nothing about the cost of a check.
    let is_untouched = check.path == file_state::VOLUME && check.earlier.is_some();
    let activity = (occasion == Occasion::Interval && !is_untouched).then_some(Activity::Check);
    checks.finish_late(Some(check), checks.state.pause(), activity, move |_| drop(hashing)).await;
}

/// Does the part of a check that needs the application. Returns `None` without `app.stateCheck`.
pub(super) async fn read_state(
    context: &Context,
    dispatcher: &mut Dispatcher,
    checks: &mut Checks,
    position: Position,
    occasion: Occasion,
    frozen: Option<Frozen>,
) -> Option<Check> {
    let path = checks.state.path()?;
    let reading = async {
        checks.drain().await.map_err(|error| error.to_string())?;
        let instance = settled_instance(context, dispatcher).ok_or("the application's state is unknown")?;
        worker::wait_for_handlers(context, dispatcher, occasion)
            .await
            .inspect_err(|_| checks.state.postpone())?;
        if path != file_state::VOLUME {
            // The application may serve only one connection at a time.
            dispatcher.disconnect().await;
        }
        let _busy = context.state.traffic.track();
        let area = checks.deferral_area(context, occasion);
        let check = checks.state.read(instance.clone(), position, occasion, frozen, area).await;
        // A restarted application would have returned an empty state.
        if settled_instance(context, dispatcher) != Some(instance) {
            return Err("the application restarted".to_owned());
        }
        checks.peers.begin_check();
        Ok(check)
    };
    let read = Box::pin(reading).await;
    read.unwrap_or_else(|why| {
        checks.state.abandon();
        Some(Check::failed(position, path, why))
    })
}

/// The listening instance, if it holds exactly the applied commands.
fn settled_instance(context: &Context, dispatcher: &Dispatcher) -> Option<InstanceId> {
    let instance = context.state.listening()?;
    (dispatcher.is_at_checkpoint() && context.is_instance_known()).then_some(instance)
}
