//! Agent state shared by all listeners: pod metadata, sidecar configuration, shutdown state and, once it is
//! open, the engine.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use decree_wire::direct_call::DirectCall;
use decree_wire::document::{Class, Document, Mode};
use decree_wire::heartbeat::{CallsFor, State, Trouble};
use decree_wire::position::EngineName;
use http::HeaderMap;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::agent::features::Features;
use crate::agent::readiness::ReadinessInputs;
use crate::agent::shutdown::{Phase, ProposalListener};
use crate::app::probe::Probe;
use crate::backend::raft::RaftLog;
use crate::backend::raft::member::LocalMember;
use crate::config::Pod;
use crate::config::watcher::ConfigUpdates;
use crate::hook::direct_calls;
use crate::log::Log;
use crate::log::failures::BlockedOperations;
use crate::proposal::acknowledgments::Acknowledgments;
use crate::proposal::{self, Proposer, barrier};
use crate::replica::{self, ApplicationHealth, Progress};
use crate::telemetry::metrics::Metrics;
use crate::util::buffer::BufferPool;

mod features;
pub(crate) mod lag;
pub(crate) mod log_time;
pub mod readiness;
pub mod shutdown;
pub mod status;
mod substitution;
mod traffic;
mod withdrawal;

/// The log and the replica that applies it. Opened once the sidecar configuration is loaded.
#[derive(Debug)]
pub struct Engine {
    /// The engine that the log belongs to.
    pub name: EngineName,
    /// The application's port at the time the engine was opened.
    pub port: u16,
    /// The backend that orders commands.
    pub log: Arc<dyn Log>,
    /// The replica that applies the log to the application.
    pub replica: replica::Handle,
    /// Handles proposals.
    pub proposer: Proposer,
    /// Handles read barriers.
    pub barriers: barrier::Handle,
    /// Handles reads that include every acknowledged write.
    pub acknowledgments: Acknowledgments,
}

/// State shared by all listeners. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Agent(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    pod: Pod,
    config_updates: ConfigUpdates,
    shutdown: shutdown::Handle,
    metrics: Metrics,
    buffers: BufferPool,
    probe: Probe,
    engine: watch::Sender<Option<Arc<Engine>>>,
    member: OnceLock<LocalMember>,
    /// Why there is no member yet.
    startup_trouble: watch::Sender<Option<Trouble>>,
    heartbeats: watch::Sender<Heartbeats>,
    was_ready: AtomicBool,
    cancel_waits: CancellationToken,
    blocked_operations: BlockedOperations,
    features: Features,
}

/// Status of heartbeat publishing.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Heartbeats {
    /// Sequence number of the last heartbeat that the backend accepted, if any.
    pub sequence: Option<u64>,
    /// The error, if the latest heartbeat failed.
    pub trouble: Option<String>,
}

impl Agent {
    /// Creates an agent that has no engine yet.
    pub fn new(pod: Pod, config_updates: ConfigUpdates, metrics: Metrics, buffers: BufferPool) -> Self {
        Self(Arc::new(Inner {
            probe: Probe::new(pod.liveness.clone(), pod.ip.clone()),
            shutdown: shutdown::Handle::new(
                Duration::from_secs(pod.grace_seconds),
                Duration::from_secs(pod.linger_seconds),
            ),
            pod,
            config_updates: config_updates.clone(),
            metrics,
            buffers,
            engine: watch::Sender::new(None),
            member: OnceLock::new(),
            startup_trouble: watch::Sender::default(),
            heartbeats: watch::Sender::default(),
            was_ready: AtomicBool::new(false),
            cancel_waits: CancellationToken::new(),
            blocked_operations: BlockedOperations::default(),
            features: Features::new(config_updates),
        }))
    }

    /// The pod's metadata and settings.
    pub fn pod(&self) -> &Pod {
        &self.0.pod
    }

    /// The process-wide shutdown state.
    #[must_use]
    pub fn shutdown(&self) -> &shutdown::Handle {
        &self.0.shutdown
    }

