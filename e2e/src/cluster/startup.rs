//! Starts a test cluster, running independent steps in parallel.

use std::fs::{self, File};
use std::path::PathBuf;
use std::thread::Scope;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::fs::{FlockOperation, flock};
use serde_json::{Value, json};

use crate::cluster::external::ExternalCluster;
use crate::cluster::images::{self, Image};
use crate::cluster::{
    BROKERS, CLUSTER_VARIABLE, DNS_SERVICE, NODES, SWITCH, TestCluster, broker_address, node_name,
};
use crate::cluster::{api, control_plane, dns, kafka, kube_proxy, network, node, process, teardown};
use crate::parts::progress::Progress;
use crate::util::threads::join;

const READY_TIMEOUT: Duration = Duration::from_secs(120);

impl TestCluster {
    /// Starts the named test cluster if necessary. If it is already running, starts any missing brokers.
    pub fn up(name: &str, progress: &Progress) -> Result<Self> {
        let cluster = Self::named(name)?;
        let _lock = cluster.lock_to_start()?;
        kafka::restore_default_ports(&cluster)?;
        if cluster.is_up() && kafka::all_running(&cluster) {
            progress.print_line(&format!("test cluster {name:?} is already running"));
            return Ok(cluster);
        }
        cluster.parts.ensure(progress)?;
        cluster.ensure_control_plane(progress)?;
        match cluster.is_up() {
            true => progress.step(&format!("starting the brokers of test cluster {name:?}"), None, || {
                cluster.add_kafka()
            }),
            false => progress.step(&format!("starting test cluster {name:?}"), None, || cluster.start(true)),
        }?;
        Ok(cluster)
    }

    /// Starts the named test cluster if necessary, without building or starting Kafka.
    pub fn up_without_kafka(name: &str, progress: &Progress) -> Result<Self> {
        let cluster = Self::named(name)?;
        let _lock = cluster.lock_to_start()?;
        if cluster.is_up() {
            progress.print_line(&format!("test cluster {name:?} is already running"));
            return Ok(cluster);
        }
        cluster.parts.ensure_without_kafka(progress)?;
        cluster.ensure_control_plane(progress)?;
        progress
            .step(&format!("starting test cluster {name:?} without Kafka"), None, || cluster.start(false))?;
        Ok(cluster)
    }

    /// Starts only the brokers, from scratch, for benchmarks. [`TestCluster::down`] removes them.
    pub fn brokers_up(name: &str, progress: &Progress) -> Result<Self> {
        let cluster = Self::named(name)?;
        let _lock = cluster.lock()?;
        cluster.parts.ensure_brokers(progress)?;
        progress.step(&format!("starting the brokers of test cluster {name:?}"), None, || {
            cluster.start_only_brokers(kafka::JitMode::Tiered)
        })?;
        Ok(cluster)
    }

    /// The test cluster of this name with its brokers running. Kubernetes is neither built nor started, nor stopped if
    /// it already runs.
    pub fn up_without_kubernetes(name: &str, progress: &Progress) -> Result<Self> {
        let cluster = Self::named(name)?;
        let _lock = cluster.lock_to_start()?;
        kafka::restore_default_ports(&cluster)?;
        if kafka::all_running(&cluster) {
            progress.print_line(&format!("the brokers of test cluster {name:?} are already running"));
            return Ok(cluster);
        }
        cluster.parts.ensure_brokers(progress)?;
        progress.step(&format!("starting the brokers of test cluster {name:?}"), None, || {
            if cluster.is_up() {
                cluster.add_kafka()
            } else {
                cluster.start_only_brokers(kafka::JitMode::ClientOnly)
            }
        })?;
        Ok(cluster)
    }

    /// Whether all brokers run, with or without Kubernetes.
    pub fn brokers_are_up(&self) -> bool {
        kafka::all_running(self)
    }

    /// Returns the named test cluster, which must be running.
    pub fn attach(name: &str) -> Result<Self> {
        let cluster = Self::named(name)?;
        ensure!(
            cluster.is_up(),
            "test cluster {name:?} is not running: start it with `cargo bed up --name {name}`"
        );
        Ok(cluster)
    }

