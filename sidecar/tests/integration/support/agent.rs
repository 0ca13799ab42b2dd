//! An in-process agent: an in-memory log, a scripted application and a replica between them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::app::App;
use decree_sidecar::app::instance::InstanceDetector;
use decree_sidecar::app::instance::scripted::ScriptedDetector;
use decree_sidecar::app::scripted::ScriptedApp;
use decree_sidecar::log::memory::MemoryLog;
use decree_sidecar::log::{Log, NewEntry};
use decree_sidecar::replica::{Config, Handle, Progress, Replica, Wiring};
use decree_wire::command::{Command, Identity, engine_source};
use decree_wire::control::Control;
use decree_wire::document::batch::BatchLimits;
use decree_wire::document::skips::Skips;
use decree_wire::heartbeat::{State, Trouble};
use decree_wire::position::{Incarnation, Position};
use decree_wire::probe::Restart;
use decree_wire::settings::{ClassSettings, Dedup, DigestOf, Settings};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::batching::{Batches, Batching};
use super::replica::replica_config;
use super::settings::{CLUSTER, class_settings, engine, log_settings};
use crate::wait::Deadline;

/// Timeout in paused time, long enough for every backoff.
const LIMIT: Duration = Duration::from_secs(600);

/// The command version that the application understands.
pub(crate) const SUPPORTED_VERSION: u32 = 2;

pub(crate) fn settings() -> Settings {
    let class = ClassSettings { digest: DigestOf::Outcome, max_attempts: 3, ..class_settings() };
    Settings {
        dedup: Dedup { window: 1000, outcomes: 100, outcome_bytes: 1 << 20 },
        classes: [("opa".to_owned(), class)].into(),
        ..log_settings()
    }
}

pub(crate) fn command(id: &str, payload: &'static str) -> Command {
    Command { id: Some(id.to_owned()), payload: Bytes::from_static(payload.as_bytes()), ..Command::default() }
}

pub(crate) fn identity(id: &str) -> Identity {
    Identity { source: engine_source(&engine()), id: id.to_owned() }
}

/// The state that survives a sidecar restart.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) log: MemoryLog,
    pub(crate) app: Arc<ScriptedApp>,
    pub(crate) detector: Arc<ScriptedDetector>,
    pub(crate) cluster: watch::Sender<String>,
    pub(crate) expected: watch::Sender<Option<Incarnation>>,
    pub(crate) skips: watch::Sender<Skips>,
    /// If set, agents deliver in batches.
    pub(crate) batch: Option<BatchLimits>,
    pub(crate) batches: Arc<Mutex<Batches>>,
    folder: TempDir,
}

impl World {
    /// Starts with an empty log.
    pub(crate) fn empty() -> Self {
        Self::with(MemoryLog::new())
    }

