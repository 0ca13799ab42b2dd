//! A Kubernetes node: containerd and a kubelet in their own network and mount namespaces.

use std::fs;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::Signal;
use serde_json::json;

use crate::cluster::control_plane;
use crate::cluster::process::{self, Program};
use crate::cluster::{DNS_SERVICE, TestCluster, node_address, node_name, node_pod_range};
use crate::cluster::{cgroup, kube_proxy};

const START_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) const PAUSE_IMAGE: &str = "decree-pause:1";

/// Paths that Kubernetes and containerd hard-code. Each node mounts an empty tmpfs on them in its mount
/// namespace, so the mounts disappear with its processes.
const HARD_CODED_PATHS: [&str; 4] =
    ["/var/lib/kubelet", "/var/lib/cni", "/var/log/containers", "/run/containerd"];

/// Host-wide sysctls that a kubelet overwrites, such as memory overcommit and reboot on panic. Each node gets
/// bind-mounted copies, so its writes do not affect the host.
const KERNEL_SETTINGS: [&str; 6] = [
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
];

/// Starts containerd and waits until it can import images.
pub(crate) fn start_runtime(cluster: &TestCluster, node: usize) -> Result<()> {
    let directory = directory(cluster, node);
    fs::create_dir_all(directory.join("cni")).with_context(|| format!("create {}", directory.display()))?;
    fs::write(directory.join("cni/bed.conflist"), network_config(cluster, node))?;
    let config = directory.join("containerd.toml");
    fs::write(&config, runtime_config(&directory))?;

    let mut mounts = vec!["mount --make-rshared /".to_owned(), control_plane::volumes(cluster)?];
    let mut namespaces = vec!["--mount"];
    if !cgroup::is_unified() {
        // Without QoS cgroups, containerd places containers directly below the cgroup root. Make the node's
        // cgroup the root for both containerd and the kubelet.
        for (source, root) in cgroup::roots(cluster, &node_name(node))? {
            mounts.push(format!("mount --bind {} {}", source.display(), root.display()));
        }
        namespaces.push("--cgroup");
    }
    for path in HARD_CODED_PATHS {
        fs::create_dir_all(path).with_context(|| format!("create {path}"))?;
        mounts.push(format!("mount -t tmpfs -o mode=755 {} {path}", node_name(node)));
    }
    for setting in KERNEL_SETTINGS {
        let source = directory.join(setting.replace('/', "-"));
        let source = source.display();
        let host_path = format!("/proc/sys/{setting}");
        mounts.push(format!("cat {host_path} > {source}; mount --bind {source} {host_path}"));
    }
    let name = runtime_name(node);
    Program::new(&name, node_name(node), "unshare")
        .args(namespaces)
        .args(["--propagation", "slave", "sh", "-ec"])
        .arg(format!("{}; exec \"$@\"", mounts.join("; ")))
        .args([&name, "containerd", "--config", &config.display().to_string()])
        .start(cluster)?;
    process::wait_ready(cluster, &[&name], START_TIMEOUT, || {
        UnixStream::connect(runtime_socket(cluster, node)).map(drop).context("connect to containerd")
    })
}

/// Starts the kubelet and kube-proxy beside the runtime.
pub(crate) fn start_kubelet(cluster: &TestCluster, node: usize) -> Result<()> {
    start_kubelet_process(cluster, node)?;
    kube_proxy::start(cluster, &node_name(node), &node_name(node))
}

/// Restarts the kubelet with the current configuration. Containers keep running.
pub(crate) fn restart_kubelet(cluster: &TestCluster, node: usize) -> Result<()> {
    process::stop(cluster, &kubelet_name(node), Signal::TERM, START_TIMEOUT)?;
    start_kubelet_process(cluster, node)
}

/// Marker file that selects the kubelet's default restart back-off.
pub(crate) fn default_back_off(cluster: &TestCluster) -> PathBuf {
    cluster.dir().join("default-back-off")
}

fn start_kubelet_process(cluster: &TestCluster, node: usize) -> Result<()> {
    let name = node_name(node);
    let config = directory(cluster, node).join("kubelet.json");
    fs::write(&config, kubelet_config(cluster, node))
        .with_context(|| format!("write {}", config.display()))?;
    let runtime = process::pid(cluster, &runtime_name(node)).context("find the node's containerd")?;
    Program::new(kubelet_name(node), &name, cluster.parts.kubernetes.join("kubelet"))
        .in_namespaces_of(runtime)
        .arg(format!("--config={}", config.display()))
        .arg(format!("--kubeconfig={}", cluster.dir().join(format!("pki/{name}.kubeconfig")).display()))
        .arg(format!("--root-dir={}", directory(cluster, node).join("kubelet").display()))
        .arg(format!("--cert-dir={}", directory(cluster, node).join("kubelet-pki").display()))
        .arg(format!("--hostname-override={name}"))
        .arg(format!("--node-ip={}", node_address(node)))
        .arg(format!("--node-labels=topology.kubernetes.io/zone=zone{node}"))
        .start(cluster)
        .map(drop)
}

