//! Watches the sidecars' processes: their memory limit, their peak memory, and whether they still run.

use anyhow::{Context, Error, Result, anyhow, ensure};
use decree_e2e::Namespace;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::namespace::restart_count;
use decree_e2e::util::usage;
use decree_wire::pod::CONTAINER;
use serde_json::Value;

/// The name of the engine, and of its application's container.
pub(super) const ENGINE: &str = "documents";
const DEFAULT_LIMIT: &str = "128Mi";

/// Each pod's name, and the process ID of its sidecar.
pub(super) struct Sidecars(Vec<(String, u32)>);

impl Sidecars {
    /// Fails unless each sidecar has the default limit.
    pub(super) fn find(namespace: &Namespace, agents: &[Agent]) -> Result<Self> {
        let mut sidecars = Vec::new();
        for agent in agents {
            let pod = namespace.get_json("pod", &agent.pod)?;
            let mut containers = pod["spec"]["initContainers"].as_array().into_iter().flatten();
            let sidecar =
                containers.find(|container| container["name"] == CONTAINER).context("find the sidecar")?;
            let limit = &sidecar["resources"]["limits"]["memory"];
            ensure!(*limit == DEFAULT_LIMIT, "the sidecar of {} has the memory limit {limit}", agent.pod);
            sidecars.push((agent.pod.clone(), namespace.cluster().container_process(&pod, CONTAINER)?.id()));
        }
        Ok(Self(sidecars))
    }

    /// Notices an exit before Kubernetes reports it.
    pub(super) fn ensure_running(&self) -> Result<()> {
        self.peaks().map(drop)
    }

    /// Each sidecar's peak resident memory in MiB, without the program's pages, which the kernel can drop.
    pub(super) fn peaks(&self) -> Result<Vec<u64>> {
        let peak = |(pod, pid): &(String, u32)| {
            let kib = usage::peak_anonymous_kib(*pid)
                .with_context(|| format!("the sidecar of {pod} has exited"))?;
            Ok(kib >> 10)
        };
        self.0.iter().map(peak).collect()
    }

    /// Prints the peaks, and fails if a container of the engine has restarted.
    pub(super) fn report(&self, namespace: &Namespace, when: &str) -> Result<()> {
        for ((pod, _), peak) in self.0.iter().zip(self.peaks()?) {
            println!("{when}, the sidecar of {pod} has used up to {peak}Mi of {DEFAULT_LIMIT}");
        }
        namespace.agent_pods(ENGINE)?.iter().find_map(restart).map_or(Ok(()), Err)
    }
}

/// Describes a restart of the pod's sidecar or application, if there was one.
pub(super) fn restart(pod: &Value) -> Option<Error> {
    let has_restarted = |container: &&str| restart_count(pod, container).is_ok_and(|count| count > 0);
    let container = [CONTAINER, ENGINE].into_iter().find(has_restarted)?;
    Some(anyhow!("{container} in {} has restarted: {}", pod["metadata"]["name"], pod["status"]))
}