    /// Starts with an existing log.
    pub(crate) fn with(log: MemoryLog) -> Self {
        Self {
            log,
            app: Arc::new(ScriptedApp::default()),
            detector: Arc::new(ScriptedDetector::new(1)),
            cluster: watch::Sender::new(CLUSTER.into()),
            expected: watch::Sender::new(Some(Incarnation("memory-1".into()))),
            skips: watch::Sender::default(),
            batch: None,
            batches: Arc::default(),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    /// Starts with the settings entry at position 0.
    pub(crate) async fn new() -> Self {
        let world = Self::empty();
        world.control(Control::Settings(settings())).await;
        world
    }

    pub(crate) async fn command(&self, id: &str, payload: &'static str) -> Position {
        self.log.append(&NewEntry::Command(command(id, payload))).await.unwrap()
    }

    pub(crate) async fn control(&self, control: Control) -> Position {
        self.log.append(&NewEntry::Control(control)).await.unwrap()
    }

    /// Waits until the application has received its first delivery.
    pub(crate) async fn until_first_delivery(&self) {
        let deadline = Deadline::after(LIMIT);
        while self.app.positions().is_empty() {
            deadline.tick("the first delivery").await;
        }
    }

    /// The sidecar's state directory.
    pub(crate) fn state(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn start(&self) -> Agent {
        self.start_as(false, self.folder.path())
    }

    pub(crate) fn start_as(&self, replicates: bool, state: &Path) -> Agent {
        self.start_with(Restart::Container, replicates, state)
    }

    /// Starts an agent whose application state can be reset only by replacing the pod.
    pub(crate) fn start_in_pod(&self) -> Agent {
        self.start_with(Restart::Pod, false, self.folder.path())
    }

    /// Simulates a container restart: the application loses its state and listens on a new socket.
    pub(crate) fn restart_application(&self, inode: u32) {
        self.app.restart();
        self.detector.restart(inode);
    }

    /// Starts an agent with an application that is also its own instance detector.
    pub(crate) fn start_with_app<A: App + InstanceDetector + 'static>(
        &self,
        app: &Arc<A>,
        state: &Path,
    ) -> Agent {
        self.open(Restart::Container, false, state, app.clone(), app.clone())
    }

    /// Starts an agent with another instance detector.
    pub(crate) fn start_with_detector(&self, detector: Arc<dyn InstanceDetector>) -> Agent {
        self.open(Restart::Container, false, self.folder.path(), self.app.clone(), detector)
    }

    fn start_with(&self, restart: Restart, replicates: bool, state: &Path) -> Agent {
        self.open(restart, replicates, state, self.app.clone(), self.detector.clone())
    }

    fn open(
        &self,
        restart: Restart,
        replicates: bool,
        state: &Path,
        app: Arc<dyn App>,
        detector: Arc<dyn InstanceDetector>,
    ) -> Agent {
        let config = Config {
            cluster: self.cluster.subscribe(),
            class: "opa".into(),
            version: SUPPORTED_VERSION,
            replicates,
            batch: self.batch,
            restart,
            expected: self.expected.subscribe(),
            skips: self.skips.subscribe(),
            ..replica_config(state)
        };
        let app = match self.batch {
            Some(_) => Arc::new(Batching { app, batches: self.batches.clone() }),
            None => app,
        };
        Agent::start(config, Arc::new(self.log.clone()), app, detector)
    }
}

/// One run of the sidecar.
#[derive(Debug)]
pub(crate) struct Agent {
    pub(crate) handle: Handle,
    stop: CancellationToken,
    task: JoinHandle<Result<(), decree_sidecar::replica::Error>>,
}

impl Agent {
    pub(crate) fn start(
        config: Config,
        log: Arc<dyn Log>,
        app: Arc<dyn App>,
        detector: Arc<dyn InstanceDetector>,
    ) -> Self {
        let (replica, handle) = Replica::open(config, log, app, detector, Wiring::default()).unwrap();
        let stop = CancellationToken::new();
        let task = tokio::spawn(replica.run(stop.clone()));
        Self { handle, stop, task }
    }

    pub(crate) async fn until(&self, condition: impl Fn(&Progress) -> bool) -> Progress {
        let mut progress = self.handle.progress();
        let result = tokio::time::timeout(LIMIT, progress.wait_for(|p| condition(p))).await;
        match result {
            Ok(progress) => progress.unwrap().clone(),
            Err(_) => panic!("timed out: {:#?}", self.handle.progress().borrow().clone()),
        }
    }

    pub(crate) async fn at(&self, position: Position) -> Progress {
        self.until(|progress| progress.position >= Some(position)).await
    }

    pub(crate) async fn halted(&self) -> Trouble {
        self.until(|progress| progress.state == State::Halted).await.trouble.unwrap()
    }

    /// Waits for the error with which the sidecar exits.
    pub(crate) async fn failure(self) -> String {
        tokio::time::timeout(LIMIT, self.task).await.unwrap().unwrap().unwrap_err().to_string()
    }

    /// Stops the agent gracefully, like SIGTERM.
    pub(crate) async fn stop(self) {
        self.stop.cancel();
        self.task.await.unwrap().unwrap();
    }

    /// Aborts the agent at its current await point.
    pub(crate) async fn kill(self) {
        self.task.abort();
        assert!(self.task.await.unwrap_err().is_cancelled());
    }
}
