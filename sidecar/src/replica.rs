//! The replica reads the log, applies each entry to the application once and in order, and checkpoints its
//! position.
//!
//! ```text
//!   apply_loop ─ entries ─▶ driver ◀─ inputs, effects ─▶ core
//!     │    │                  ├─▶ delivery ─▶ application
//!     │    └─▶ restore        ├─▶ checkpointer ─▶ journal, and the status that a Handle reads
//!     └─▶ recovery            └─▶ observers: events, totals, history, state checks, snapshots
//! ```

use std::sync::Arc;

use decree_wire::document::backtest::Backtest;
use decree_wire::document::batch::BatchLimits;
use decree_wire::position::Position;
use decree_wire::probe::Restart;
use decree_wire::settings::ClassSettings;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::app::classify::DeliveryMode;
use crate::app::instance::verdict::{Observation, RecordedState, Verdict, verdict};
use crate::app::instance::{InstanceDetector, InstanceId};
use crate::features::calls::{CallBudget, Calls};
use crate::features::events::Events;
use crate::features::handover::Handover;
use crate::log::Log;

mod apply;
mod capture;
mod checkpointer;
mod checks;
mod config;
mod context;
mod core;
mod delivery;
mod diagnosis;
mod halt;
mod handle;
mod history;
mod journal;
mod monitor;
mod observers;
pub(crate) mod ports;
mod restore;
mod resume;
mod rollout;
mod schema;
mod state;
mod status;
#[cfg(test)]
mod tests;

use self::core::current::Current;
pub(crate) use self::core::decision::{ActiveSettings, Decided, Decider, LogState, Role};
pub(crate) use self::core::identity::IdentityKey;
pub(crate) use self::core::schedules::ActiveSchedules;
pub(crate) use self::core::totals::{AppliedTotals, LogTotals};
pub(crate) use self::core::values::Values;
pub(crate) use self::core::{audience, log_index};
use apply::ApplyLoop;
use checkpointer::Checkpointer;
use checks::replay::ReplayCheck;
pub(crate) use checks::state_checker::StateChecker;
pub use config::Config;
use context::Context;
use delivery::Dispatcher;
use delivery::batch_size::BatchSize;
pub(crate) use delivery::streams::Streams;
pub(crate) use diagnosis::READ_ONLY;
pub use handle::Handle;
pub(crate) use handle::history_writer::HistoryWriter;
pub(crate) use handle::journal_reader::JournalReader;
pub use journal::Error;
use journal::open::Recovered;
pub(crate) use journal::transfer::decode_window_record;
pub(crate) use journal::{Journal, crash, fuzz};
use monitor::Monitor;
use observers::Observers;
use ports::observer::{Observer, Reset};
pub(crate) use ports::snapshots::SnapshotAccess;
pub(crate) use ports::state_endpoints::{StateEndpoints, StateTransfer};
pub(crate) use schema::ApplyResult;
pub use schema::Tally;
use schema::{Checkpoint, DeliveryIntent};
use state::ReplicaState;
pub(crate) use state::read_gate::PrefixGuard;
pub(crate) use state::traffic::PassThroughGuard;
pub use status::progress::{ApplicationHealth, Counts, Progress};
use status::publisher::Writers;
pub use status::resolution::{KnownCommand, Resolution};

#[doc(hidden)]
pub use crate::compat::in_replica::*;

/// The state machine of one agent.
#[derive(Debug)]
pub struct Replica {
    context: Context,
    monitor: Monitor,
}

impl Replica {
    /// Opens the journal in [`Config::state`] and recovers the state left by the previous sidecar process.
    ///
    /// # Errors
    /// If the directory is unusable, holds data that this build cannot read, or is already open.
    pub fn open(
        config: Config,
        log: Arc<dyn Log>,
        app: Arc<dyn App>,
        detector: Arc<dyn InstanceDetector>,
    ) -> Result<(Self, Handle), Error> {
        let boot = detector.boot().map_err(|error| Error { attempt: "open", detail: error.to_string() })?;
        let (journal, recovered) =
            Journal::open_directory(&config.state, &boot, &config.pod, detector.at_startup().as_ref())?;
        Self::resume(config, log, app, detector, journal, recovered)
    }