    /// The process-wide metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// The process-wide pool for responses and recorded calls.
    pub(crate) fn buffers(&self) -> &BufferPool {
        &self.0.buffers
    }

    /// The optional features.
    pub(crate) fn features(&self) -> &Features {
        &self.0.features
    }

    /// The application's original liveness probe, which the sidecar runs on its behalf.
    pub fn probe(&self) -> &Probe {
        &self.0.probe
    }

    /// Responds to the liveness probe of the application container.
    ///
    /// # Errors
    /// Returns why the container must restart. The kubelet copies the text into an Event.
    pub(crate) fn application_alive(&self) -> Result<(), String> {
        let progress = self.progress();
        match progress.as_ref().map(|progress| (progress.calls_for, &progress.unknown)) {
            Some((Some(CallsFor::ContainerRestart), Some(unknown))) => Err(unknown.message.clone()),
            _ => self.0.probe.poll(Instant::now()),
        }
    }

    /// Stores the local Raft member. It is opened once per process, so later calls are ignored.
    pub(crate) fn set_member(&self, member: LocalMember) {
        let _ = self.0.member.set(member);
    }

    /// Sets or clears why the local Raft member cannot be opened yet.
    pub(crate) fn set_startup_trouble(&self, trouble: Option<Trouble>) {
        self.0.startup_trouble.send_replace(trouble);
    }

    /// The local Raft member. `None` until it is opened, and with the Kafka backend.
    pub fn member(&self) -> Option<&LocalMember> {
        self.0.member.get()
    }

    /// Makes the opened engine available to the listeners.
    pub(crate) fn set_engine(&self, engine: Engine) {
        self.0.engine.send_replace(Some(Arc::new(engine)));
    }

    /// The engine, if it has been opened.
    pub fn engine(&self) -> Option<Arc<Engine>> {
        self.0.engine.borrow().clone()
    }

    /// The latest valid sidecar configuration.
    pub fn document(&self) -> Option<Arc<Document>> {
        self.0.config_updates.borrow().current.clone()
    }

    /// Subscribes to changes of the sidecar configuration.
    pub fn config_updates(&self) -> ConfigUpdates {
        self.0.config_updates.clone()
    }

    /// Headers added to every delivery to the application.
    pub fn deliver_headers(&self) -> HeaderMap {
        self.0.config_updates.borrow().credentials.deliver_headers.clone()
    }

    /// This agent's class in the latest valid configuration.
    ///
    /// # Errors
    /// Returns a user-facing message if no configuration is loaded or it lacks the class.
    pub fn class(&self) -> Result<Class, String> {
        class(&self.0.config_updates.borrow(), self.0.pod.class.as_deref())
    }

    /// Checks whether the given listener currently accepts proposals.
    ///
    /// # Errors
    /// Fails if the agent is shutting down.
    pub fn accepts(&self, listener: ProposalListener) -> Result<(), proposal::Error> {
        let shutdown = self.0.shutdown.current();
        let application = shutdown.phase == Phase::Running || !self.application_gone();
        let accepts = shutdown.accepts(listener, application, Instant::now());
        if accepts { Ok(()) } else { Err(proposal::Error::Draining) }
    }

    /// Canceled when pending proposals can no longer get an outcome from this agent.
    pub fn cancel_waits(&self) -> &CancellationToken {
        &self.0.cancel_waits
    }

    /// Cancels pending waits for outcomes if the agent is shutting down and the application has already
    /// stopped. The commands are committed, so clients can get the outcomes from another agent.
    ///
    /// Many applications close their port first and then finish in-flight requests, so a delivery in progress
    /// is awaited.
    pub fn cancel_waits_if_application_gone(&self) {
        let is_delivering = || self.engine().is_some_and(|engine| engine.replica.is_delivering());
        let shutdown = self.0.shutdown.current();
        // The application keeps serving during its `preStop` sleep, and an unhealthy one may recover.
        let is_gone = || {
            if shutdown.lingers(Instant::now()) { self.application_exited() } else { self.application_gone() }
        };
        if shutdown.phase >= Phase::Flushed
            || (shutdown.phase == Phase::Draining && is_gone() && !is_delivering())
        {
            self.0.cancel_waits.cancel();
        }
    }

