//! [`TestCluster`]: a test cluster's name, paths and addresses, and access to its network.

use std::fs::File;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result, anyhow, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::client::Client;
use crate::cluster::external::ExternalCluster;
use crate::parts::Parts;

mod api;
mod cgroup;
mod control_plane;
mod dns;
mod enforcer;
pub mod external;
pub mod images;
pub mod kafka;
mod kube_proxy;
pub mod kubectl;
pub(crate) mod network;
pub(crate) mod node;
mod pki;
pub(crate) mod process;
pub mod pulsar;
mod startup;
mod teardown;

/// Number of Kubernetes nodes and of brokers in a test cluster. Both are numbered from 1.
pub const NODES: usize = 3;
pub const BROKERS: usize = 3;

/// Where Helm installs the operator.
pub const OPERATOR_NAMESPACE: &str = "decree-system";
/// Name of the operator's Helm release and service account.
pub const OPERATOR: &str = "decree";

/// The address of the switch: the API server and DNS listen there.
pub const SWITCH: &str = "10.77.0.1";
pub(crate) const POD_RANGE: &str = "10.78.0.0/16";
pub(crate) const SERVICE_RANGE: &str = "10.96.0.0/16";
pub(crate) const KUBERNETES_SERVICE: &str = "10.96.0.1";
pub(crate) const DNS_SERVICE: &str = "10.96.0.10";

/// Environment variable that tells a test which test cluster to use.
pub(crate) const CLUSTER_VARIABLE: &str = "DECREE_BED";

/// A test cluster whose name ends with this runs the newest API server and controller manager.
const NEWEST_SUFFIX: &str = "-newest";

/// Parent directory of all test clusters. Not under /run, which may be a tmpfs, and short enough for Unix
/// socket paths.
const ROOT: &str = "/var/lib/decree-bed";

/// Handle to a test cluster, running or not, or to an external cluster. All paths and addresses derive from
/// the name.
#[derive(Debug, Clone)]
pub struct TestCluster {
    name: String,
    pub(crate) parts: Parts,
    external: Option<ExternalCluster>,
    /// Client for the API server proxy.
    pub(crate) api: Arc<OnceLock<Client>>,
}

/// Removes proxy variables. The host's proxies are unreachable inside a test cluster, which needs none.
pub(crate) fn without_proxy(command: &mut Command) {
    for name in ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "http_proxy", "https_proxy", "all_proxy"] {
        command.env_remove(name);
    }
}

impl TestCluster {
    /// Returns a handle without checking whether the test cluster is running.
    pub fn named(name: &str) -> Result<Self> {
        ensure!(
            (1..=20).contains(&name.len())
                && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-'),
            "invalid test cluster name {name:?}: use 1 to 20 characters from a-z, 0-9 and -"
        );
        Ok(Self { name: name.to_owned(), parts: Parts::locate()?, external: None, api: Arc::default() })
    }

    /// Returns a handle to this test cluster's counterpart with the newest Kubernetes.
    pub fn with_newest_kubernetes(&self) -> Result<Self> {
        if self.has_newest_kubernetes() {
            Ok(self.clone())
        } else {
            Self::named(&format!("{}{NEWEST_SUFFIX}", self.name))
        }
    }

    pub(crate) fn has_newest_kubernetes(&self) -> bool {
        self.name.ends_with(NEWEST_SUFFIX)
    }

    /// Returns a handle to an external cluster.
    pub fn external(cluster: ExternalCluster) -> Result<Self> {
        Ok(Self { external: Some(cluster), ..Self::named("foreign")? })
    }

    /// The external cluster, or `None` for a test cluster.
    pub(crate) fn as_external(&self) -> Option<&ExternalCluster> {
        self.external.as_ref()
    }

    /// Whether this is a local test cluster, where faults may be injected.
    pub fn is_local(&self) -> bool {
        self.external.is_none()
    }

    /// Fails on an external cluster. `cargo verify` lists the tests that need this as skipped there.
    pub(crate) fn ensure_local(&self, what: &str) -> Result<()> {
        ensure!(self.is_local(), "cannot {what} on an external cluster: this needs a local test cluster");
        Ok(())
    }

    /// Names of all test clusters on this machine, running or not.
    pub fn all() -> Result<Vec<String>> {
        let Ok(entries) = std::fs::read_dir(ROOT) else { return Ok(Vec::new()) };
        let mut names: Vec<String> = entries
            .filter_map(|entry| Some(entry.ok()?.file_name().to_string_lossy().into_owned()))
            .filter(|name| Self::named(name).is_ok())
            .collect();
        names.sort();
        Ok(names)
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The third-party programs that the test cluster runs.
    pub fn parts(&self) -> &Parts {
        &self.parts
    }

    /// Directory for the state, logs and volumes of all processes.
    pub fn dir(&self) -> PathBuf {
        match self.external {
            None => Path::new(ROOT).join(&self.name),
            Some(_) => std::env::temp_dir().join("decree-foreign"),
        }
    }

    /// Directory with one log file per process.
    pub fn logs(&self) -> PathBuf {
        self.dir().join("log")
    }

    /// Kubernetes audit log of the operator's API requests, in JSON Lines format.
    pub fn operator_audit_log(&self) -> PathBuf {
        self.logs().join("operators-requests.log")
    }

    /// Directory with one subdirectory per persistent volume.
    pub(crate) fn volumes(&self) -> PathBuf {
        self.dir().join("volumes")
    }

    /// Path of the administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir().join("pki/admin.kubeconfig")
    }