    /// Continues where the previous sidecar process left its journal.
    pub(crate) fn resume(
        config: Config,
        log: Arc<dyn Log>,
        app: Arc<dyn App>,
        detector: Arc<dyn InstanceDetector>,
        journal: Journal,
        mut recovered: Recovered,
    ) -> Result<(Self, Handle), Error> {
        if recovered.intent.is_none() && recovered.unreadable_intent {
            recovered.intent = Some(assumed_intent(recovered.checkpoint.as_ref(), &*detector));
        }
        let (state, writers) = ReplicaState::new(journal, detector, config.skips.clone());
        let Writers { checkpointer, dispatcher, apply_loop: halts, log_observer, monitor, end, findings } =
            writers;
        dispatcher.lock().recorded = recorded_state(&recovered, config.restart);
        let check = ReplayCheck::new(&config, state.history.clone(), state.journal.clone(), findings.clone());
        let mut observers = Observers::new(check, log_observer, &findings);
        let current = recovered.checkpoint.zip(recovered.settings).map(|(checkpoint, settings)| Current {
            checkpoint,
            settings: ActiveSettings::new(settings, &config.class),
            totals: Arc::new(recovered.totals),
            schedules: Arc::new(recovered.schedules),
            subscriptions: recovered.subscriptions,
        });
        if let Some(current) = &current {
            observers.reset(Reset::Resumed(current));
        }
        let max_attempts = current.as_ref().map(|current| current.settings.class.max_attempts);
        let checkpointer =
            Checkpointer::resume(state.clone(), checkpointer, current, recovered.replay_target, || {
                same_instance_listening(&state)
            });
        let mode = if config.replicates { DeliveryMode::Replicate } else { DeliveryMode::Apply };
        let mut dispatcher =
            Dispatcher::new(app.clone(), state.clone(), dispatcher, findings, mode, recovered.attempts);
        dispatcher.resume(
            recovered.intent.as_ref(),
            max_attempts.unwrap_or(ClassSettings::default().max_attempts),
        )?;
        observers.replay_check.resume(recovered.contradictions, recovered.mismatch);
        let handle = Handle::new(state.clone());
        let monitor = Monitor { state: state.clone(), class: config.class.clone(), app, checks: monitor };
        let context = Context {
            config,
            log,
            state,
            dispatcher,
            checkpointer,
            observers,
            halts,
            end,
            revisions: recovered.revisions,
            replay_origin: None,
            volume: None,
            order_file: None,
            starts_now: false,
        };
        Ok((Self { context, monitor }, handle))
    }

    /// Names this agent in the history, and lets an administrator accept differences from it up to a position.
    pub(crate) fn with_history(mut self, agent: String, accepted: watch::Receiver<Option<Position>>) -> Self {
        let check = &mut self.context.observers.replay_check;
        check.agent = agent;
        check.accepted = accepted;
        self
    }

    /// Lets the replica report stopped streams, and stop them again in a restore.
    pub(crate) fn with_streams(mut self, streams: Arc<Streams>) -> Self {
        self.context.observers.streams.streams = Some(streams);
        self
    }

    /// Lets commands make recorded calls, wherever the log's settings name an upstream.
    pub(crate) fn with_calls(mut self, calls: Arc<Calls>) -> Self {
        self.context.dispatcher.calls = Some(calls);
        self
    }

    /// Lets only the active revision apply commands, wherever the log's settings ask for that.
    pub(crate) fn with_handover(mut self, handover: Arc<Handover>) -> Self {
        rollout::attach(&mut self.context, handover);
        self
    }

    /// Makes the replica deliver every command with [`App::deliver_batch`], if there are limits.
    #[must_use]
    pub fn with_batches(mut self, mut limits: Option<BatchLimits>) -> Self {
        // The record of a failed batch would be lost with the pod, and a poison command could never be identified.
        if let Some(limits) = limits.as_mut()
            && self.context.config.restart == Restart::Pod
        {
            tracing::warn!(
                "batches are limited to one command, because the application's files outlive its container"
            );
            limits.max_commands = 1;
        }
        self.context.dispatcher.batch_size = limits.map(BatchSize::new);
        self
    }