    /// Whether the application process has exited.
    pub(crate) fn application_exited(&self) -> bool {
        self.engine().is_none_or(|engine| engine.replica.application_known().is_err())
    }

    /// Whether the application has exited, is unhealthy or refuses deliveries.
    fn application_gone(&self) -> bool {
        let is_unhealthy = |engine: &Engine| {
            let progress = engine.replica.progress();
            let application = &progress.borrow().application;
            matches!(application, ApplicationHealth::Unwell(_) | ApplicationHealth::Refusing(_))
        };
        self.application_exited() || self.engine().is_some_and(|engine| is_unhealthy(&engine))
    }

    /// Reasons why the agent is not ready. Empty if it is ready.
    pub fn unready(&self) -> Vec<Trouble> {
        let mut troubles = self.blockers();
        if troubles.is_empty() && self.is_applying() {
            troubles.extend(self.0.features.withdrawal.lock().trouble());
            troubles.extend(self.missing_write().filter(|_| self.has_substitute()));
        }
        let ready = troubles.is_empty();
        if self.0.was_ready.swap(ready, Ordering::Relaxed) != ready {
            tracing::info!(ready, why = ?troubles.iter().map(|t| &t.message).collect::<Vec<_>>(), "readiness changed");
        }
        troubles
    }

    /// The reasons to be unready, apart from those that need a substitute.
    fn blockers(&self) -> Vec<Trouble> {
        let mut troubles = self.with_readiness_inputs(|inputs, _| self.own_blockers(inputs));
        // A new, empty instance passes its health check before the apply loop has noticed it.
        if let Some(engine) = self.engine()
            && troubles.is_empty()
            && let Err(unknown) = engine.replica.responder_known()
        {
            troubles
                .push(engine.replica.with_progress(|progress| progress.trouble.clone()).unwrap_or(unknown));
        }
        troubles.extend(self.0.features.peer_lag.lock().trouble(Instant::now()));
        // A retired agent needs neither its replica nor its application to forward requests.
        if self.0.features.handover.keeps_relaying()
            && self.phase() == Phase::Running
            && self.progress().is_some_and(|progress| progress.calls_for.is_none())
        {
            troubles = Vec::from_iter(self.relay_failure());
        }
        if let Some(member) = self.member() {
            member.add_unready(&mut troubles);
        }
        troubles
    }

    fn relay_failure(&self) -> Option<Trouble> {
        let failure = self.0.features.relay_failure.lock().clone()?;
        self.0.features.handover.keeps_relaying().then_some(failure)
    }

    fn own_blockers(&self, inputs: ReadinessInputs<'_>) -> Vec<Trouble> {
        if self.pod().is_voter {
            readiness::unready_voter(inputs, self.member().and_then(LocalMember::log).is_some())
        } else {
            readiness::unready(inputs)
        }
    }

    /// Whether the agent is active, has caught up since its start, and is not shutting down.
    pub(crate) fn is_applying(&self) -> bool {
        let is_running =
            |engine: Arc<Engine>| engine.replica.with_progress(|progress| progress.state == State::Running);
        self.phase() == Phase::Running && self.engine().is_some_and(is_running)
    }

