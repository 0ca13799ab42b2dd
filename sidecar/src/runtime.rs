//! Starts and supervises the sidecar's tasks, and stops them in order.
//!
//! ```text
//!  listeners (api, socket, health, replicate) ─┐
//!  configuration ─▶ agent ◀────────────────────┤   flushed: the engine stops, listeners still serve reads
//!  engine (log, replica, barriers) ────────────┤   stopped: listeners close, the final heartbeat is sent
//!  heartbeats ─────────────────────────────────┘
//! ```
//!
//! # Threads
//!
//! Only work that can block on a disk has its own thread: the Raft log's writer and the replica with its journal. They
//! must not delay votes, reads or health checks. Other tasks share the main thread, because waking another thread costs
//! more than most requests do. The proxy gets its own threads only if there are spare cores (`proxy_threads`).
//!
//! One client's write therefore passes three of the leader's threads. The main thread gives it to the log's writer and
//! to the followers. Once it is committed, the replica's thread delivers it, and the main thread responds.
//!
//! # The cost of a command
//!
//! This is a Raft leader's CPU time for replicated writes of 200 bytes, first by thread and then by symbol:
//!
//! | Share | 1 client | 64 clients |
//! | --- | --- | --- |
//! | The main thread: clients, proposals and Raft | 62% | 50% |
//! | The replica's thread: deliveries and the journal | 25% | 44% |
//! | The log's writer | 13% | 6% |
//! | | | |
//! | The kernel | 27% | 24% |
//! | Decree, with what is inlined into it | 15% | 16% |
//! | Tokio and futures | 14% | 11% |
//! | libc, such as `malloc` and `memmove` | 12% | 16% |
//! | HTTP and TLS | 11% | 14% |
//! | openraft | 6% | 2% |
//! | The standard library and other crates | 16% | 17% |
//!
//! Each column is one `perf record -e cpu-clock` of about ten seconds, in the group of `sidecar/pgo/train.sh`. It ran
//! with the `release` profile, on two cores that other work shared. On Kafka, in the benchmark `order --limit` with the
//! `dev` profile and without batches, reading the log takes about 4%, the delivery 30%, and the journal 12%.
//!
//! # Profiling
//!
//! No function dominates the CPU profile. The cost is spread over many allocations, system calls and thread switches,
//! so count those instead. `sidecar/tests/integration/proxy/allocations.rs` limits the allocations of a write and a
//! read.
//!
//! `decree dev` adds work that a cluster does not have: to compare the copies, it fetches each outcome from every
//! sidecar. Suspend that process with `kill -STOP` while you profile the sidecars.

use std::collections::HashMap;
use std::future::Future;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::serve::{Listener, ListenerExt};
use rustix::net::sockopt;
use tokio::net::{TcpListener, UnixListener};
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::agent::Agent;
use crate::agent::shutdown::{Phase, SIGTERM_TIMEOUT, StepInputs};
use crate::backend::raft::member::LocalMember;
use crate::config::watcher::Watch;
use crate::config::{Config, Locations};
use crate::hook::Installed;
use crate::hook::direct_calls::DirectCalls;
use crate::server::body::BodyBudget;
use crate::server::file_budget::FileBudget;
use crate::server::listener::{Limits, serve, serve_scaled};
use crate::server::{admin, api, proxy};
use crate::telemetry::metrics::Metrics;
use crate::util::buffer::BufferPool;
use crate::util::task::erase;

pub mod bootstrap;
pub mod fd_limit;
mod features;
pub mod heartbeat;
mod lag;
mod privacy;
pub mod process;
mod proxy_threads;
mod resources;

use proxy_threads::ProxyThreads;

/// Interval between steps of the shutdown state machine once shutdown has begun.
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time that tasks get to finish before they are abandoned.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Part of the grace period that streams leave for a final snapshot and the events of subscriptions.
const LEAVE_RESERVE: Duration = Duration::from_secs(10);

/// Idle time before TCP keep-alive probes start.
const KEEP_ALIVE: Duration = Duration::from_secs(60);

/// Connections that wait to be accepted. After a pause, all overlapping commands make their calls at once, and one that
/// does not fit tries again only a second later.
const BACKLOG: i32 = 4096;

const ENGINE: &str = "engine";
/// Subdirectory of the state directory that holds this agent's counter and set updates.
const CRDT_DIR: &str = "crdt";

