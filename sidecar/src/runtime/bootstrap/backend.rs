//! An open ordering backend, and the errors that stop one.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;

use crate::log::{self, Log};

/// An open backend: its log and its background task.
pub(super) struct OpenBackend {
    pub(super) log: Arc<dyn Log>,
    /// Runs until the engine stops.
    pub(super) keep: BoxFuture<'static, Result<(), Error>>,
}

/// Why the backend cannot start or continue. The process exits.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The peer port is in use or not permitted.
    #[error("cannot listen for peers on {address}: {source}")]
    Listen {
        /// The listen address.
        address: SocketAddr,
        /// The bind error.
        source: std::io::Error,
    },
    /// The member's disk is unusable or belongs to another group.
    #[error("cannot open the group's log: {0}")]
    Log(#[from] log::Error),
    /// The static membership does not list this pod.
    #[error(
        "pod {0} is not listed in group.fixed.members of the sidecar configuration; add it there or \
         correct the pod name. To replace members, list the old and the new ones together until the new ones vote"
    )]
    Stranger(String),
    /// The process must restart to enter the group's next epoch.
    #[error("exiting to restart in the group's next epoch")]
    Renewed,
    /// The configuration names Kafka brokers, but the `kafka` feature is off.
    #[error("this build has no Kafka support; remove kafka from the sidecar configuration")]
    NoKafka,
    /// The configuration names Pulsar brokers, but the `pulsar` feature is off.
    #[error("this build has no Pulsar support; use another backend in the sidecar configuration")]
    NoPulsar,
    /// The local Raft member failed.
    #[error("the local Raft member failed: {0}")]
    Member(String),
}
