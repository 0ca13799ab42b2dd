//! Finds an engine's pods and queries their sidecars.

use anyhow::{Context, Result, anyhow};
use decree_crds::{DecisionEngine, labels};
use decree_wire::pod::{CONTAINER, port};
use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::ListParams;

use super::client::Cluster;
use crate::sidecar::Connection;
use crate::sidecar::status::Status;

const CONCURRENT_QUERIES: usize = 16;

/// A pod with the engine's label.
#[derive(Debug)]
pub(crate) struct Agent {
    pub(crate) pod: Pod,
    pub(crate) name: String,
    /// The sidecar's status, or why there is none.
    pub(crate) status: Result<Status, String>,
}

/// The engine's pods that have not finished, ordered by name.
pub(crate) async fn list(cluster: &Cluster, engine: &DecisionEngine) -> Result<Vec<Agent>> {
    let selector = ListParams::default().labels(&format!("{}={}", labels::ENGINE, engine.name_any()));
    let api = cluster.api::<Pod>(&engine.namespace().unwrap_or_default());
    let mut pods = cluster.call(api.list(&selector)).await?.items;
    pods.retain(|pod| !matches!(phase(pod), "Succeeded" | "Failed"));
    pods.sort_by_key(Pod::name_any);
    let query = |pod: Pod| async move {
        let status = async { connect(cluster, &pod).await?.status().await }.await;
        Agent { name: pod.name_any(), status: status.map_err(|error| format!("{error:#}")), pod }
    };
    Ok(futures::stream::iter(pods).map(query).buffered(CONCURRENT_QUERIES).collect().await)
}

/// The agent that has processed the most, preferring active and then ready ones.
pub(super) fn furthest<'a>(
    agents: impl Iterator<Item = &'a Agent> + Clone,
) -> Result<(&'a Agent, &'a Status)> {
    let responding = agents.clone().filter_map(|agent| Some((agent, agent.status.as_ref().ok()?)));
    let best = responding.max_by_key(|(_, status)| status.rank());
    best.ok_or_else(|| {
        match agents.filter_map(|agent| Some((&agent.name, agent.status.as_ref().err()?))).next() {
            Some((name, why)) => anyhow!("no agent responds. Pod {name}: {why}"),
            None => anyhow!("there are no agents. Start pods with the label {}.", labels::ENGINE),
        }
    })
}

/// Connects to the pod's local API.
pub(super) async fn connect(cluster: &Cluster, pod: &Pod) -> Result<Connection> {
    connect_to(cluster, pod, port::API).await
}

/// Connects to a port of the pod's sidecar.
pub(crate) async fn connect_to(cluster: &Cluster, pod: &Pod, port: u16) -> Result<Connection> {
    anyhow::ensure!(is_injected(pod), "it has no sidecar");
    anyhow::ensure!(is_sidecar_running(pod), "its sidecar is not running ({})", waiting_reason(pod));
    let api = cluster.api::<Pod>(&pod.namespace().unwrap_or_default());
    let mut forward = cluster.call(api.portforward(&pod.name_any(), &[port])).await?;
    Connection::over(forward.take_stream(port).context("the port forward has no stream")?).await
}

pub(crate) fn is_injected(pod: &Pod) -> bool {
    pod.spec
        .iter()
        .flat_map(|spec| spec.init_containers.iter().flatten())
        .any(|container| container.name == CONTAINER)
}

fn is_sidecar_running(pod: &Pod) -> bool {
    let containers = pod.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
    containers
        .filter(|container| container.name == CONTAINER)
        .any(|sidecar| sidecar.state.as_ref().is_some_and(|state| state.running.is_some()))
}

pub(crate) fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Why the pod is not running, such as `ImagePullBackOff`, or else its phase.
pub(super) fn waiting_reason(pod: &Pod) -> &str {
    let reason = pod.status.as_ref().and_then(|status| {
        let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
        let waiting =
            containers.filter_map(|container| container.state.as_ref()?.waiting.as_ref()?.reason.as_deref());
        let conditions =
            status.conditions.iter().flatten().filter(|condition| condition.type_ == "PodScheduled");
        waiting.chain(conditions.filter_map(|condition| condition.reason.as_deref())).next()
    });
    reason.unwrap_or(phase(pod))
}

pub(super) fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending")
}