    /// Lets the replica take and restore snapshots.
    pub(crate) fn with_snapshots(mut self, access: SnapshotAccess) -> Self {
        self.context.observers.snapshots.access = Some(access);
        self
    }

    /// Makes the replica hand its outcomes to `events`, wherever the log's settings enable them.
    pub(crate) fn with_events(mut self, mut events: Events) -> Self {
        if let Some(current) = self.context.checkpointer.current() {
            events.reset(Reset::Resumed(current));
        }
        self.context.observers.events = events;
        self
    }

    /// Makes the replica write its outcomes to a file, if `decree replay` asks for that.
    pub(crate) fn with_backtest(
        mut self,
        backtest: Option<(Backtest, Arc<CallBudget>)>,
        whole: Option<Position>,
    ) -> Self {
        self.context.observers.outcome_file.whole = whole;
        self.context.observers.outcome_file.backtest = backtest;
        self
    }

    /// Makes the replica reorder commands with different keys, if there is a file in which to list them.
    pub(crate) fn with_reordering(mut self, order_file: Option<std::path::PathBuf>) -> Self {
        self.context.order_file = order_file;
        self
    }

    /// Makes an empty replica start at the settings entry that adds its class, if `starts_now`.
    pub(crate) fn with_start(mut self, starts_now: bool) -> Self {
        self.context.starts_now = starts_now;
        self
    }

    /// Lets the replica check the application's state.
    pub(crate) fn with_state_checker(mut self, checker: StateChecker) -> Self {
        self.context.observers.state_checks.checker = Some(checker);
        self
    }

    /// Applies the log until `stop` is canceled. A halted replica keeps serving its [`Handle`] until then.
    ///
    /// Waits for a delivery in flight at `stop`. The caller can bound that wait by dropping the future, which
    /// leaves the delivery in doubt.
    ///
    /// # Errors
    /// If the journal failed. The replica's guarantees no longer hold, and the process must exit.
    pub async fn run(self, stop: CancellationToken) -> Result<(), Error> {
        let monitor = self.monitor.run(Arc::clone(&self.context.log), self.context.end.clone());
        tokio::select! {
            biased;
            () = monitor => Ok(()),
            ended = Box::pin(ApplyLoop::new(self.context).run(stop)) => ended,
        }
    }
}

/// What the journal says about the application's state.
fn recorded_state(recovered: &Recovered, restart: Restart) -> RecordedState {
    let Recovered { checkpoint, intent, rebooted, survivor, restoring, .. } = recovered;
    let partly_restored = restoring.as_ref().map(|_| diagnosis::PARTLY_RESTORED);
    RecordedState {
        lost: partly_restored.or(survivor.as_ref().map(|_| diagnosis::SURVIVED)).map(String::from),
        life: restoring
            .as_ref()
            .or(survivor.as_ref())
            .or_else(|| checkpoint.as_ref()?.instance.as_ref())
            .cloned(),
        begun: intent.as_ref().map(DeliveryIntent::pending),
        haunted: *rebooted && restart == Restart::Pod,
    }
}

/// Replaces a delivery intent that this build cannot decode. The delivery is in doubt, and may have gone to
/// the instance that is listening now.
fn assumed_intent(checkpoint: Option<&Checkpoint>, detector: &dyn InstanceDetector) -> DeliveryIntent {
    tracing::warn!("cannot decode the last delivery intent; treating that delivery as in doubt");
    let listening = detector.current().ok().flatten();
    DeliveryIntent {
        position: checkpoint.map_or(Position(0), Checkpoint::next),
        attempt: 1,
        instance: listening.unwrap_or_else(InstanceId::unidentified),
        idempotent: false,
        batch_end: None,
    }
}

/// Whether the instance recorded in the journal is still listening.
fn same_instance_listening(state: &ReplicaState) -> bool {
    let recorded = state.recorded();
    let observation = state.observe();
    let listens = matches!(observation, Observation::Life(_));
    recorded.life.is_some() && listens && verdict(&recorded, &observation) == Verdict::Known
}
