//! Assembles a replica from its wiring and from what the previous sidecar process left in the journal.

use std::sync::Arc;

use decree_wire::document::batch::BatchLimits;
use decree_wire::position::Position;
use decree_wire::probe::Restart;
use decree_wire::settings::ClassSettings;

use super::apply::ApplyLoop;
use super::checkpointer::Checkpointer;
use super::checks::Checks;
use super::config::Config;
use super::context::Context;
use super::core::current::Current;
use super::core::decision::ActiveSettings;
use super::delivery::Dispatcher;
use super::delivery::report::Reporter;
use super::handle::Handle;
use super::journal::open::Recovered;
use super::journal::{Error, Journal};
use super::monitor::{Monitor, handlers};
use super::observers::Observers;
use super::pipeline::{Pipeline, SkipWatch};
use super::ports::admission::AlwaysAdmitted;
use super::ports::observer::Reset;
use super::restore::Restorer;
use super::schema::{Checkpoint, DeliveryIntent};
use super::startup_seed::StartupSeed;
use super::state::ReplicaState;
use super::wiring::Wiring;
use super::{Replica, diagnosis};
use crate::app::App;
use crate::app::instance::verdict::{Observation, RecordedState, Verdict, verdict};
use crate::app::instance::{InstanceDetector, InstanceId};
use crate::log::Log;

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
        wiring: Wiring,
    ) -> Result<(Self, Handle), Error> {
        let boot = detector.boot().map_err(|error| Error { attempt: "open", detail: error.to_string() })?;
        let (journal, recovered) =
            Journal::open_directory(&config.state, &boot, &config.pod, detector.at_startup().as_ref())?;
        Self::resume(config, log, app, detector, wiring, journal, recovered)
    }

    /// Continues where the previous sidecar process left its journal.
    pub(crate) fn resume(
        config: Config,
        log: Arc<dyn Log>,
        app: Arc<dyn App>,
        detector: Arc<dyn InstanceDetector>,
        wiring: Wiring,
        journal: Journal,
        mut recovered: Recovered,
    ) -> Result<(Self, Handle), Error> {
        if recovered.intent.is_none() && recovered.unreadable_intent {
            recovered.intent = Some(assumed_intent(recovered.checkpoint.as_ref(), &*detector));
        }
        journal.read_into(wiring.options.buffers.clone());
        let (state, writers) = ReplicaState::new(journal, detector, config.skips.clone());
        let has_volume = wiring.snapshots.as_ref().is_some_and(|access| access.volume.is_some());
        let keeps_files = has_volume || config.restart == Restart::Pod || wiring.options.is_state_undeclared;
        writers.dispatcher.lock().recorded = recorded_state(&recovered, keeps_files);
        writers.log_observer.lock().scale = wiring.options.scale.clone();
        let mut features = wiring.observers;
        features.extend(wiring.hook.map(|access| handlers::attach(&state, access)));
        let context = Context {
            config,
            options: wiring.options,
            log,
            state: state.clone(),
            admission: wiring.admission.unwrap_or_else(|| Arc::new(AlwaysAdmitted)),
            queues: wiring.queues.clone(),
            snapshots: wiring.snapshots,
            volume: None,
        };
        let startup_seed = wiring.seeded_hook.map(|hook| StartupSeed::new(hook, &context));
        let current = recovered.checkpoint.zip(recovered.settings).map(|(checkpoint, settings)| Current {
            checkpoint,
            settings: ActiveSettings::new(settings, &context.config.class),
            totals: Arc::new(recovered.totals),
            schedules: Arc::new(recovered.schedules),
            subscriptions: recovered.subscriptions,
        });

        let mut checks =
            Checks::new(&context, wiring.state_checker, wiring.accepted_replay, &writers.findings);
        checks.replay.reports_only = wiring.reports_only;
        let mut observers = Observers::new(
            features,
            context.snapshots.as_ref(),
            writers.log_observer,
            writers.keyless_counter,
            writers.findings.clone(),
        );
        let mut max_attempts = ClassSettings::default().max_attempts;
        if let Some(current) = &current {
            max_attempts = current.settings.class.max_attempts;
            for observer in observers.with(&mut checks) {
                observer.reset(Reset::Resumed(current));
            }
        }
        let checkpointer = Checkpointer::resume(
            state.clone(),
            writers.checkpointer,
            current,
            recovered.replay_target,
            recovered.revisions,
            || same_instance_listening(&state),
        );
        let report = Reporter::new(writers.dispatcher, writers.findings);
        let mut dispatcher = Dispatcher::new(&context, app.clone(), wiring.calls, report, recovered.attempts);
        dispatcher.set_batch_limits(batch_limits(&context.config));
        dispatcher.failures.resume(recovered.intent.as_ref(), max_attempts)?;
        checks.replay.resume(recovered.contradictions, recovered.differences, recovered.mismatch);
        checks.peers.resume(recovered.dispute);
        checks.state.warnings.resume(recovered.doubts);
        checks.pacing.agreed = recovered.pacing;
        context.admission.resume(checkpointer.revisions(), checkpointer.checkpoint().map(Checkpoint::next));

        let class = context.config.class.clone();
        let report = dispatcher.report.clone();
        let volume = context.snapshots.as_ref().and_then(|access| access.volume.clone());
        let monitor = Monitor { state: state.clone(), class, app, checks: writers.monitor, report, volume };
        let skips = SkipWatch(context.config.skips.clone());
        let apply_loop = ApplyLoop {
            context,
            pipeline: Pipeline { dispatcher, checkpointer, checks, observers, skips },
            restorer: Restorer::default(),
            halts: writers.apply_loop,
            end: writers.end,
        };
        Ok((Self { apply_loop, monitor, startup_seed }, Handle::new(state, wiring.queues)))
    }
}

/// The configured limits of a batch, or one command if the pod's restart would lose the record of a failed batch. A poison
/// command could then never be identified.
fn batch_limits(config: &Config) -> Option<BatchLimits> {
    let mut limits = config.batch?;
    if config.restart == Restart::Pod {
        tracing::warn!(
            "batches are limited to one command, because the application's files outlive its container"
        );
        limits.max_commands = 1;
    }
    Some(limits)
}

/// What the journal says about the application's state. `keeps_files` tells that part of it outlives the application's
/// process.
fn recorded_state(recovered: &Recovered, keeps_files: bool) -> RecordedState {
    let Recovered { checkpoint, intent, rebooted, damaged, survivor, restoring, .. } = recovered;
    let haunted = *rebooted && keeps_files;
    let lost = if restoring.is_some() {
        Some(diagnosis::PARTLY_RESTORED)
    } else if *damaged && (haunted || survivor.is_some()) {
        Some(diagnosis::JOURNAL_DAMAGED)
    } else {
        survivor.as_ref().map(|_| diagnosis::SURVIVED)
    };
    RecordedState {
        lost: lost.map(String::from),
        life: restoring
            .as_ref()
            .or(survivor.as_ref())
            .or_else(|| checkpoint.as_ref()?.instance.as_ref())
            .cloned(),
        begun: intent.as_ref().map(DeliveryIntent::pending),
        haunted,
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
