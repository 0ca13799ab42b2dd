//! The parts of a replica that the driver, the restore and the recovery all work on, and the checks that they share.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::comparison::StateHash;
use decree_wire::document::backtest::Backtest;
use decree_wire::document::skips::Place;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::Position;
use tokio_util::sync::CancellationToken;

use super::checkpointer::Checkpointer;
use super::config::Config;
use super::delivery::Dispatcher;
use super::diagnosis;
use super::halt::{Halt, sleep_or_stop};
use super::observers::Observers;
use super::ports::observer::Reset;
use super::schema::ApplyResult;
use super::state::ReplicaState;
use super::status::progress::ApplicationHealth;
use super::status::publisher::Writer;
use super::status::{Halted, Halts, LogEnd};
use crate::app::instance::InstanceId;
use crate::app::instance::verdict::{Observation, Recovery, plan_recovery, verdict};
use crate::features::handover::View;
use crate::log::Log;
use crate::protocol::revisions::StoredRevisions;
use crate::snapshot::manifest::Lineage;
use crate::snapshot::volume::Volume;

const OUTBOX_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Context {
    pub(super) config: Config,
    pub(super) log: Arc<dyn Log>,
    pub(super) state: Arc<ReplicaState>,
    pub(super) dispatcher: Dispatcher,
    pub(super) checkpointer: Checkpointer,
    pub(super) observers: Observers,
    pub(super) halts: Writer<Halts>,
    pub(super) end: Writer<LogEnd>,
    /// The revisions as the journal has them.
    pub(super) revisions: Option<StoredRevisions>,
    /// The handover for which this agent replays another revision's commands, and the snapshot that it started from.
    pub(super) replay_origin: Option<(Position, Option<Position>)>,
    /// The application's snapshot volume, once it is claimed.
    pub(super) volume: Option<Arc<Volume>>,
    /// Set if the replica reorders commands with different keys.
    pub(super) order_file: Option<PathBuf>,
    /// The class has `startAt: Now`.
    pub(super) starts_now: bool,
}

impl Context {
    pub(super) fn backtest(&self) -> Option<&Backtest> {
        self.observers.outcome_file.backtest.as_ref().map(|(backtest, _)| backtest)
    }

    pub(super) fn set_halted(&self, halted: Option<Halted>) {
        self.halts.update(|halts| halts.halted = halted);
    }

    pub(super) fn set_waiting(&self, trouble: Option<Trouble>) {
        self.halts.update(|halts| halts.waiting = trouble);
    }

    /// Reads what this agent knows about handovers, if it takes part in them.
    pub(super) fn with_handover<T>(&self, read: impl FnOnce(&View) -> T) -> Option<T> {
        self.dispatcher.handover.as_ref().map(|handover| read(&handover.view()))
    }

    pub(super) fn current_revisions(&self) -> Option<StoredRevisions> {
        self.with_handover(|view| view.stored(self.dispatcher.lineage.as_ref()?))?
    }

    /// Writes changed revisions to the journal. The checkpoint must not pass a change before that.
    pub(super) fn save_revisions(&mut self) -> Result<(), Halt> {
        if let Some(current) =
            self.current_revisions().filter(|current| Some(current) != self.revisions.as_ref())
        {
            self.state.journal.save_revisions(&current)?;
            self.revisions = Some(current);
        }
        Ok(())
    }

    /// Continues on a verified log.
    pub(super) fn set_lineage(&mut self, lineage: &Lineage) -> Result<(), Halt> {
        self.dispatcher.lineage = Some(lineage.clone());
        self.checkpointer.advance_epoch(lineage, &mut self.dispatcher)
    }

    /// Discards the checkpoint, so that the replica starts over from a snapshot or the start of the log.
    pub(super) fn start_over(&mut self, keeps_replay_target: bool) -> Result<(), Halt> {
        self.checkpointer.discard(keeps_replay_target, &self.dispatcher.attempts)?;
        self.observers.reset(Reset::Empty);
        Ok(())
    }

    /// Whether the listening instance is the one that holds the applied commands.
    pub(super) fn is_instance_known(&self) -> bool {
        let recorded = self.state.recorded();
        let observation = self.state.observe();
        // An open connection still leads to the same instance. If it is lost, the reconnect decides.
        let is_undecided =
            observation == Observation::Hidden && recorded.begun.is_none() && !recorded.haunted;
        is_undecided || plan_recovery(verdict(&recorded, &observation), self.config.restart) == Recovery::GoOn
    }

    pub(super) fn check_instance(&self) -> Result<(), Halt> {
        if self.is_instance_known() { Ok(()) } else { Err(Halt::StateUnknown) }
    }

    /// Whether the application has started on its snapshot volume.
    pub(super) fn is_volume_released(&self) -> bool {
        self.volume.as_ref().is_some_and(|volume| volume.is_released())
    }

    /// Whether the configuration now names a different log from the one being applied.
    pub(super) fn is_log_replaced(&self) -> bool {
        let expected = self.config.expected.borrow();
        self.checkpointer
            .incarnation()
            .zip(expected.as_ref())
            .is_some_and(|(stored, expected)| stored != expected)
    }