/// A fatal error of the sidecar process.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Binding a TCP port failed.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The listen address.
        address: SocketAddr,
        /// The OS error.
        source: std::io::Error,
    },
    /// Creating the Unix socket failed.
    #[error("cannot create the socket {path}: {source}")]
    Socket {
        /// The socket path.
        path: PathBuf,
        /// The OS error.
        source: std::io::Error,
    },
    /// Installing the signal handlers failed.
    #[error("cannot install signal handlers: {0}")]
    Signals(#[source] std::io::Error),
    /// Starting the proxy's threads failed.
    #[error("cannot start the proxy's threads: {0}")]
    Threads(#[source] std::io::Error),
    /// The engine failed to start or stopped with an error.
    #[error(transparent)]
    Engine(#[from] bootstrap::Error),
    /// A task exited before shutdown.
    #[error("task {0} exited unexpectedly")]
    Ended(&'static str),
    /// A task panicked.
    #[error("task {task} failed: {detail}")]
    Broke {
        /// The task's name.
        task: &'static str,
        /// The panic message.
        detail: String,
    },
}

/// Runs the sidecar until it receives SIGTERM or SIGINT.
///
/// # Errors
/// Fails if startup fails or a task exits early. The kubelet then restarts the process, which resumes from
/// the journal.
pub async fn run(config: Config) -> Result<(), Error> {
    fd_limit::raise();
    fd_limit::warn_if_low();
    let Config { pod, places: locations } = config;
    // Some file systems have no modes. If the directory is unusable, the journal reports that.
    if let Err(error) = privacy::close_to_others(&locations.state) {
        tracing::warn!(%error, "cannot close the state directory to other users");
    }
    let buffers = BufferPool::with_spool(&locations.state, locations.effective_state_limit());
    let (watch, config_updates) =
        Watch::new(locations.document.clone(), pod.class.clone(), Some(locations.state.clone()));
    let agent = Agent::new(pod, config_updates, Metrics::default(), buffers);
    let flushed = CancellationToken::new();
    let stopped = CancellationToken::new();
    let proxy_threads = if agent.pod().is_voter { Some(0) } else { locations.proxy_threads };
    let proxy_threads = ProxyThreads::start(proxy_threads).map_err(Error::Threads)?;
    let mut tasks = Tasks::default();

    tasks.add("document", watch.run(stopped.clone()));
    // Before the listeners open, so that no request bypasses the quota or finds a feature missing.
    features::configure(&agent).await;
    tasks.add("features", features::run(agent.clone(), stopped.clone()));
    if !agent.pod().is_voter {
        serve_application(&mut tasks, &agent, &locations, &proxy_threads.handle(), &stopped).await?;
    }
    let health = admin::router(agent.clone());
    let health_listener = listen(locations.health).await?;
    tasks.add("health", serve(health_listener, health, Limits::new(admin::CONNECTIONS), stopped.clone()));
    tasks.add("memory", decree_kafka::trim_heap_periodically(stopped.clone().cancelled_owned()));
    let (publisher, published) = watch::channel(None);
    tasks.add("heartbeats", heartbeat::run(agent.clone(), published, stopped.clone()));
    let engine = bootstrap::run(agent.clone(), locations.clone(), publisher, flushed.clone());
    tasks.add_fallible(ENGINE, async { engine.await.map_err(Error::from) });

    let result = supervise(&mut tasks, &agent, &flushed).await;
    flushed.cancel();
    if let Some(calls) = agent.features().calls.get() {
        calls.interrupt();
    }
    stopped.cancel();
    if timeout(CLOSE_TIMEOUT, tasks.join_all()).await.is_err() {
        tracing::warn!("abandoning tasks that did not stop in time");
    }
    // Remove the socket so that clients do not mistake it for that of a starting sidecar.
    let _ = std::fs::remove_file(locations.socket());
    result
}

/// Calls [`run`] on a runtime of its own.
///
/// # Errors
/// See [`run`].
pub fn run_blocking(config: Config) -> anyhow::Result<()> {
    process::block_on(run(config), "the sidecar failed")
}

/// Blocks until the sidecar of the pod with this UID has prepared the application's volume.
pub fn wait_for_volume(volume: &Path, pod_uid: &str) {
    crate::snapshot::volume::wait_until_released(volume, pod_uid);
}

fn watch_direct_calls(agent: &Agent, locations: &Locations) {
    let Some(hook) = Installed::find(&locations.run) else { return };
    agent.features().upstreams.follow_hook(hook.status_directory());
    let ports = locations.ports(agent.pod().app_port);
    agent
        .features()
        .direct_calls
        .get_or_init(|| DirectCalls::new(hook.status_directory(), ports, &agent.pod().ip));
}

/// Starts the listeners and tasks that only a pod with an application has.
async fn serve_application(
    tasks: &mut Tasks,
    agent: &Agent,
    locations: &Locations,
    proxy_runtime: &Handle,
    stop: &CancellationToken,
) -> Result<(), Error> {
    tasks.add("crdts", agent.features().crdts.clone().run(locations.state.join(CRDT_DIR), stop.clone()));
    watch_direct_calls(agent, locations);
    let probing = agent.clone();
    let probe_stop = stop.clone();
    tasks.add("probe", async move { probing.probe().run(probe_stop).await });

    let budget = BodyBudget::default();
    let (local, socket) = api::routers(agent.clone(), budget.clone());
    let replicate = proxy::router(agent.clone(), budget);
    let api_listener = listen(locations.api).await?;
    let proxy_listener = listen(locations.replicate).await?;
    crate::hook::publish_proxy(&locations.run, locations.replicate, &agent.pod().ip);
    let socket_listener = listen_unix(&locations.socket())?;
    let local_limits =
        Limits { waits_when_full: true, ..Limits::new(FileBudget::of_process().local_connections) };
    let proxy_limits = Limits::new(FileBudget::of_process().connections);
    let scaled = |per_command: usize| {
        let scale = agent.features().scale.clone();
        move || per_command * scale.extra()
    };
    tasks.add("api", serve_scaled(api_listener, local, local_limits, scaled(2), stop.clone()));
    tasks.add("socket", serve_scaled(socket_listener, socket, local_limits, scaled(2), stop.clone()));
    tasks.add_on(
        proxy_runtime,
        "replicate",
        serve_scaled(proxy_listener, replicate, proxy_limits, scaled(1), stop.clone()),
    );
    Ok(())
}

/// Handles signals and task exits, and drives the shutdown until the listeners may close.
async fn supervise(tasks: &mut Tasks, agent: &Agent, flushed: &CancellationToken) -> Result<(), Error> {
    let mut terminate = signal(SignalKind::terminate()).map_err(Error::Signals)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::Signals)?;
    let mut engine_stopped = false;
    let mut has_left = false;
    let mut last_command = None;
    loop {
        let phase = agent.phase();
        tokio::select! {
            biased;
            (task, result) = tasks.next() => match result {
                Ok(()) if task == ENGINE && flushed.is_cancelled() => engine_stopped = true,
                Ok(()) => return Err(Error::Ended(task)),
                Err(error) => return Err(error),
            },
            _ = terminate.recv() => agent.shutdown().terminate(),
            _ = interrupt.recv() => agent.shutdown().terminate(),
            () = agent.shutdown().wait_for(Phase::Draining), if phase == Phase::Running => {}
            () = tokio::time::sleep(SHUTDOWN_POLL_INTERVAL), if phase != Phase::Running => {}
        }
        let idle = agent.engine().is_none_or(|engine| {
            engine.proposer.outstanding() == 0 && !engine.replica.history().awaits_history_record()
        });
        agent.cancel_waits_if_application_gone();
        let votes = agent.member().is_some_and(LocalMember::needs_replacement);
        let quiet = idle && agent.features().handover.relayed_writes.is_empty();
        let inputs = StepInputs { quiet, ended: engine_stopped, votes, alone: agent.application_exited() };
        let must_leave = agent.features().handover.is_used() || agent.features().has_subscriptions();
        if finishes_streams(agent, must_leave) {
            continue;
        }
        if !has_left && agent.phase() <= Phase::Draining && must_leave {
            has_left = agent.shutdown().current().ends_drain(inputs, Instant::now());
            if has_left {
                features::leave(agent).await;
            }
        } else if !finishes_commands(agent, inputs, &mut last_command) {
            agent.shutdown().step(inputs);
        }
        let next_phase = agent.phase();
        if next_phase != phase {
            tracing::info!(phase = ?next_phase, "shutdown");
        }
        match next_phase {
            Phase::Running | Phase::Draining => {}
            Phase::Flushed | Phase::HandedOver => flushed.cancel(),
            Phase::Stopped => return Ok(()),
        }
    }
}

/// Once a drain has begun, leaves new recorded calls to other agents. Returns whether the drain must go on, because this
/// agent still appends a stream, which no other can take over. `must_leave` reserves time for [`features::leave`].
fn finishes_streams(agent: &Agent, must_leave: bool) -> bool {
    let shutdown = agent.shutdown().current();
    let Some((calls, deadline)) = agent.features().calls.get().zip(shutdown.flush_deadline()) else {
        return false;
    };
    calls.stop_claiming();
    let reserve = if must_leave { LEAVE_RESERVE } else { Duration::ZERO };
    shutdown.phase == Phase::Draining && calls.has_streams() && Instant::now() + reserve < deadline
}

/// Whether a drain that could end must go on for commands with recorded calls. Cutting those costs a rebuild of the
/// application. `last_command` is when one was last seen running.
fn finishes_commands(agent: &Agent, inputs: StepInputs, last_command: &mut Option<Instant>) -> bool {
    let shutdown = agent.shutdown().current();
    let now = Instant::now();
    let Some((calls, deadline)) = agent.features().calls.get().zip(shutdown.flush_deadline()) else {
        return false;
    };
    if inputs.alone || now >= deadline || last_command.is_none() && !shutdown.ends_drain(inputs, now) {
        return false;
    }
    if calls.finish_commands() {
        *last_command = Some(now);
        return true;
    }
    // Its outcome may not be in the log yet.
    !inputs.quiet && last_command.is_some_and(|seen| now < seen + SIGTERM_TIMEOUT)
}

async fn listen(address: SocketAddr) -> Result<impl Listener<Addr = SocketAddr>, Error> {
    let listener = TcpListener::bind(address).await.map_err(|source| Error::Listen { address, source })?;
    rustix::net::listen(&listener, BACKLOG)
        .map_err(|error| Error::Listen { address, source: error.into() })?;
    Ok(listener.tap_io(|connection| {
        // Send small stream events and the tail of a response without delay.
        let _ = connection.set_nodelay(true);
        // Detect clients whose node has failed. An idle stream may not write for a long time.
        let _ = sockopt::set_socket_keepalive(&*connection, true);
        let _ = sockopt::set_tcp_keepidle(&*connection, KEEP_ALIVE);
        let _ = sockopt::set_tcp_keepintvl(&*connection, KEEP_ALIVE / 4);
    }))
}

/// Binds the Unix socket, replacing a stale one. Every container in the pod may connect, whatever its user.
fn listen_unix(path: &Path) -> Result<UnixListener, Error> {
    let failed = |source| Error::Socket { path: path.to_owned(), source };
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(failed(error)),
        Ok(()) | Err(_) => {}
    }
    let listener = UnixListener::bind(path).map_err(failed)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o666)).map_err(failed)?;
    Ok(listener)
}

