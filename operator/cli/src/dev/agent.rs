//! The directories, addresses and current processes of one local agent.

use std::cell::{Cell, OnceCell, RefCell};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context, Result, bail};
use decree_wire::direct_call::DirectCall;
use serde::Serialize;
use tokio::sync::Notify;

use super::ports::Ports;
use super::recent_reads::RecentReads;
use super::state::StateDir;
use crate::client::sidecar::Connection;

/// The revision of a spare. It is never wanted.
const NO_REVISION: &str = "none";

/// What an agent runs beside its sidecar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Duty {
    /// A copy of the application, which is restarted if it fails.
    Copy,
    /// The first copy of a revision that is not active yet. Its failure ends the handover.
    Candidate,
    /// Nothing. The sidecar only votes in the group.
    Spare,
}

/// Serializes to its entry in `agents.json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Agent {
    pub(super) name: String,
    pub(super) class: String,
    pub(super) application: SocketAddr,
    pub(super) api: SocketAddr,
    pub(super) health: SocketAddr,
    pub(super) proxy: SocketAddr,
    pub(super) peers: SocketAddr,
    pub(super) application_pid: Cell<Option<u32>>,
    pub(super) sidecar_pid: Cell<Option<u32>>,
    /// `None` in a class without handovers.
    pub(super) revision: RefCell<Option<String>>,
    /// The first command to which this copy and another responded differently, unless their digests were equal since.
    pub(super) diverged_at: Cell<Option<u64>>,
    /// The position of the class's first differing state check, unless the checks were equal since.
    pub(super) state_diverged_at: Cell<Option<u64>>,
    /// Where the responses to that check differ, such as "field /count".
    pub(super) state_difference: RefCell<Option<String>>,
    #[serde(skip)]
    pub(super) duty: Cell<Duty>,
    /// What a candidate's application did, such as "exited with status 1".
    #[serde(skip)]
    pub(super) failure: RefCell<Option<String>>,
    /// One of its sidecars has delivered a command in this run.
    #[serde(skip)]
    pub(super) has_applied_commands: Cell<bool>,
    /// One of them has restored a snapshot.
    #[serde(skip)]
    pub(super) has_restored: Cell<bool>,
    /// The application is about to be started, or has not opened its port since.
    #[serde(skip)]
    pub(super) is_starting: Cell<bool>,
    /// Makes the supervisor replace both processes, as if the pod were deleted.
    #[serde(skip)]
    pub(super) replace: Notify,
    /// Makes the supervisor restart the application, because it has replaced its worker process, or reloaded edited code.
    #[serde(skip)]
    pub(super) lost_worker: Notify,
    #[serde(skip)]
    pub(super) reads: RecentReads,
    /// The sidecar delays and reorders commands with different keys.
    #[serde(skip)]
    pub(super) reorders: Cell<bool>,
    /// A new sidecar starts from a snapshot before this position, or from the log's start.
    #[serde(skip)]
    pub(super) restore_before: Cell<Option<u64>>,
    /// The position of the snapshot that the application was restored from.
    #[serde(skip)]
    pub(super) restored: Rc<Cell<Option<u64>>>,
    /// The direct calls in the sidecar's latest status.
    #[serde(skip)]
    pub(super) direct_calls: Rc<RefCell<Vec<DirectCall>>>,
    /// Makes the supervisor compare the files before and after it next stops the application, which must be idle.
    #[serde(skip)]
    pub(super) checks_exit: Cell<bool>,
    /// Such a comparison has found a difference.
    #[serde(skip)]
    pub(super) saved_at_exit: Cell<bool>,
    /// Why the application must not be started again, which would replay the log.
    #[serde(skip)]
    pub(super) replay_refusal: OnceCell<String>,
    /// Why the run must stop, if the copies share a database server.
    #[serde(skip)]
    pub(super) shared_database: OnceCell<String>,
    #[serde(skip)]
    root: PathBuf,
    #[serde(skip)]
    pub(super) socket_dir: PathBuf,
}

