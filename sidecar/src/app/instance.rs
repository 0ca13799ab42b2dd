//! Detects application restarts by identifying the running instance. A restarted application has lost the
//! commands applied to it.
//!
//! An instance is identified by the boot ID and the inodes of the sockets that listen on the application's port. This
//! needs no help from the application. A new inode means a new, empty instance. An open connection cannot move to
//! another instance, so deliveries and proxied requests check only once for each connection.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

pub mod boot_id;
pub mod listener;
pub mod scripted;
pub mod system;
pub mod verdict;

/// Identifies the running application instance.
pub trait InstanceDetector: Send + Sync + fmt::Debug {
    /// The instance listening on the application's port, or `None` if nothing listens.
    ///
    /// MUST return equal values only for the same instance. MUST be cheap, because it is called on every
    /// connect.
    fn current(&self) -> Result<Option<InstanceId>, Error>;

    /// The instance that was already listening when the sidecar started, if any. It may hold earlier commands.
    fn at_startup(&self) -> Option<InstanceId> {
        self.current().unwrap_or_else(|_| Some(InstanceId::unidentified()))
    }

    /// The current boot id. Writes that only reached the page cache during another boot may be lost.
    fn boot(&self) -> Result<String, Error>;
}

/// Identifies an application instance by the boot id and the sockets listening on its port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceId {
    /// The boot id, which changes on every reboot.
    pub boot: String,
    /// The inodes of all sockets that listen on the application's port; unique within a boot.
    pub listeners: BTreeSet<u32>,
}

impl InstanceId {
    /// Whether this is the placeholder for an instance that could not be identified.
    pub(crate) fn is_unidentified(&self) -> bool {
        self.listeners.is_empty()
    }

    /// The placeholder for an unidentifiable instance. It matches no observed instance.
    pub(crate) fn unidentified() -> Self {
        Self { boot: String::new(), listeners: BTreeSet::new() }
    }

    /// Whether this instance has fully replaced `other`. While any of `other`'s listeners remains, so does
    /// its state.
    pub fn succeeds(&self, other: &Self) -> bool {
        let both_identified = !self.listeners.is_empty() && !other.listeners.is_empty();
        both_identified && (self.boot != other.boot || self.listeners.is_disjoint(&other.listeners))
    }
}

impl fmt::Display for InstanceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "listeners {:?} of boot {}", self.listeners, self.boot)
    }
}

/// The instance could not be identified, so every new connection must be treated as a possible restart.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Reading the boot id failed.
    #[error("cannot read the machine's boot id: {0}")]
    Boot(#[source] std::io::Error),
    /// Listing the listening sockets failed.
    #[error("cannot list the sockets listening on port {port}: {detail}")]
    Listeners {
        /// The application's port.
        port: u16,
        /// The kernel's error.
        detail: String,
    },
}
