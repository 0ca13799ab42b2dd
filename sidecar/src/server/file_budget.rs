//! Fits the listeners' limits into the open file limit. A sidecar that cannot open a file cannot identify its application or
//! write its journal, so clients must never use all descriptors.

use rustix::process::{Resource, getrlimit};

use crate::scale::BASE_FILES;

/// Descriptors for the log, the journal, deliveries, peers and the other listeners.
const RESERVED_FILES: u64 = 256;
/// The proxy gets this many descriptors under any limit.
const MIN_PROXY_FILES: u64 = 64;
/// The local API's connections under a low limit.
const MIN_LOCAL_CONNECTIONS: usize = 256;

/// What clients may hold at a time. A high concurrency [adds to the connections](crate::scale).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileBudget {
    /// Connections to the proxy.
    pub(crate) connections: usize,
    /// Forwarded requests, other than event streams.
    pub(crate) requests: usize,
    /// Forwarded event streams. They leave a third of the connections to other requests.
    pub(crate) streams: usize,
    /// Upgraded connections. They no longer count toward `connections`.
    pub(crate) tunnels: usize,
    /// Connections to each listener of the local API. Pending commands cannot take them all, because the command in
    /// delivery needs one for its calls.
    pub(crate) local_connections: usize,
}

impl FileBudget {
    pub(crate) const FULL: Self =
        Self { connections: 768, requests: 512, streams: 512, tunnels: 512, local_connections: 640 };

    /// Goes by the hard limit, because the sidecar raises the soft one.
    pub(crate) fn of_process() -> Self {
        getrlimit(Resource::Nofile).maximum.map_or(Self::FULL, Self::within)
    }

    fn within(files: u64) -> Self {
        if files >= BASE_FILES {
            return Self::FULL;
        }
        // Each client can also have a connection to the application.
        let clients = files.saturating_sub(RESERVED_FILES).max(MIN_PROXY_FILES) as usize / 2;
        let connections = Self::FULL.connections.min(clients * 3 / 4);
        Self {
            connections,
            requests: Self::FULL.requests.min(connections),
            streams: connections * 2 / 3,
            tunnels: Self::FULL.tunnels.min(clients - connections),
            local_connections: MIN_LOCAL_CONNECTIONS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_leave_files_for_the_sidecar_and_streams_leave_connections_for_requests() {
        for files in [512, 1024, 2048, BASE_FILES - 1, BASE_FILES] {
            let FileBudget { connections, streams, tunnels, .. } = FileBudget::within(files);
            assert!(2 * (connections + tunnels) as u64 + RESERVED_FILES <= files, "{files}");
            assert!(0 < streams && streams < connections && tunnels > 0, "{files}");
        }
        let FileBudget { connections, tunnels, local_connections, .. } = FileBudget::FULL;
        assert!(2 * (connections + tunnels + local_connections) as u64 + RESERVED_FILES <= BASE_FILES);
        assert_eq!(FileBudget { local_connections, ..FileBudget::within(BASE_FILES - 1) }, FileBudget::FULL);
    }
}