    /// All current problems, including those that do not affect readiness.
    pub fn troubles(&self) -> Vec<Trouble> {
        let mut troubles = self.with_readiness_inputs(|inputs, stale_document| {
            readiness::with_warnings(self.own_blockers(inputs), inputs, stale_document)
        });
        troubles.extend(self.0.features.peer_lag.lock().trouble(Instant::now()));
        let stall = self.0.features.withdrawal.lock().trouble();
        // Any other reason to be unready is nearer to the cause.
        troubles.extend(stall.filter(|_| self.blockers().is_empty()));
        troubles.extend(self.withdrawn());
        troubles.extend(self.relay_failure());
        troubles.extend(self.0.blocked_operations.troubles());
        troubles.extend(self.member().and_then(LocalMember::log).and_then(RaftLog::disk_warning));
        troubles.extend(self.0.features.crdts.troubles());
        troubles.extend(self.0.features.snapshots.troubles());
        let do_other_keys_wait = self.engine().is_some_and(|engine| engine.replica.do_other_keys_wait());
        troubles.extend(self.0.features.calls.get().and_then(|calls| calls.trouble(do_other_keys_wait)));
        troubles.extend(self.0.features.calls.get().and_then(|calls| calls.late_call()));
        troubles.extend(self.0.features.events.trouble());
        troubles.extend(self.0.features.import.get().and_then(|import| import.trouble()));
        troubles.extend(self.0.features.writes_stopped());
        if let Ok(Class { mode: Mode::Replicate { .. }, .. }) = self.class() {
            troubles.extend(self.0.features.traffic.trouble(&self.0.features.capture_settings()));
            troubles.extend(self.0.features.traffic.token_keys_trouble());
            troubles.extend(self.0.features.traffic.credentials_trouble(&self.0.features.capture_settings()));
        }
        troubles.extend(self.engine().and_then(|engine| engine.proposer.overload_warning()));
        troubles.extend(self.0.features.scale.trouble());
        troubles.extend(self.engine().and_then(|engine| log_time::trouble(&engine.replica)));
        if let Some(member) = self.member() {
            member.add_troubles(&mut troubles);
        }
        troubles.extend(direct_calls::troubles(self.direct_calls()));
        troubles
    }

    fn direct_calls(&self) -> Vec<DirectCall> {
        let (Some(engine), Ok(class)) = (self.engine(), self.class()) else { return Vec::new() };
        self.0.features.direct_calls(&class.name, &engine.replica)
    }

    /// Operations that the Kafka brokers currently deny.
    pub(crate) fn blocked_operations(&self) -> &BlockedOperations {
        &self.0.blocked_operations
    }

    /// The current shutdown phase.
    pub fn phase(&self) -> Phase {
        self.0.shutdown.current().phase
    }

    /// The replica's progress. `None` until the replica is opened.
    pub fn progress(&self) -> Option<Progress> {
        self.engine().map(|engine| engine.replica.progress().borrow().clone())
    }

    /// Status of heartbeat publishing.
    pub fn heartbeats(&self) -> Heartbeats {
        self.0.heartbeats.borrow().clone()
    }

    /// Records the result of publishing a heartbeat.
    pub(crate) fn record_heartbeat(&self, sequence: u64, result: Result<(), String>) {
        self.0.heartbeats.send_modify(|state| match result {
            Ok(()) => *state = Heartbeats { sequence: Some(sequence), trouble: None },
            Err(trouble) => state.trouble = Some(trouble),
        });
    }

    fn with_readiness_inputs<T>(&self, evaluate: impl FnOnce(ReadinessInputs<'_>, Option<&str>) -> T) -> T {
        let config_updates = self.0.config_updates.borrow().clone();
        let needs_no_class = self.0.pod.is_voter && config_updates.current.is_some();
        let class = class(&config_updates, self.0.pod.class.as_deref());
        let progress = self.progress();
        let group =
            self.member().map_or_else(|| self.0.startup_trouble.borrow().clone(), LocalMember::wait_reason);
        let inputs = ReadinessInputs {
            phase: self.phase(),
            document: if needs_no_class { Ok(()) } else { class.as_ref().map(drop).map_err(String::as_str) },
            group: group.as_ref(),
            progress: progress.as_ref(),
        };
        evaluate(inputs, config_updates.trouble.as_deref())
    }
}

fn class(state: &crate::config::watcher::State, name: Option<&str>) -> Result<Class, String> {
    let Some(document) = &state.current else {
        return Err(state
            .trouble
            .clone()
            .unwrap_or_else(|| "the sidecar configuration is not loaded yet".into()));
    };
    document.class(name).cloned().ok_or_else(|| {
        let classes: Vec<_> = document.classes.iter().map(|class| class.name.as_str()).collect();
        format!(
            "engine {} has no class {:?} (available: {}); correct the pod's decree.dev/class label",
            document.engine,
            name.unwrap_or_default(),
            classes.join(", ")
        )
    })
}