    pub(crate) fn ready_file(&self) -> PathBuf {
        self.dir().join("ready")
    }

    /// The network namespace of a host: `switch`, `node1`, `kafka1` and so on.
    pub(crate) fn network_namespace(&self, host: &str) -> PathBuf {
        Path::new("/run/netns").join(self.namespace_name(host))
    }

    pub(crate) fn namespace_name(&self, host: &str) -> String {
        format!("decree-{}-{host}", self.name)
    }

    /// Builds a command that runs in the switch namespace, where Services, pods and brokers are reachable.
    /// The test cluster's kubectl and Helm come first in its `PATH`.
    pub fn command_inside(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = if self.external.is_some() {
            Command::new(program)
        } else {
            let mut command = Command::new("nsenter");
            without_proxy(&mut command);
            command
                .arg(format!("--net={}", self.network_namespace("switch").display()))
                .arg("--")
                .arg(program);
            command
        };
        for (name, value) in self.environment() {
            command.env(name, value);
        }
        command
    }

    /// Builds a kubectl or Helm command: from `directory` for a test cluster, from `PATH` for an external
    /// cluster.
    pub(crate) fn tool(&self, directory: &Path, name: &str) -> Command {
        match self.external {
            None => self.command_inside(directory.join(name)),
            Some(_) => self.command_inside(name),
        }
    }

    /// Full image reference for a short name such as `operator`, `sidecar` or `opa`.
    pub fn image(&self, name: &str) -> String {
        match &self.external {
            None => external::image(name),
            Some(cluster) => external::image_of(&cluster.images, name),
        }
    }

    /// The brokers' plaintext listeners. Empty for an external cluster without Kafka.
    pub fn kafka_bootstrap(&self) -> String {
        match &self.external {
            None => self.kafka_listeners(9092),
            Some(cluster) => cluster.kafka.clone().unwrap_or_default(),
        }
    }

    /// The brokers' listeners on one of the ports that [`crate::cluster::kafka`] names.
    pub fn kafka_listeners(&self, port: u16) -> String {
        let brokers: Vec<String> =
            (1..=BROKERS).map(|broker| format!("{}:{port}", broker_address(broker))).collect();
        brokers.join(",")
    }

    /// Directory of the certificates for the TLS listeners: `ca.crt`, `client.crt`, `client.key`, and
    /// `client.pem` with both the client's key and certificate.
    pub fn kafka_certificates(&self) -> PathBuf {
        self.dir().join("kafka/pki")
    }

    /// Environment variables for a process that uses this cluster.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        if let Some(cluster) = &self.external {
            return cluster.environment();
        }
        let path = format!(
            "{}:{}:{}",
            self.parts.kubernetes.display(),
            self.parts.helm.display(),
            std::env::var("PATH").unwrap_or_default()
        );
        let mut variables = vec![
            (CLUSTER_VARIABLE, self.name.clone()),
            ("KUBECONFIG", self.kubeconfig().display().to_string()),
            ("PATH", path),
            ("DECREE_PULSAR", self.parts.pulsar.display().to_string()),
        ];
        if self.kafka_certificates().exists() {
            variables.push(("DECREE_KAFKA", self.kafka_bootstrap()));
            variables.push(("DECREE_KAFKA_DISKS", self.dir().join("kafka").display().to_string()));
            variables.push(("DECREE_KAFKA_CERTIFICATES", self.kafka_certificates().display().to_string()));
        }
        variables
    }

    /// Moves the calling thread into the switch namespace. Threads and processes that it starts later inherit
    /// the namespace, so call this first to move a whole program.
    pub fn enter(&self) -> Result<()> {
        self.enter_host("switch")
    }

    /// Runs `work` on a new thread in the switch namespace.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        self.inside_host("switch", work)
    }

    pub(crate) fn inside_host<T: Send>(
        &self,
        host: &str,
        work: impl FnOnce() -> Result<T> + Send,
    ) -> Result<T> {
        let enter_and_work = || {
            if self.external.is_none() {
                self.enter_host(host)?;
            }
            work()
        };
        std::thread::scope(|scope| scope.spawn(enter_and_work).join())
            .map_err(|_| anyhow!("a thread in {host} of test cluster {:?} panicked", self.name))?
    }

    fn enter_host(&self, host: &str) -> Result<()> {
        let path = self.network_namespace(host);
        let file = File::open(&path).with_context(|| format!("open {}", path.display()))?;
        move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))
            .with_context(|| format!("enter {}", path.display()))
    }
}

pub(crate) fn node_name(node: usize) -> String {
    format!("node{node}")
}

pub(crate) fn node_address(node: usize) -> String {
    format!("10.77.0.{}", 100 + node)
}

pub(crate) fn node_pod_range(node: usize) -> String {
    format!("10.78.{node}.0/24")
}

pub(crate) fn broker_name(broker: usize) -> String {
    format!("kafka{broker}")
}

pub(crate) fn broker_address(broker: usize) -> String {
    format!("10.77.0.{}", 10 + broker)
}

/// Every network namespace on the bridge, with its address there.
pub(crate) fn hosts() -> impl Iterator<Item = (String, String)> {
    let nodes = (1..=NODES).map(|node| (node_name(node), node_address(node)));
    nodes.chain((1..=BROKERS).map(|broker| (broker_name(broker), broker_address(broker))))
}
