//! Runs an agent's listeners on free localhost ports, with an in-memory log and a scripted application.

use std::sync::Arc;
use std::time::Duration;

use decree_sidecar::BufferPool;
use decree_sidecar::agent::Agent;
use decree_sidecar::app::instance::scripted::ScriptedDetector;
use decree_sidecar::app::scripted::ScriptedApp;
use decree_sidecar::config::watcher::Watch;
use decree_sidecar::config::{Locations, Pod};
use decree_sidecar::log::memory::MemoryLog;
use decree_sidecar::log::{Log, NewEntry};
use decree_sidecar::runtime::bootstrap::{Dependencies, LiveConfig, open};
use decree_sidecar::server::body::BodyBudget;
use decree_sidecar::server::listener::{Limits, serve};
use decree_sidecar::server::{admin, api, proxy};
use decree_sidecar::telemetry::metrics::Metrics;
use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::document::{Document, Mode, Reads, Rule};
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::settings::{Dedup, Settings};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::http::send;
use crate::settings;
use crate::wait::Deadline;

/// A running agent.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) agent: Agent,
    pub(crate) log: MemoryLog,
    pub(crate) app: Arc<ScriptedApp>,
    pub(crate) detector: Arc<ScriptedDetector>,
    /// The base URL of each listener.
    pub(crate) api: String,
    pub(crate) health: String,
    pub(crate) replicate: String,
    stop: CancellationToken,
    folder: tempfile::TempDir,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// A class in apply mode.
pub(crate) fn apply() -> Mode {
    Mode::Apply { path: "/decisions".into() }
}

/// A class that replicates writes under `/v1/`.
pub(crate) fn replicating(reads: Reads) -> Mode {
    let rule = Rule { methods: vec!["PUT".into(), "POST".into()], path_prefix: "/v1/".into() };
    Mode::Replicate { rules: vec![rule], reads }
}

/// The configuration of an engine with one class, `a`.
pub(crate) fn document(mode: Mode, port: u16) -> Document {
    settings::document(settings::kafka("nowhere:1", "t", "memory-1"), mode, port)
}

/// The settings in the log's first entry.
pub(crate) fn settings() -> Settings {
    Settings {
        dedup: Dedup { window: 1000, outcomes: 3, outcome_bytes: 1 << 20 },
        ..settings::log_settings()
    }
}

/// Starts an agent and waits until it is ready. Requests that are not replicated are proxied to `port`.
pub(crate) async fn start(mode: Mode, port: u16) -> Running {
    start_with_limits(mode, port, Limits::new(64)).await
}

/// Like [`start`], with custom listener limits.
pub(crate) async fn start_with_limits(mode: Mode, port: u16, limits: Limits) -> Running {
    start_with(settings(), &document(mode, port), limits).await
}

/// Like [`start`], with the log's first `settings` and the whole configuration.
pub(crate) async fn start_with(settings: Settings, document: &Document, limits: Limits) -> Running {
    let log = MemoryLog::new();
    log.append(&NewEntry::Control(Control::Settings(settings))).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("document.json");
    std::fs::write(&file, serde_json::to_vec(document).unwrap()).unwrap();
    let class = &document.classes[0];
    let running =
        start_listeners_with_limits(log, folder, limits, Some((class.port, class.mode.clone()))).await;
    running.open_engine().await;
    let url = format!("{}/readyz", running.health);
    let deadline = Deadline::start();
    while send("GET", &url, &[], "").await.status != 200 {
        deadline.tick(&format!("the agent is ready: {:?}", running.agent.unready())).await;
    }
    running
}

/// Starts only the listeners, as before the engine is configured.
pub(crate) async fn start_listeners(log: MemoryLog, folder: tempfile::TempDir) -> Running {
    start_listeners_with_limits(log, folder, Limits::new(64), None).await
}