impl Agent {
    pub(super) fn create_all(state: &StateDir, sockets: &Path, ports: &mut Ports) -> Result<Vec<Self>> {
        let keep = |port: &u16| {
            ports.keep(*port).with_context(|| {
                format!(
                    "port {port} is needed, as in earlier runs. Free it, or pass --reset to delete the log"
                )
            })
        };
        let peers = state.saved.peer_ports.iter().map(keep).collect::<Result<Vec<_>>>()?;
        let mut agents = Vec::new();
        for ((name, class), peers) in state.saved.agents().into_iter().zip(peers) {
            let agent = Self {
                application: ports.choose()?,
                api: ports.choose()?,
                health: ports.choose()?,
                proxy: ports.choose()?,
                peers,
                application_pid: Cell::default(),
                sidecar_pid: Cell::default(),
                revision: RefCell::default(),
                diverged_at: Cell::default(),
                state_diverged_at: Cell::default(),
                state_difference: RefCell::default(),
                duty: Cell::new(Duty::Copy),
                failure: RefCell::default(),
                has_applied_commands: Cell::new(false),
                has_restored: Cell::new(false),
                is_starting: Cell::new(true),
                replace: Notify::new(),
                lost_worker: Notify::new(),
                reads: RecentReads::default(),
                reorders: Cell::new(false),
                restore_before: Cell::default(),
                restored: Rc::default(),
                direct_calls: Rc::default(),
                checks_exit: Cell::new(false),
                saved_at_exit: Cell::new(false),
                replay_refusal: OnceCell::new(),
                shared_database: OnceCell::new(),
                socket_dir: sockets.join(&name),
                root: state.agent_dir(&name),
                class: class.to_owned(),
                name,
            };
            for path in [&agent.config_dir(), &agent.log_dir(), &agent.files_dir(), &agent.socket_dir] {
                std::fs::create_dir_all(path).with_context(|| format!("cannot create {}", path.display()))?;
            }
            agents.push(agent);
        }
        Ok(agents)
    }

    /// Takes effect when the agent starts, or is replaced.
    pub(super) fn assign(&self, duty: Duty, revision: u64) {
        self.duty.set(duty);
        self.failure.take();
        self.revision.replace(Some(if self.is_spare() { NO_REVISION.into() } else { revision.to_string() }));
    }

    pub(super) fn ensure_may_replay(&self) -> Result<()> {
        match self.replay_refusal.get() {
            Some(why) => bail!("the log is not replayed, because {why}"),
            None => Ok(()),
        }
    }

    pub(super) fn is_spare(&self) -> bool {
        self.duty.get() == Duty::Spare
    }

    /// Connects to the local API, with access to every route.
    pub(super) async fn connect(&self) -> Result<Connection> {
        Connection::local(self.api, &self.config_dir()).await
    }

    /// The sidecar's Unix socket.
    pub(super) fn socket(&self) -> PathBuf {
        self.socket_dir.join(Path::new(decree_wire::pod::path::SOCKET).file_name().unwrap_or_default())
    }

    /// Where the Python hook lists the SQLite databases that the application opens, each followed by a zero byte.
    pub(super) fn database_list(&self) -> PathBuf {
        self.socket_dir.join("databases")
    }

    pub(super) fn config_dir(&self) -> PathBuf {
        self.root.join("config")
    }

    pub(super) fn log_dir(&self) -> PathBuf {
        self.root.join("state")
    }

    /// Where a sidecar that reorders lists the commands as it delivers them.
    pub(super) fn order_file(&self) -> Option<PathBuf> {
        self.reorders.get().then(|| self.root.join("order.jsonl"))
    }

    /// The application's `TMPDIR`. Its path is short enough for a Unix socket.
    pub(super) fn temporary_dir(&self) -> PathBuf {
        self.socket_dir.join("tmp")
    }

    /// The application's own directory.
    pub(super) fn files_dir(&self) -> PathBuf {
        self.root.join("files")
    }
}
