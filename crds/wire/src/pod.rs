//! The contract between the injector and the sidecar: names, paths, ports and environment variables.

/// The injected container's name.
pub const CONTAINER: &str = "decree";

/// Subcommand for the container's `preStop` hook. Starts draining.
pub const PRE_STOP: &str = "pre-stop";

/// Subcommand for the container's startup probe. Checks that the running sidecar responds.
pub const ALIVE: &str = "alive";

/// Subcommand that runs a dedicated voter.
pub const VOTE: &str = "vote";

/// Subcommand that exits once the running sidecar has prepared the snapshot volume.
pub const WAIT_VOLUME: &str = "wait-volume";

/// Name of the init container that runs [`WAIT_VOLUME`], so that the application starts on restored files.
pub const RESTORE_CONTAINER: &str = "decree-restore";

/// Ephemeral storage reserved for the sidecar's log output, in bytes.
pub const LOG_OUTPUT_BYTES: u64 = 64 << 20;

/// Returns the bytes that an ephemeral storage limit leaves for the sidecar's state: at least half of it.
pub fn state_share(limit: u64) -> u64 {
    limit.saturating_sub(LOG_OUTPUT_BYTES).max(limit / 2)
}

/// The memory limit within which a sidecar runs with the default limit on bodies, and overlaps
/// [`BASE_CONCURRENCY`](crate::key::BASE_CONCURRENCY) commands.
pub const BASE_MEMORY: u64 = 128 << 20;
/// What each further command may take: for its connections, its small buffers, and the entries that are held behind it.
pub const MEMORY_PER_COMMAND: u64 = 384 << 10;
/// The copies of the largest body that a sidecar may hold at once: in its buffers, its log and its peer connections.
const BODY_COPIES: u64 = 24;

/// The memory that a sidecar needs beyond [`BASE_MEMORY`] for bodies of up to `max_body` bytes.
pub fn memory_for_bodies(max_body: usize) -> u64 {
    if max_body > crate::document::proxy::DEFAULT_MAX_BODY { BODY_COPIES * max_body as u64 } else { 0 }
}

/// The sidecar's ports.
pub mod port {
    use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

    /// The local API for the application. Bound to localhost.
    pub const API: u16 = 7070;
    /// `/livez`, `/readyz`, `/metrics` and `/status`. Reachable from outside the pod.
    pub const HEALTH: u16 = 7071;
    /// The HTTP replication proxy. Reachable from outside the pod.
    pub const REPLICATE: u16 = 7072;
    /// The name of the container port [`REPLICATE`].
    pub const REPLICATE_NAME: &str = "decree-http";
    /// The listener for Raft peers and the operator. Bound only with the Raft backend, but always reserved.
    pub const PEERS: u16 = 7073;
    /// All reserved ports. An agent's application must not listen on any of them.
    pub const ALL: [u16; 4] = [API, HEALTH, REPLICATE, PEERS];

    /// Returns the wildcard address for `port`: dual-stack, or IPv4 if the kernel has no IPv6.
    pub fn wildcard_address(port: u16) -> SocketAddr {
        if UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok() {
            (Ipv6Addr::UNSPECIFIED, port).into()
        } else {
            (Ipv4Addr::UNSPECIFIED, port).into()
        }
    }
}

/// Paths inside the container.
pub mod path {
    /// Mount point of the engine's Secret.
    pub const DOCUMENT: &str = "/etc/decree";
    /// Directory for the journal and the deduplication window. By default it outlives the container but not
    /// the pod.
    pub const STATE: &str = "/var/lib/decree";
    /// Directory for a member's key and certificate. It is private to the sidecar and deleted with the pod.
    pub const IDENTITY: &str = "/var/lib/decree-identity";
    /// Mount point of the application's snapshot volume.
    pub const VOLUME: &str = "/var/lib/decree-volume";
    /// Directory of the Unix socket, also mounted in the application's containers.
    pub const RUN: &str = "/run/decree";
    /// The sidecar binary.
    pub const PROGRAM: &str = "/decree-sidecar";
    /// The projected service account token that authenticates certificate requests.
    pub const TOKEN: &str = "/var/run/secrets/decree.dev/token";
    /// The local API's Unix socket.
    pub const SOCKET: &str = "/run/decree/decree.sock";
}

/// The sidecar's environment variables.
pub mod env {
    /// The pod's name.
    pub const POD: &str = "DECREE_POD";
    /// The pod's UID.
    pub const UID: &str = "DECREE_POD_UID";
    /// The pod's namespace.
    pub const NAMESPACE: &str = "DECREE_NAMESPACE";
    /// The agent class.
    pub const CLASS: &str = "DECREE_CLASS";
    /// The application's port at injection time. Defaults to the port in the sidecar configuration.
    pub const APP_PORT: &str = "DECREE_APP_PORT";
    /// The `apply` path at injection time. If unset while [`APP_PORT`] is set, the pod uses HTTP replication.
    pub const APPLY_PATH: &str = "DECREE_APPLY_PATH";
    /// `apply.batch` at injection time. See [`crate::document::batch::BatchLimits`].
    pub const APPLY_BATCH: &str = "DECREE_APPLY_BATCH";
    /// Highest command version that the application supports.
    pub const VERSION: &str = "DECREE_VERSION";
    /// The pod's IP address, which the kubelet would use to probe the application.
    pub const IP: &str = "DECREE_POD_IP";
    /// The pod's `terminationGracePeriodSeconds`. Defaults to 30, as in Kubernetes.
    pub const GRACE: &str = "DECREE_GRACE_SECONDS";
    /// Seconds that the application's `preStop` hook sleeps while the application keeps serving. Defaults to
    /// 0.
    pub const LINGER: &str = "DECREE_LINGER_SECONDS";
    /// Size limit of the state volume in bytes, above which the kubelet evicts the pod. Defaults to the
    /// disk's capacity.
    pub const STATE_LIMIT: &str = "DECREE_STATE_LIMIT";
    /// The container's ephemeral storage limit in bytes, as admitted. A platform may have lowered it after
    /// injection.
    pub const DISK_LIMIT: &str = "DECREE_DISK_LIMIT";
    /// The directory with the application's files, if its class takes snapshots of a volume.
    pub const VOLUME: &str = "DECREE_VOLUME";
    /// The runtime whose hook the sidecar installs. See [`crate::hook::Runtime`].
    pub const DETERMINISTIC: &str = "DECREE_DETERMINISTIC";
    /// The directory with the files `token` and `ca.crt`, with which the sidecar reads the keys of ServiceAccount tokens
    /// from the API server. Defaults to the one that Kubernetes mounts.
    pub const SERVICE_ACCOUNT: &str = "DECREE_SERVICE_ACCOUNT_DIR";
    /// How the application's state is reset. See [`crate::probe::Restart`].
    pub const RESTART: &str = "DECREE_RESTART";
    /// The application's original liveness probe, as a JSON [`crate::probe::Liveness`]. Unset if there is
    /// none or the kubelet still runs it.
    pub const LIVENESS: &str = "DECREE_LIVENESS";
}
