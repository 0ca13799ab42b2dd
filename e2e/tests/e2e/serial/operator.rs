//! Kills the operator's processes without a graceful shutdown.

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::faults::ContainerProcess;
use decree_e2e::install::{self, NAMESPACE, RELEASE};

/// Kills all replicas at once. The kubelets restart them.
pub(crate) fn kill(cluster: &TestCluster) -> Result<()> {
    processes(cluster)?.iter().try_for_each(ContainerProcess::kill)
}

/// The processes of all running replicas.
pub(crate) fn processes(cluster: &TestCluster) -> Result<Vec<ContainerProcess>> {
    let selector = format!("app.kubernetes.io/instance={RELEASE}");
    let pods = cluster.list(NAMESPACE, "pods", &selector)?;
    let processes: Vec<_> =
        pods.iter().filter_map(|pod| cluster.container_process(pod, "operator").ok()).collect();
    ensure!(!processes.is_empty(), "no operator is running");
    Ok(processes)
}

/// Kills the leading replica and deletes its pod, so that it cannot resume under the same name. Returns that
/// name.
pub(crate) fn lose_leader(cluster: &TestCluster) -> Result<String> {
    let leader = install::leader(cluster)?;
    cluster.kill_container(NAMESPACE, &leader, "operator", "SIGKILL")?;
    cluster.kubectl(&["--namespace", NAMESPACE, "delete", "pod", &leader, "--grace-period=0", "--force"])?;
    Ok(leader)
}
