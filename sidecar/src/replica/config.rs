//! The parameters for opening a replica.

use std::path::PathBuf;

use decree_wire::document::batch::BatchLimits;
use decree_wire::document::skips::Skips;
use decree_wire::position::{EngineName, Incarnation};
use decree_wire::probe::Restart;
use tokio::sync::watch;

use super::core::decision::Role;
use crate::snapshot::manifest::Lineage;

/// The parameters for opening a replica.
#[derive(Clone, Debug)]
pub struct Config {
    /// The engine whose log is applied.
    pub engine: EngineName,
    /// The UID of the cluster's `kube-system` namespace, from the current configuration. For an adopted log
    /// it may be that of another, lost cluster.
    pub cluster: watch::Receiver<String>,
    /// The agent class.
    pub class: String,
    /// The newest command version that the application understands. The replica halts where the log's version
    /// exceeds it.
    pub version: u32,
    /// Whether the class replicates HTTP requests. If so, any other command is void.
    pub replicates: bool,
    /// If set, every command is delivered with [`App::deliver_batch`](crate::app::App::deliver_batch).
    pub batch: Option<BatchLimits>,
    /// What is restarted to reset the application's state.
    pub restart: Restart,
    /// The pod's UID. A journal that another pod left on a persistent volume describes a different instance
    /// and is discarded.
    pub pod: String,
    /// The directory of the journal and the deduplication window.
    pub state: PathBuf,
    /// The log's incarnation according to the configuration. The replica waits while it is `None`.
    pub expected: watch::Receiver<Option<Incarnation>>,
    /// Skipped and held commands, from the current configuration.
    pub skips: watch::Receiver<Skips>,
}

impl Config {
    /// What the core needs to know about this agent on the log `lineage`.
    pub(super) fn role(&self, lineage: Lineage) -> Role {
        let Self { engine, class, version, replicates, .. } = self;
        Role {
            engine: engine.clone(),
            class: class.clone(),
            version: *version,
            replicates: *replicates,
            lineage,
        }
    }
}
