//! Bootstraps the engine from the sidecar configuration, runs the replica and applies live configuration
//! changes (application settings, topic id, brokers).

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::document::group::Group;
use decree_wire::document::skips::Skips;
use decree_wire::document::{Class, Document, Mode, Order, Reads};
use decree_wire::position::Incarnation;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, LocalPoolHandle};

use super::features;
use crate::agent::{Agent, Engine};
use crate::app::App;
use crate::app::http::hook::routes::OwnAddresses;
use crate::app::http::{HttpApp, Settings, Target};
use crate::app::instance::InstanceDetector;
use crate::app::instance::system::KernelDetector;
use crate::backend::heartbeat::Publish;
use crate::backend::raft::member::LocalMember;
use crate::config::Locations;
use crate::config::watcher::ConfigUpdates;
use crate::features::counters::LogAccess;
use crate::features::event_wiring;
use crate::log::Log;
use crate::proposal::Proposer;
use crate::proposal::acknowledgments::{self, Acknowledgments};
use crate::proposal::barrier::Barriers;
use crate::proposal::cancel::Canceler;
use crate::replica::{self, Replica, Wiring};
use crate::telemetry::metrics::timed::TimedApp;
use crate::telemetry::traced_app::TracedApp;

mod backend;
mod background;
#[cfg(feature = "kafka")]
mod events;
#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "pulsar")]
mod pulsar;
mod raft;
mod voter;
mod wiring;

use backend::OpenBackend;
use wiring::LiveChecks;

