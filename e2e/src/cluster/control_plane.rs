//! Runs etcd, the API server, the controller manager and the scheduler in the switch namespace.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use rcgen::KeyPair;
use serde_json::{Value, json};

use crate::cluster::pki::{CertificateAuthority, Subject};
use crate::cluster::process::{self, Program};
use crate::cluster::{
    KUBERNETES_SERVICE, OPERATOR, OPERATOR_NAMESPACE, POD_RANGE, SERVICE_RANGE, SWITCH, TestCluster,
    node_name,
};

const START_TIMEOUT: Duration = Duration::from_secs(90);

/// Bash script that makes each new directory in `$1` world-writable. It waits by reading a pipe that stays empty, because
/// `sleep` would start five processes a second.
const OPEN_VOLUMES: &str = r#"
shopt -s nullglob
declare -A opened
exec 3<> <(:)
while true; do
  for volume in "$1"/*/; do
    [[ ${opened[$volume]} ]] || { chmod 0777 "$volume" && opened[$volume]=yes; }
  done
  read -r -t 0.2 -u 3
done
"#;

/// Creates the cluster's certificates and keys.
pub(crate) fn create_credentials(cluster: &TestCluster) -> Result<()> {
    let authority = CertificateAuthority::create(cluster, "pki")?;
    let names = ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "localhost"];
    let hosts = names.into_iter().chain([
        "kubernetes.default.svc.cluster.local",
        SWITCH,
        KUBERNETES_SERVICE,
        "127.0.0.1",
    ]);
    let hosts = hosts.map(str::to_owned).collect();
    authority.sign("apiserver", &Subject { name: "kube-apiserver", organisation: None, hosts })?;
    authority.client("admin", "admin", "system:masters")?;
    authority.client("kube-controller-manager", "system:kube-controller-manager", "")?;
    authority.client("kube-scheduler", "system:kube-scheduler", "")?;
    authority.client("kube-proxy", "system:kube-proxy", "")?;
    for node in (1..=crate::cluster::NODES).map(node_name) {
        authority.client(&node, &format!("system:node:{node}"), "system:nodes")?;
    }
    let key = KeyPair::generate()?;
    let file = cluster.dir().join("pki/service-accounts");
    fs::write(file.with_extension("key"), key.serialize_pem())?;
    fs::write(file.with_extension("pub"), key.public_key_pem())
        .with_context(|| format!("write {}", file.display()))
}

/// Starts etcd and the API server, and waits until it serves.
pub(crate) fn start_api_server(cluster: &TestCluster) -> Result<()> {
    let policy = audit_policy(cluster);
    fs::write(&policy, audit_rules().to_string()).with_context(|| format!("write {}", policy.display()))?;
    etcd(cluster).start(cluster)?;
    api_server(cluster).start(cluster)?;
    process::wait_ready(cluster, &["etcd", "kube-apiserver"], START_TIMEOUT, || {
        cluster.kubectl(&["get", "--raw", "/readyz"]).map(drop)
    })
}

/// Starts the controller manager, the scheduler, and the process that makes new volumes writable.
pub(crate) fn start_controllers(cluster: &TestCluster) -> Result<()> {
    controller_manager(cluster)?.start(cluster)?;
    scheduler(cluster).start(cluster)?;
    volume_permissions(cluster).start(cluster)?;
    Ok(())
}

/// The directory of the API server and the controller manager.
fn programs(cluster: &TestCluster) -> PathBuf {
    if cluster.has_newest_kubernetes() {
        cluster.parts.newest_kubernetes()
    } else {
        cluster.parts.kubernetes.clone()
    }
}

fn pki(cluster: &TestCluster, file: &str) -> String {
    cluster.dir().join("pki").join(file).display().to_string()
}

fn etcd(cluster: &TestCluster) -> Program {
    Program::new("etcd", "switch", cluster.parts.cluster_etcd.join("etcd"))
        .arg(format!("--data-dir={}", cluster.dir().join("etcd").display()))
        .args(["--listen-client-urls=http://127.0.0.1:2379", "--advertise-client-urls=http://127.0.0.1:2379"])
        .args(["--listen-peer-urls=http://127.0.0.1:2380", "--log-level=warn"])
        // The data does not need to survive a host crash.
        .arg("--unsafe-no-fsync")
}

fn audit_policy(cluster: &TestCluster) -> PathBuf {
    cluster.dir().join("audit-policy.json")
}

/// Audit policy that logs each operator request once, and nothing else.
fn audit_rules() -> Value {
    let operator = format!("system:serviceaccount:{}:{}", OPERATOR_NAMESPACE, OPERATOR);
    json!({
        "apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived", "ResponseStarted"],
        "rules": [{"level": "Metadata", "users": [operator]}, {"level": "None"}],
    })
}

fn api_server(cluster: &TestCluster) -> Program {
    Program::new("kube-apiserver", "switch", programs(cluster).join("kube-apiserver"))
        .args(["--etcd-servers=http://127.0.0.1:2379", "--secure-port=6443", "--allow-privileged=true"])
        .arg(format!("--advertise-address={SWITCH}"))
        .arg(format!("--service-cluster-ip-range={SERVICE_RANGE}"))
        .arg(format!("--client-ca-file={}", pki(cluster, "ca.crt")))
        .arg(format!("--tls-cert-file={}", pki(cluster, "apiserver.crt")))
        .arg(format!("--tls-private-key-file={}", pki(cluster, "apiserver.key")))
        .arg(format!("--kubelet-client-certificate={}", pki(cluster, "admin.crt")))
        .arg(format!("--kubelet-client-key={}", pki(cluster, "admin.key")))
        .arg("--kubelet-preferred-address-types=InternalIP")
        .arg(format!("--audit-policy-file={}", audit_policy(cluster).display()))
        .arg(format!("--audit-log-path={}", cluster.operator_audit_log().display()))
        .arg("--service-account-issuer=https://kubernetes.default.svc")
        .arg(format!("--service-account-key-file={}", pki(cluster, "service-accounts.pub")))
        .arg(format!("--service-account-signing-key-file={}", pki(cluster, "service-accounts.key")))
        // Streamed lists need a newer etcd than the prebuilt one.
        .arg("--feature-gates=WatchList=false")
        .arg("--authorization-mode=Node,RBAC")
        // The second plugin matches OpenShift: changing an object's owners requires permission to delete it.
        .arg("--enable-admission-plugins=NodeRestriction,OwnerReferencesPermissionEnforcement")
}

/// The hostPath provisioner uses a fixed directory, so it gets a mount namespace with this cluster's volumes
/// mounted there.
fn controller_manager(cluster: &TestCluster) -> Result<Program> {
    let name = "kube-controller-manager";
    let volumes = volumes(cluster)?;
    Ok(Program::new(name, "switch", "unshare")
        .args(["--mount", "--propagation", "slave", "sh", "-ec"])
        .arg(format!("{volumes}; exec \"$@\""))
        .arg(name)
        .arg(programs(cluster).join(name).display().to_string())
        .arg(format!("--kubeconfig={}", pki(cluster, "kube-controller-manager.kubeconfig")))
        .arg(format!("--cluster-cidr={POD_RANGE}"))
        .arg(format!("--root-ca-file={}", pki(cluster, "ca.crt")))
        .arg(format!("--cluster-signing-cert-file={}", pki(cluster, "ca.crt")))
        .arg(format!("--cluster-signing-key-file={}", pki(cluster, "ca.key")))
        .arg(format!("--service-account-private-key-file={}", pki(cluster, "service-accounts.key")))
        .args(["--use-service-account-credentials=true", "--leader-elect=false"])
        .arg("--enable-hostpath-provisioner=true"))
}

/// Shell command that mounts the test cluster's volumes at the hostPath provisioner's fixed directory.
pub(crate) fn volumes(cluster: &TestCluster) -> Result<String> {
    let source = cluster.volumes();
    let fixed = "/tmp/hostpath_pv";
    for directory in [source.as_path(), fixed.as_ref()] {
        fs::create_dir_all(directory).with_context(|| format!("create {}", directory.display()))?;
    }
    Ok(format!("mount --bind {} {fixed}", source.display()))
}

/// Emulates `fsGroup`, which does not apply to hostPath volumes. The provisioner creates them for root, with mode 0750.
fn volume_permissions(cluster: &TestCluster) -> Program {
    let name = "volume-permissions";
    Program::new(name, "switch", "bash")
        .args(["-c", OPEN_VOLUMES, name])
        .arg(cluster.volumes().display().to_string())
}

fn scheduler(cluster: &TestCluster) -> Program {
    Program::new("kube-scheduler", "switch", cluster.parts.kubernetes.join("kube-scheduler"))
        .arg(format!("--kubeconfig={}", pki(cluster, "kube-scheduler.kubeconfig")))
        .arg("--leader-elect=false")
}