    /// Whether the configured skips have changed since the last [`Self::check_past_skips`].
    pub(super) fn have_skips_changed(&self) -> bool {
        self.config.skips.has_changed().unwrap_or_default()
    }

    /// Fails if the application received a command that has since been skipped.
    pub(super) fn check_past_skips(&mut self) -> Result<(), Halt> {
        let skipped = self.config.skips.borrow_and_update().skipped.clone();
        let Some((checkpoint, lineage)) =
            self.checkpointer.checkpoint().zip(self.dispatcher.lineage.as_ref())
        else {
            return Ok(());
        };
        for Place { log, position } in skipped {
            if position < checkpoint.next()
                && *lineage.epoch_of(position) == log
                && self.was_applied(position)?
            {
                return Err(self.received_skipped(position));
            }
        }
        Ok(())
    }

    fn was_applied(&self, position: Position) -> Result<bool, Halt> {
        Ok(match self.state.journal.result(position)? {
            Some(result) => matches!(result, ApplyResult::Applied(_)),
            // Skip records never expire, so a position that is still in the window was applied.
            None => self.state.journal.is_in_window(position)?,
        })
    }

    /// Starts a rebuild, because the application may hold the skipped command at `position`.
    pub(super) fn received_skipped(&self, position: Position) -> Halt {
        self.dispatcher.invalidate_state(diagnosis::has_skipped(position))
    }

    /// Waits until the outbox of downstream events can take more outcomes.
    pub(super) async fn wait_for_outbox(&self, stop: &CancellationToken) -> Result<(), Halt> {
        while self.observers.events.is_full() {
            self.check_instance()?;
            self.check_outcomes_needed()?;
            sleep_or_stop(stop, OUTBOX_POLL_INTERVAL).await?;
        }
        Ok(())
    }

    /// Starts a rebuild if this agent must emit outcomes that it no longer has.
    pub(super) fn check_outcomes_needed(&self) -> Result<(), Halt> {
        if self.observers.events.wants_rebuild() {
            let why = "only a replay can produce the events that were not emitted";
            return Err(self.dispatcher.invalidate_state(why));
        }
        Ok(())
    }

    /// Hashes and publishes the state of a healthy application.
    pub(super) async fn check_state(&mut self, stop: &CancellationToken) {
        let is_healthy = self.state.status.progress().application == ApplicationHealth::Healthy;
        // Two revisions have a state at a handover's position, and may export it differently.
        let origin = self.with_handover(View::origin).flatten();
        if let Some(position) = self.checkpointer.position().filter(|at| is_healthy && Some(*at) != origin) {
            // A failure has been reported as a warning.
            let _ = stop.run_until_cancelled(self.hash_state(position)).await;
        }
    }

    /// Hashes and publishes the state, which is that after `position`. Returns `None` without `app.stateCheck`.
    pub(super) async fn hash_state(&mut self, position: Position) -> Result<Option<StateHash>, String> {
        let Some(path) = self.observers.state_checks.path() else { return Ok(None) };
        let instance = self.settled_instance().ok_or("the application's state is unknown")?;
        // The application may serve only one connection at a time.
        self.dispatcher.disconnect().await;
        let _busy = self.state.traffic.track();
        let found = self.observers.state_checks.hash(position, path).await;
        // A restarted application would have returned an empty state.
        if self.settled_instance().as_ref() != Some(&instance) {
            return Err("the application restarted".into());
        }
        self.observers.state_checks.report(instance, found).map(Some)
    }

    /// Whether the application has received no command after the checkpoint.
    pub(super) fn is_at_checkpoint(&self) -> bool {
        !self.state.in_doubt()
            && !self.dispatcher.is_overlapping()
            && self.state.journal.last_early().is_none()
    }

    /// The listening instance, if it holds exactly the applied commands.
    fn settled_instance(&self) -> Option<InstanceId> {
        let instance = match self.state.observe() {
            Observation::Life(instance) => instance,
            Observation::Hidden => InstanceId::unidentified(),
            Observation::Nobody => return None,
        };
        (self.is_at_checkpoint() && self.is_instance_known()).then_some(instance)
    }

    /// Fails once a replay has reached its head with a contradiction, and rejects the snapshot that may have caused it.
    pub(super) async fn check_replay(&mut self) -> Result<(), Halt> {
        let Observers { replay_check, snapshots, .. } = &mut self.observers;
        replay_check.start_head = self.checkpointer.start_head();
        if !self.state.reached() {
            return Ok(());
        }
        let Some(trouble) = replay_check.conclude()? else { return Ok(()) };
        if let (Some(snapshot), Some(why), Some(access)) =
            (&replay_check.compacted_snapshot, replay_check.first_contradiction(), &snapshots.access)
        {
            Box::pin(access.snapshots.reject(snapshot, why)).await;
        }
        Err(Halt::Contradicted(trouble))
    }
}