    /// Returns the test cluster or external cluster that the environment names. End-to-end tests call this
    /// first.
    pub fn of_test() -> Result<Self> {
        if let Some(external) = ExternalCluster::of_environment()? {
            return Self::external(external);
        }
        match std::env::var(CLUSTER_VARIABLE) {
            Ok(name) => Self::attach(&name),
            Err(_) => {
                bail!(
                    "this test needs a cluster: run `cargo verify`, or set {CLUSTER_VARIABLE} to a running test cluster"
                )
            }
        }
    }

    /// Like [`TestCluster::of_test`], for a test that needs the brokers but no Kubernetes.
    pub fn brokers_of_test() -> Result<Self> {
        let name = std::env::var(CLUSTER_VARIABLE).with_context(|| {
            format!(
                "this test needs Kafka: run `cargo verify`, or set {CLUSTER_VARIABLE} to a running test cluster"
            )
        })?;
        let cluster = Self::named(&name)?;
        ensure!(
            kafka::is_created(&cluster),
            "test cluster {name:?} has no brokers: `cargo bed up --name {name}`"
        );
        Ok(cluster)
    }

    /// Whether startup completed and the API server is still running.
    pub fn is_up(&self) -> bool {
        self.ready_file().exists() && process::is_alive(self, "kube-apiserver")
    }

    /// The name of each process, and whether it is running.
    pub fn processes(&self) -> Vec<(String, bool)> {
        process::all(self)
    }

    /// Stops the test cluster and removes all of its state.
    pub fn down(&self) -> Result<()> {
        let _lock = self.lock()?;
        teardown::everything(self)
    }

    /// Checks for root privileges. Call this before spending half an hour on building the parts.
    pub fn ensure_possible() -> Result<()> {
        ensure!(
            rustix::process::geteuid().is_root(),
            "a test cluster creates network namespaces and mounts: run this command as root"
        );
        Ok(())
    }

    fn ensure_control_plane(&self, progress: &Progress) -> Result<()> {
        if self.has_newest_kubernetes() { self.parts.ensure_newest_kubernetes(progress) } else { Ok(()) }
    }

    fn lock_to_start(&self) -> Result<File> {
        Self::ensure_possible()?;
        self.lock()
    }

    /// Serializes startup and teardown of the same test cluster.
    fn lock(&self) -> Result<File> {
        let directory = self.dir();
        let root = directory.parent().context("find the parent directory of the test cluster")?;
        fs::create_dir_all(root).with_context(|| format!("create {}", root.display()))?;
        let path: PathBuf = root.join(format!("{}.lock", self.name()));
        let file = File::create(&path).with_context(|| format!("create {}", path.display()))?;
        flock(&file, FlockOperation::LockExclusive).with_context(|| format!("lock {}", path.display()))?;
        Ok(file)
    }

    fn start(&self, brokers: bool) -> Result<()> {
        // Remove leftovers from a crash.
        teardown::everything(self)?;
        fs::create_dir_all(self.dir()).with_context(|| format!("create {}", self.dir().display()))?;
        let started = self.start_all(brokers);
        if started.is_err() {
            // Keep the logs for diagnosis.
            teardown::all_but_logs(self)?;
        }
        started
    }

    fn start_only_brokers(&self, jit: kafka::JitMode) -> Result<()> {
        teardown::everything(self)?;
        fs::create_dir_all(self.dir()).with_context(|| format!("create {}", self.dir().display()))?;
        network::create(self)?;
        kafka::create(self)?;
        kafka::start(self, jit, 1..=BROKERS)
    }

    /// Adds brokers and their Services to a running test cluster.
    fn add_kafka(&self) -> Result<()> {
        kafka::create(self)?;
        kafka::start(self, kafka::JitMode::ClientOnly, 1..=BROKERS)?;
        self.apply(&broker_services()).map(drop)
    }

    fn start_all(&self, brokers: bool) -> Result<()> {
        network::create(self)?;
        control_plane::create_credentials(self)?;
        std::thread::scope(|scope| {
            let brokers = brokers.then(|| {
                scope.spawn(|| {
                    kafka::create(self)?;
                    kafka::start(self, kafka::JitMode::ClientOnly, 1..=BROKERS)
                })
            });
            let runtimes: Vec<_> =
                (1..=NODES).map(|node| scope.spawn(move || start_runtime(self, node))).collect();
            control_plane::start_api_server(self)?;
            api::start(self)?;
            control_plane::start_controllers(self)?;
            dns::start(self)?;
            for (node, runtime) in (1..=NODES).zip(runtimes) {
                join(runtime)??;
                node::start_kubelet(self, node)?;
            }
            kube_proxy::start(self, "switch", &node_name(1))?;
            // The first apply makes the API server build its OpenAPI document. On a busy machine that outlasts
            // kubectl's 32-second timeout, so retry.
            process::wait_ready(self, &["kube-apiserver"], READY_TIMEOUT, || {
                self.apply(&manifests()).map(drop)
            })?;
            wait_until_ready(scope, self)?;
            let Some(brokers) = brokers else { return Ok(()) };
            self.apply(&broker_services())?;
            join(brokers)?
        })?;
        fs::write(self.ready_file(), "").context("mark the test cluster as ready")
    }
}

