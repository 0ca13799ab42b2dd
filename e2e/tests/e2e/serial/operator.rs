//! The operator's processes, without a word of farewell.

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::faults::ContainerProcess;
use decree_e2e::install::{self, NAMESPACE, RELEASE};

/// Kills all of its replicas at one moment; the kubelets start them again.
pub(crate) fn kill(cluster: &TestCluster) -> Result<()> {
    processes(cluster)?.iter().try_for_each(ContainerProcess::kill)
}

/// Those of all its replicas.
pub(crate) fn processes(cluster: &TestCluster) -> Result<Vec<ContainerProcess>> {
    let selector = format!("app.kubernetes.io/instance={RELEASE}");
    let pods = cluster.list(NAMESPACE, "pods", &selector)?;
    let processes: Vec<_> =
        pods.iter().filter_map(|pod| cluster.container_process(pod, "operator").ok()).collect();
    ensure!(!processes.is_empty(), "no operator runs");
    Ok(processes)
}

/// Kills the replica that reconciles, and deletes its pod, so that it can't go on under its name; gives which it was.
pub(crate) fn lose_leader(cluster: &TestCluster) -> Result<String> {
    let leader = install::leader(cluster)?;
    cluster.kill_container(NAMESPACE, &leader, "operator", "SIGKILL")?;
    cluster.kubectl(&["--namespace", NAMESPACE, "delete", "pod", &leader, "--grace-period=0", "--force"])?;
    Ok(leader)
}