/// A set of named tasks. Dropping it aborts them all.
#[derive(Debug, Default)]
struct Tasks {
    set: JoinSet<Result<(), Error>>,
    names: HashMap<tokio::task::Id, &'static str>,
}

impl Tasks {
    fn add(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.add_fallible(name, async {
            task.await;
            Ok(())
        });
    }

    fn add_on(
        &mut self,
        runtime: &Handle,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let _current = runtime.enter();
        self.add(name, task);
    }

    fn add_fallible(
        &mut self,
        name: &'static str,
        task: impl Future<Output = Result<(), Error>> + Send + 'static,
    ) {
        let id = self.set.spawn(erase(task)).id();
        self.names.insert(id, name);
    }

    /// Waits for the next task to exit. Never completes if the set is empty.
    async fn next(&mut self) -> (&'static str, Result<(), Error>) {
        let Some(joined) = self.set.join_next_with_id().await else { return std::future::pending().await };
        let id = joined.as_ref().map_or_else(tokio::task::JoinError::id, |(id, _)| *id);
        let task = self.names.remove(&id).unwrap_or("unknown");
        match joined {
            Ok((_, result)) => (task, result),
            Err(error) => (task, Err(Error::Broke { task, detail: error.to_string() })),
        }
    }

    async fn join_all(&mut self) {
        while !self.set.is_empty() {
            if let (task, Err(error)) = self.next().await {
                tracing::warn!(task, %error, "task failed during shutdown");
            }
        }
    }
}
