//! Where `status`, `log`, `explain`, `events` and `ui` read from: a cluster, a running `decree dev`, or an export.
//!
//! A [`Source`] yields an [`Engine`], which has the agents' statuses at that moment and answers questions about the
//! history. Only `subscriptions` can change anything.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Result, ensure};
use decree_wire::position::EngineName;

mod agent;
mod cancel;
#[cfg(not(decree_quickstart))]
mod cluster;
mod dev;
mod engine;
mod erasure;
mod explanation;
mod export;
mod history;
mod indexing;
mod subscriptions;

#[cfg(not(decree_quickstart))]
use crate::client::cluster::Cluster;
#[cfg(not(decree_quickstart))]
pub(crate) use crate::client::cluster::Target;
pub(crate) use agent::Agent;
pub(crate) use engine::{Engine, Snapshot};
pub(crate) use explanation::{ClassResponses, Divergence, Explanation};
use export::Export;
pub(crate) use history::is_not_found;
pub(crate) use indexing::until_indexed;
pub(crate) use subscriptions::Accepted;

/// The IDs of the flags in [`Options`].
pub(crate) const LOCAL: [&str; 2] = ["state_dir", "export"];
const DEFAULT_STATE_DIR: &str = ".decree";

// The quickstart has no cluster to select.
#[cfg(decree_quickstart)]
#[derive(Debug, clap::Args)]
pub(crate) struct Target {}

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Read from the running `decree dev` with this state directory
    #[arg(long, value_name = "DIR", conflicts_with = "export")]
    state_dir: Option<PathBuf>,
    /// Read from this export, or - for standard input
    #[arg(long, value_name = "FILE")]
    export: Option<PathBuf>,
}

impl Options {
    pub(crate) fn is_local(&self) -> bool {
        self.state_dir.is_some() || self.export.is_some()
    }
}

pub(crate) enum Source {
    #[cfg(not(decree_quickstart))]
    Cluster(Rc<Cluster>),
    /// The state directory.
    Dev(PathBuf),
    Export(Rc<Export>),
}

impl Source {
    /// Opens the source that `options` name, or else the cluster.
    pub(crate) async fn open(options: &Options, target: &Target) -> Result<Self> {
        match (&options.state_dir, &options.export) {
            (Some(root), _) => Ok(Self::dev(root)),
            (None, Some(file)) => Ok(Self::Export(Rc::new(Export::open(file)?))),
            (None, None) => Self::connect(target).await,
        }
    }

    pub(crate) fn dev(state_dir: &Path) -> Self {
        Self::Dev(state_dir.into())
    }

    #[cfg(not(decree_quickstart))]
    async fn connect(target: &Target) -> Result<Self> {
        Ok(Self::Cluster(Rc::new(Box::pin(Cluster::connect(target)).await?)))
    }

    #[cfg(decree_quickstart)]
    async fn connect(_: &Target) -> Result<Self> {
        anyhow::bail!(decree_sidecar::left_out("reading from a cluster"))
    }

    /// For a command about one engine. Without a name or a flag, that is the `decree dev` in this directory.
    pub(crate) async fn select(
        options: &Options,
        target: &Target,
        engine: Option<&str>,
    ) -> Result<(Self, EngineName)> {
        let source = if engine.is_some() || options.is_local() {
            Self::open(options, target).await?
        } else {
            #[cfg(not(decree_quickstart))]
            ensure!(!target.is_set(), "the engine's name is missing. `decree check` lists all engines.");
            Self::dev(Path::new(DEFAULT_STATE_DIR))
        };
        let name = match &source {
            #[cfg(not(decree_quickstart))]
            Self::Cluster(cluster) => {
                EngineName { namespace: cluster.namespace.clone(), name: engine.unwrap_or_default().into() }
            }
            Self::Dev(root) => dev::name(root)?,
            Self::Export(export) => export.name(),
        };
        Ok((source, name))
    }

    pub(crate) fn describe(&self) -> String {
        match self {
            #[cfg(not(decree_quickstart))]
            Self::Cluster(cluster) => format!("Cluster {}", cluster.server),
            Self::Dev(root) => format!("decree dev in {}", root.display()),
            Self::Export(export) => format!("Export {}", export.input.name),
        }
    }

    pub(crate) fn is_live(&self) -> bool {
        self.export().is_none()
    }

    pub(crate) fn export(&self) -> Option<&Export> {
        if let Self::Export(export) = self { Some(export.as_ref()) } else { None }
    }

    /// On a cluster, those of all namespaces, unless one was named or is all that the user may list.
    pub(crate) async fn engines(&self) -> Result<Vec<EngineName>> {
        match self {
            #[cfg(not(decree_quickstart))]
            Self::Cluster(cluster) => Box::pin(cluster::engines(cluster)).await,
            Self::Dev(root) => Ok(vec![dev::name(root)?]),
            Self::Export(export) => Ok(vec![export.name()]),
        }
    }

    /// Queries the status of each of the engine's agents.
    pub(crate) async fn engine(&self, name: &EngineName) -> Result<Engine> {
        match self {
            #[cfg(not(decree_quickstart))]
            Self::Cluster(cluster) => Box::pin(cluster::engine(cluster, name)).await,
            Self::Dev(root) => Box::pin(dev::engine(root, name)).await,
            Self::Export(export) => {
                ensure!(*name == export.name(), "there is no engine {name} in {}", export.input.name);
                Ok(Engine::of_export(export))
            }
        }
    }
}