/// A fatal error while running the engine. The process exits.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The ordering backend failed to start or to keep running.
    #[error(transparent)]
    Order(#[from] backend::Error),
    /// The replica's store failed, so its guarantees no longer hold.
    #[error("cannot apply the engine's log: {0}")]
    Replica(#[from] replica::Error),
}

/// Provides the heartbeat publisher once the backend is open.
pub type Publisher = watch::Sender<Option<Arc<dyn Publish>>>;

/// Waits for the configuration, then runs the engine until `stop` is canceled and the delivery in flight has
/// finished.
///
/// # Errors
/// If the state directory is unusable or fails, or the backend fails.
pub async fn run(
    agent: Agent,
    locations: Locations,
    publisher: Publisher,
    stop: CancellationToken,
) -> Result<(), Error> {
    if agent.pod().is_voter {
        return Ok(Box::pin(voter::run(&agent, &locations, publisher, stop)).await?);
    }
    let found = tokio::select! {
        biased;
        () = stop.cancelled() => return Ok(()),
        found = wait_for_config(&agent) => found,
    };
    let Some((document, class)) = found else { return Ok(()) };
    let class = agent.pod().override_class(class);
    tracing::info!(engine = %document.engine, class = class.name, order = ?document.order().map(|kind| kind.name()), "starting the engine");
    let detector = Arc::new(KernelDetector::new(class.port));

    features::open_snapshots(&agent, &locations);
    let opened = match document.order() {
        #[cfg(feature = "kafka")]
        Some(Order::Kafka(_)) | None => kafka::open(&agent, publisher, stop.clone()).await,
        #[cfg(not(feature = "kafka"))]
        Some(Order::Kafka(_)) | None => return Err(backend::Error::NoKafka.into()),
        #[cfg(not(feature = "kafka"))]
        Some(Order::Group(_)) if document.kafka.is_some() => return Err(backend::Error::NoKafka.into()),
        #[cfg(feature = "pulsar")]
        Some(Order::Pulsar(_)) => pulsar::open(&agent, publisher, stop.clone()).await,
        #[cfg(not(feature = "pulsar"))]
        Some(Order::Pulsar(_)) => return Err(backend::Error::NoPulsar.into()),
        Some(Order::Group(_)) => {
            raft::open(&agent, &locations, Some(&*detector), publisher, stop.clone()).await?
        }
    };
    let Some(OpenBackend { log, keep: backend_task }) = opened else { return Ok(()) };
    // Opening the backend can take long. Reread the configuration so that newly held commands are not
    // delivered.
    let document = agent.document().unwrap_or(document);
    let log = features::open_import(&agent, &document, &class, log);
    let live_responses = agent.features().live_responses.clone();
    let app = Arc::new(
        HttpApp::new(app_settings(&agent, &class))
            .with_live_responses(live_responses)
            .with_buffers(agent.buffers().clone()),
    );
    if let Some(hook) = crate::hook::Installed::find(&locations.run) {
        let pod = agent.pod();
        app.require_hook(hook, OwnAddresses::new(locations.api, &locations.ports(pod.app_port), &pod.ip));
    }
    agent.features().snapshots.attach(log.clone());
    let dependencies = Dependencies { log: log.clone(), app: app.clone(), life: detector };
    let live_config = LiveConfig {
        cluster: watch::Sender::new(document.cluster.clone()),
        expected: watch::Sender::new(incarnation(&agent, &document)),
        skips: watch::Sender::new(document.skips.clone()),
    };
    let checks = LiveChecks::default();
    checks.update(&agent, &class);
    let wiring = wiring::wire(&agent, &class, &locations, &log, &app, &checks);
    let (replica, reads) =
        open_engine(&agent, &locations, &document, &class, dependencies, &live_config, wiring)?;

    // These tasks stop together, since no read barrier can complete without the replica. If the replica or
    // the Raft member fails, the process exits at once, so that a stalled agent does not look healthy.
    //
    // The replica gets its own thread, so that waiting for the application or the journal's disk delays
    // neither votes nor clients.
    let pool = LocalPoolHandle::new(1);
    let stopped = stop.clone();
    let applying = AbortOnDropHandle::new(pool.spawn_pinned(move || replica.run(stopped)));
    let replica = async {
        match applying.await {
            Ok(result) => result.map_err(Error::from),
            // Only this function can abort the task, so this is a panic.
            Err(error) => resume_unwind(error.into_panic()),
        }
    };
    let opened = app_settings(&agent, &class);
    let live = apply_config_updates(
        agent.config_updates(),
        &agent,
        &app,
        opened,
        &live_config,
        &checks,
        stop.clone(),
    );
    let backend_task = async { backend_task.await.map_err(Error::from) };
    let background = async {
        let Some(engine) = agent.engine() else { return Ok(()) };
        #[cfg(feature = "kafka")]
        let emitting = events::run(&agent, stop.clone());
        #[cfg(not(feature = "kafka"))]
        let emitting = async {};
        let tasks = stop.run_until_cancelled(Box::pin(background::run(&agent, &engine, &class.name)));
        tokio::join!(reads.run(stop.clone()), live, tasks, emitting);
        Ok(())
    };
    tokio::try_join!(replica, backend_task, background)?;
    Ok(())
}

/// The dependencies of a replica.
#[derive(Clone, Debug)]
pub struct Dependencies {
    /// The ordered log.
    pub log: Arc<dyn Log>,
    /// The application.
    pub app: Arc<dyn App>,
    /// Detects the application instance.
    pub life: Arc<dyn InstanceDetector>,
}

/// Channels that pass configuration updates to a running replica.
#[derive(Debug)]
pub struct LiveConfig {
    /// See [`replica::Config::cluster`].
    pub cluster: watch::Sender<String>,
    /// See [`replica::Config::expected`].
    pub expected: watch::Sender<Option<Incarnation>>,
    /// See [`replica::Config::skips`].
    pub skips: watch::Sender<Skips>,
}

/// The tasks that reads wait for.
#[derive(Debug)]
pub struct ReadTasks(Barriers, acknowledgments::Runner);

impl ReadTasks {
    /// Runs until `stop` is canceled.
    pub async fn run(self, stop: CancellationToken) {
        let Self(barriers, acknowledgments) = self;
        tokio::join!(barriers.run(stop.clone()), stop.run_until_cancelled(Box::pin(acknowledgments.run())));
    }
}

fn configure_reads(acknowledgments: &Acknowledgments, document: &Document) {
    let has_them = |class: &Class| matches!(class.mode, Mode::Replicate { reads: Reads::Acknowledged, .. });
    acknowledgments
        .set_enabled(document.classes.iter().any(has_them) || !document.acknowledged_reads.is_empty());
    acknowledgments.set_only_class(document.classes.len() == 1);
}

/// Opens a replica whose only features are events and subscriptions, and registers the engine with the agent. The
/// caller must run both returned values.
///
/// # Errors
/// If the state directory is unusable.
pub fn open(
    agent: &Agent,
    locations: &Locations,
    document: &Document,
    class: &Class,
    dependencies: Dependencies,
    live_config: &LiveConfig,
) -> Result<(Replica, ReadTasks), Error> {
    let wiring = event_wiring(&agent.features().events, &agent.features().subscriptions);
    open_engine(agent, locations, document, class, dependencies, live_config, wiring)
}

fn open_engine(
    agent: &Agent,
    locations: &Locations,
    document: &Document,
    class: &Class,
    Dependencies { log, app, life: detector }: Dependencies,
    live_config: &LiveConfig,
    wiring: Wiring,
) -> Result<(Replica, ReadTasks), Error> {
    let timed = Arc::new(TimedApp::new(app, agent.metrics().clone()));
    let speed = timed.speed();
    let features = agent.features();
    let traced = Arc::new(TracedApp::new(timed, features.tracing.clone()));
    let settings = replica_config(agent, document, class, locations, live_config);
    let queues = wiring.queues.clone();
    let (replica, handle) = Replica::open(settings, log.clone(), traced.clone(), detector, wiring)?;
    traced.watch(handle.progress());
    features.crdts.attach(LogAccess { log: log.clone(), replica: handle.clone() });
    let (barriers, barrier) = Barriers::new(agent.pod().name.clone(), log.clone(), handle.clone());
    let (acknowledgments, runner) =
        Acknowledgments::new(agent.pod().name.clone(), class.name.clone(), log.clone(), handle.clone());
    configure_reads(&acknowledgments, document);
    let canceler = Canceler::new(agent.pod().name.clone(), class.name.clone(), log.clone(), handle.clone());
    let name = document.engine.clone();
    let version = agent.pod().version;
    agent.set_engine(Engine {
        proposer: Proposer::new(
            name.clone(),
            version,
            log.clone(),
            handle.clone(),
            agent.metrics().clone(),
            agent.cancel_waits().clone(),
        )
        .with(features.quota.clone(), features.tracing.clone(), queues)
        .with_live_responses(features.live_responses.clone())
        .with_class(class.name.clone())
        .with_acknowledgments(acknowledgments.clone())
        .with_canceler(canceler)
        .with_renewals(features.calls.get().map(|calls| calls.renewals.clone()).unwrap_or_default())
        .with_own_commands(features.calls.get().map(|calls| calls.own_commands()).unwrap_or_default())
        .with_queue(features.overload.subscribe(), replica.max_batch(), speed)
        .with_gate(features.write_gate.clone()),
        name,
        port: class.port,
        log,
        replica: handle,
        barriers: barrier,
        acknowledgments,
    });
    Ok((replica, ReadTasks(barriers, runner)))
}

/// Waits for a configuration that contains this pod's class. Returns `None` if the watcher has stopped.
async fn wait_for_config(agent: &Agent) -> Option<(Arc<Document>, Class)> {
    let mut config_updates = agent.config_updates();
    loop {
        config_updates.borrow_and_update();
        match (agent.document(), agent.class()) {
            (Some(document), Ok(class)) => return Some((document, class)),
            (Some(_), Err(why)) => tracing::warn!("{why}"),
            (None, _) => {}
        }
        config_updates.changed().await.ok()?;
    }
}

/// The log's expected incarnation, or `None` if not yet known. A Raft member's disk takes precedence, because
/// it records the group and epoch before the configuration does.
fn incarnation(agent: &Agent, document: &Document) -> Option<Incarnation> {
    match document.order()? {
        Order::Kafka(kafka) => kafka.topic_id.clone().map(Incarnation),
        Order::Pulsar(pulsar) => pulsar.topic_id.clone().map(Incarnation),
        Order::Group(Group { genesis, fixed, .. }) => {
            if let Some(genesis_on_disk) = agent.member().and_then(LocalMember::genesis) {
                return Some(genesis_on_disk.incarnation.clone());
            }
            let decided = genesis.as_ref().map(|genesis| &genesis.incarnation);
            decided.or(fixed.as_ref().map(|fixed| &fixed.incarnation)).cloned()
        }
    }
}

/// Applies live configuration changes.
///
/// The application's port and delivery mode change only for new pods. Updates reach pods at different times,
/// and two pods that deliver one position differently have diverged.
async fn apply_config_updates(
    mut config_updates: ConfigUpdates,
    agent: &Agent,
    app: &HttpApp,
    opened: Settings,
    LiveConfig { cluster, expected, skips }: &LiveConfig,
    checks: &LiveChecks,
    stop: CancellationToken,
) {
    loop {
        let document = config_updates.borrow_and_update().current.clone();
        let configured = document.as_ref().and_then(|document| incarnation(agent, document));
        if let Some(document) = &document {
            if let Some(engine) = agent.engine() {
                configure_reads(&engine.acknowledgments, document);
            }
            skips.send_if_modified(|known| {
                let changed = *known != document.skips;
                known.clone_from(&document.skips);
                changed
            });
        }
        if let Some(document) = document
            && configured.is_some()
        {
            // Send the cluster first: the replica checks ownership when the incarnation arrives. A
            // configuration without an incarnation has no reliable cluster yet.
            cluster.send_replace(document.cluster.clone());
        }
        expected.send_if_modified(|known| {
            let changed = configured.is_some() && *known != configured;
            if changed {
                known.clone_from(&configured);
            }
            changed
        });
        if let Ok(class) = agent.class() {
            let Settings { port, target, .. } = opened.clone();
            app.configure(Settings { port, target, ..app_settings(agent, &class) });
            checks.update(agent, &class);
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            changed = config_updates.changed() => if changed.is_err() { return stop.cancelled().await },
        }
    }
}

fn replica_config(
    agent: &Agent,
    document: &Document,
    class: &Class,
    locations: &Locations,
    LiveConfig { cluster, expected, skips }: &LiveConfig,
) -> replica::Config {
    replica::Config {
        engine: document.engine.clone(),
        cluster: cluster.subscribe(),
        class: class.name.clone(),
        version: agent.pod().version,
        replicates: matches!(class.mode, Mode::Replicate { .. }),
        batch: class.batch,
        restart: agent.pod().restart,
        pod: agent.pod().uid.clone(),
        state: locations.state.clone(),
        expected: expected.subscribe(),
        skips: skips.subscribe(),
    }
}

fn app_settings(agent: &Agent, class: &Class) -> Settings {
    let target = match &class.mode {
        Mode::Apply { path } => Target::Apply { path: path.clone() },
        Mode::Replicate { .. } => Target::Replicate,
    };
    Settings {
        port: class.port,
        target,
        health_path: class.health_path.clone(),
        overdue_after: Duration::from_millis(class.overdue_after_ms),
        deliver_headers: agent.deliver_headers(),
    }
}