fn start_runtime(cluster: &TestCluster, node: usize) -> Result<()> {
    node::start_runtime(cluster, node)?;
    let pause = Image::of_binary(node::PAUSE_IMAGE, &cluster.parts.pause.join("pause"))?;
    images::load_on(cluster, &pause, &[node])
}

/// Waits for the nodes, every kube-proxy, and DNS.
fn wait_until_ready<'scope>(scope: &'scope Scope<'scope, '_>, cluster: &'scope TestCluster) -> Result<()> {
    let nodes = scope.spawn(|| {
        let kubelets: Vec<String> = (1..=NODES).map(node::kubelet_name).collect();
        let kubelets: Vec<&str> = kubelets.iter().map(String::as_str).collect();
        process::wait_ready(cluster, &kubelets, READY_TIMEOUT, || {
            let ready = ready_nodes(&cluster.kubectl_json(&["get", "nodes"])?);
            ensure!(ready == NODES, "{ready} of {NODES} nodes are ready");
            Ok(())
        })
    });
    for host in std::iter::once("switch".to_owned()).chain((1..=NODES).map(node_name)) {
        process::wait_ready(cluster, &[&kube_proxy::process_name(&host)], READY_TIMEOUT, || {
            kube_proxy::is_ready(cluster, &host)
        })?;
    }
    process::wait_ready(cluster, &["coredns"], READY_TIMEOUT, || dns::is_ready(cluster))?;
    join(nodes)?
}

fn ready_nodes(nodes: &Value) -> usize {
    let is_ready = |node: &&Value| {
        let conditions = node["status"]["conditions"].as_array();
        conditions
            .is_some_and(|all| all.iter().any(|each| each["type"] == "Ready" && each["status"] == "True"))
    };
    nodes["items"].as_array().map_or(0, |nodes| nodes.iter().filter(is_ready).count())
}

/// The DNS Service and default StorageClass that a cluster installer would normally create.
fn manifests() -> String {
    let mut items = vec![json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {
            "name": "standard",
            "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
        },
        "provisioner": "kubernetes.io/host-path",
    })];
    let dns = [("dns", "UDP", 53), ("dns-tcp", "TCP", 53)];
    items.extend(service("kube-system", "kube-dns", DNS_SERVICE, SWITCH, &dns));
    list(&items)
}

/// Services that let pods reach the brokers as `kafka-1.kafka:9092` and so on.
fn broker_services() -> String {
    let mut items = vec![json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "kafka"}})];
    for broker in 1..=BROKERS {
        let ports = [
            ("plaintext", "TCP", kafka::PLAINTEXT),
            ("tls", "TCP", kafka::TLS),
            ("mutual-tls", "TCP", kafka::MUTUAL_TLS),
            ("sasl", "TCP", kafka::SASL),
            ("sasl-tls", "TCP", kafka::SASL_TLS),
        ];
        items.extend(service("kafka", &format!("kafka-{broker}"), "None", &broker_address(broker), &ports));
    }
    list(&items)
}

fn list(items: &[Value]) -> String {
    json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()
}

/// A Service without a selector, and an EndpointSlice with its single endpoint.
fn service(
    namespace: &str,
    name: &str,
    address: &str,
    endpoint: &str,
    ports: &[(&str, &str, u16)],
) -> [Value; 2] {
    let ports: Vec<Value> = ports
        .iter()
        .map(|(name, protocol, port)| json!({"name": name, "protocol": protocol, "port": port}))
        .collect();
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"namespace": namespace, "name": name, "labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [endpoint], "conditions": {"ready": true}}],
        "ports": ports,
    });
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"namespace": namespace, "name": name},
        "spec": {"clusterIP": address, "ports": ports},
    });
    [service, slice]
}