pub(crate) fn directory(cluster: &TestCluster, node: usize) -> PathBuf {
    cluster.dir().join(node_name(node))
}

/// Builds a `ctr` command. It runs as a managed process because it hangs forever if containerd is gone.
pub(crate) fn runtime_client(cluster: &TestCluster, node: usize) -> Program {
    Program::new(format!("ctr-{}", node_name(node)), node_name(node), "ctr")
        .args(["--address".to_owned(), runtime_socket(cluster, node).display().to_string()])
        .args(["--namespace", "k8s.io"])
}

/// The file in which containerd keeps the pid of a container's first process.
pub(crate) fn container_pid(cluster: &TestCluster, node: usize, container: &str) -> PathBuf {
    let tasks = "containerd-state/io.containerd.runtime.v2.task/k8s.io";
    directory(cluster, node).join(tasks).join(container).join("init.pid")
}

/// The kubelet's pod directory, as seen in the node's mount namespace.
pub(crate) fn pods(cluster: &TestCluster, node: usize) -> PathBuf {
    directory(cluster, node).join("kubelet/pods")
}

fn runtime_socket(cluster: &TestCluster, node: usize) -> PathBuf {
    directory(cluster, node).join("containerd.sock")
}

pub(crate) fn runtime_name(node: usize) -> String {
    format!("containerd-{}", node_name(node))
}

pub(crate) fn kubelet_name(node: usize) -> String {
    format!("kubelet-{}", node_name(node))
}

/// The pods of a node are on a bridge of its own; `hairpinMode` lets a pod reach itself through a Service.
fn network_config(cluster: &TestCluster, node: usize) -> String {
    let config = json!({
        "cniVersion": "0.4.0",
        "name": format!("decree-{}", cluster.name()),
        "plugins": [{
            "type": "bridge",
            "bridge": "cni0",
            "isGateway": true,
            "hairpinMode": true,
            "ipam": {
                "type": "host-local",
                "ranges": [[{"subnet": node_pod_range(node)}]],
                "routes": [{"dst": "0.0.0.0/0"}],
                "dataDir": directory(cluster, node).join("addresses"),
            },
        }],
    });
    config.to_string()
}

/// `restrict_oom_score_adj`: without CAP_SYS_RESOURCE every sandbox dies otherwise.
fn runtime_config(directory: &Path) -> String {
    let at = |name: &str| directory.join(name).display().to_string();
    format!(
        r#"version = 2
root = "{root}"
state = "{state}"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[grpc]
  address = "{socket}"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{PAUSE_IMAGE}"
  restrict_oom_score_adj = true
  netns_mounts_under_state_dir = true
  disable_apparmor = true
  stream_server_address = "127.0.0.1"
  stream_server_port = "0"
[plugins."io.containerd.grpc.v1.cri".cni]
  bin_dir = "/usr/lib/cni"
  conf_dir = "{cni}"
[plugins."io.containerd.grpc.v1.cri".containerd]
  snapshotter = "overlayfs"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
  Root = "{runc}"
"#,
        root = at("containerd"),
        state = at("containerd-state"),
        socket = at("containerd.sock"),
        cni = at("cni"),
        runc = at("runc"),
    )
}

fn kubelet_config(cluster: &TestCluster, node: usize) -> String {
    let mut config = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "containerRuntimeEndpoint": format!("unix://{}", runtime_socket(cluster, node).display()),
        "authentication": {
            "anonymous": {"enabled": false},
            "webhook": {"enabled": true},
            "x509": {"clientCAFile": cluster.dir().join("pki/ca.crt")},
        },
        "authorization": {"mode": "Webhook"},
        "clusterDNS": [DNS_SERVICE],
        "clusterDomain": "cluster.local",
        "resolvConf": "",
        "podLogsDir": directory(cluster, node).join("pod-logs"),
        "volumePluginDir": directory(cluster, node).join("plugins"),
        "cgroupDriver": "cgroupfs",
        "cgroupsPerQOS": false,
        "enforceNodeAllocatable": [],
        // Evicts a pod that exceeds an emptyDir's size limit or its ephemeral storage limit.
        "localStorageCapacityIsolation": true,
        // The disk is shared with the host, so disk pressure must not evict pods or delete images.
        "evictionHard": {},
        "imageGCHighThresholdPercent": 100,
        "failSwapOn": false,
        "oomScoreAdj": 0,
        "serializeImagePulls": false,
        // Without per-pod cgroups, the kubelet crashes (nil pointer) if a container exits while its resources
        // are compared.
        "featureGates": {"InPlacePodVerticalScaling": false},
    });
    if cgroup::is_unified() {
        config["cgroupsPerQOS"] = json!(true);
        config["cgroupRoot"] = json!(cgroup::below_root(cluster, &node_name(node)));
    }
    if !default_back_off(cluster).exists() {
        // Tests kill one container many times.
        config["featureGates"]["KubeletCrashLoopBackOffMax"] = json!(true);
        config["crashLoopBackOff"] = json!({"maxContainerRestartPeriod": "1s"});
    }
    config.to_string()
}