/// `injected` is the application port and delivery mode that the pod was injected with, if any.
async fn start_listeners_with_limits(
    log: MemoryLog,
    folder: tempfile::TempDir,
    limits: Limits,
    injected: Option<(u16, Mode)>,
) -> Running {
    let (watch, config_updates) = Watch::new(folder.path().join("document.json"), Some("a".into()), None);
    let pod = Pod {
        name: "a-0".into(),
        uid: "u".into(),
        namespace: "shop".into(),
        class: Some("a".into()),
        app_port: injected.as_ref().map(|(port, _)| *port),
        apply_batch: None,
        apply_path: match injected {
            Some((_, Mode::Apply { path })) => Some(path),
            Some((_, Mode::Replicate { .. })) | None => None,
        },
        version: 1,
        restart: decree_wire::probe::Restart::Container,
        liveness: None,
        grace_seconds: 30,
        linger_seconds: 0,
        ip: "127.0.0.1".into(),
        is_voter: false,
    };
    let agent = Agent::new(pod, config_updates, Metrics::default(), BufferPool::default());
    let stop = CancellationToken::new();
    tokio::spawn(watch.run(stop.clone()));
    let budget = BodyBudget::default();
    let (local, _) = api::routers(agent.clone(), budget.clone());
    Running {
        api: listen(local, limits, &stop).await,
        health: listen(admin::router(agent.clone()), limits, &stop).await,
        replicate: listen(proxy::router(agent.clone(), budget), limits, &stop).await,
        agent,
        log,
        app: Arc::default(),
        detector: Arc::new(ScriptedDetector::new(1)),
        stop,
        folder,
    }
}

async fn listen(router: axum::Router, limits: Limits, stop: &CancellationToken) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(serve(listener, router, limits, stop.clone()));
    format!("http://{address}")
}

/// Serves `router` as the application, and returns its port.
pub(crate) async fn serve_application(router: axum::Router) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move { axum::serve(listener, router).await });
    port
}

impl Running {
    /// The commands in the log.
    pub(crate) async fn commands(&self) -> Vec<Command> {
        let mut reader = self.log.read(Position(0)).await.unwrap();
        let entries = reader.next(Duration::from_secs(1)).await.unwrap().entries;
        let command = |body| if let Body::Command(command) = body { Some(command) } else { None };
        entries.into_iter().filter_map(|stored| command(stored.entry.body)).collect()
    }

    /// Changes the engine's class while the pod is running.
    pub(crate) async fn set_class(&self, mode: Mode, port: u16) {
        self.install(&document(mode, port)).await;
    }

    /// Changes the proxy's settings, given as in the sidecar configuration.
    pub(crate) async fn set_proxy(&self, settings: serde_json::Value) {
        let mut document = (*self.agent.document().unwrap()).clone();
        document.classes[0].proxy = serde_json::from_value(settings).unwrap();
        self.install(&document).await;
    }

    async fn install(&self, document: &Document) {
        let file = self.folder.path().join("document.json");
        std::fs::write(&file, serde_json::to_vec(document).unwrap()).unwrap();
        let deadline = Deadline::start();
        while !self.agent.class().is_ok_and(|class| class == document.classes[0]) {
            deadline.tick(&format!("the configuration is reloaded: {:?}", self.agent.class())).await;
        }
    }

    async fn open_engine(&self) {
        let document = self.agent.document().unwrap();
        let class = self.agent.class().unwrap();
        let unused = ([127, 0, 0, 1], 0).into();
        let locations = Locations {
            volume: None,
            state_in_memory: false,
            state_limit: None,
            disk_limit: None,
            proxy_threads: None,
            document: self.folder.path().into(),
            state: self.folder.path().join("state"),
            run: self.folder.path().into(),
            token: self.folder.path().into(),
            identity: self.folder.path().into(),
            api: unused,
            health: unused,
            replicate: unused,
            peers: unused,
        };
        std::fs::create_dir_all(&locations.state).unwrap();
        let dependencies = Dependencies {
            log: Arc::new(self.log.clone()),
            app: self.app.clone(),
            life: self.detector.clone(),
        };
        let live_config = LiveConfig {
            cluster: watch::Sender::new(settings::CLUSTER.into()),
            expected: watch::Sender::new(Some(self.log.incarnation().await.unwrap())),
            skips: watch::Sender::default(),
        };
        let (replica, reads) =
            open(&self.agent, &locations, &document, &class, dependencies, &live_config).unwrap();
        let stop = self.stop.clone();
        tokio::spawn(async move { tokio::join!(Box::pin(replica.run(stop.clone())), reads.run(stop)) });
    }
}
