//! Finds an engine's pods and queries their sidecars.

use anyhow::{Context, Result, anyhow};
use decree_crds::{DecisionEngine, labels};
use decree_wire::pod::{CONTAINER, port};
use futures::StreamExt;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use kube::api::ListParams;

use crate::client::cluster::{Cluster, refusal_code};
use crate::client::sidecar::Connection;
use crate::client::sidecar::status::Status;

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
        let status = async { connect_to(cluster, &pod, port::API).await?.status().await }.await;
        Agent { name: pod.name_any(), status: status.map_err(|error| format!("{error:#}")), pod }
    };
    Ok(futures::stream::iter(pods).map(query).buffered(CONCURRENT_QUERIES).collect().await)
}

/// The agent that has processed the most, preferring active and then ready ones.
pub(crate) fn furthest<'a>(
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

/// Connects to the pod's local API. Reads the engine's token only if the sidecar's `status` says that it needs one.
pub(crate) async fn connect(
    cluster: &Cluster,
    pod: &Pod,
    status: &Result<Status, String>,
) -> Result<Connection> {
    let connection = connect_to(cluster, pod, port::API).await?;
    match status {
        Ok(status) if status.local_api_restricted => {
            connection.with_token(&Box::pin(api_token(cluster, pod)).await?)
        }
        _ => Ok(connection),
    }
}

async fn api_token(cluster: &Cluster, pod: &Pod) -> Result<Vec<u8>> {
    let name = labels::api_secret(pod.labels().get(labels::ENGINE).context("it has no engine")?);
    let namespace = pod.namespace().unwrap_or_default();
    let secret = cluster.call(cluster.api::<Secret>(&namespace).get(&name)).await.map_err(|error| {
        let need = match refusal_code(&error) {
            Some(403) => "you need the permission get on",
            Some(404) => "the operator must first create",
            _ => "this command must read",
        };
        error.context(format!(
            "the local API is restricted, so {need} secrets/{name} in namespace {namespace}"
        ))
    })?;
    let token = secret.data.unwrap_or_default().remove(labels::API_TOKEN_KEY);
    Ok(token.with_context(|| format!("Secret {namespace}/{name} has no token"))?.0)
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
pub(crate) fn waiting_reason(pod: &Pod) -> &str {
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

pub(crate) fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn the_token_is_read_from_the_pods_namespace_or_the_missing_permission_is_named() {
        let _ = decree_tls::provider().as_ref().clone().install_default();
        let api_server = tiny_http::Server::http("127.0.0.1:0").unwrap();
        let server = format!("http://{}", api_server.server_addr());
        std::thread::spawn(move || {
            for request in api_server.incoming_requests() {
                let (code, body) = match request.url().trim_end_matches('?') {
                    "/api/v1/namespaces/shop/secrets/decree-policy.api" => {
                        (200, json!({"metadata": {}, "data": {"token": "YWJj"}}))
                    }
                    _ => (
                        403,
                        json!({"status": "Failure", "reason": "Forbidden", "message": "no", "code": 403}),
                    ),
                };
                request
                    .respond(tiny_http::Response::from_string(body.to_string()).with_status_code(code))
                    .unwrap();
            }
        });
        let client = kube::Client::try_from(kube::Config::new(server.parse().unwrap())).unwrap();
        let cluster = Cluster { client, namespace: "default".into(), is_scoped: false, server };
        let pod = |namespace: &str| -> Pod {
            let metadata = json!({"namespace": namespace, "labels": {labels::ENGINE: "policy"}});
            serde_json::from_value(json!({"metadata": metadata})).unwrap()
        };
        assert_eq!(Box::pin(api_token(&cluster, &pod("shop"))).await.unwrap(), b"abc");
        let error = Box::pin(api_token(&cluster, &pod("bank"))).await.unwrap_err();
        assert!(
            error.to_string().ends_with("get on secrets/decree-policy.api in namespace bank"),
            "{error:#}"
        );
        assert_eq!(refusal_code(&error), Some(403), "an import must not retry this");
    }
}
