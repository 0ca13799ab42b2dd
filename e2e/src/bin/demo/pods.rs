//! Queries the demo's pods and kills one of them.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::util::wait;
use decree_e2e::{TestCluster, client};
use serde_json::{Value, json};

use crate::backend::Backend;

/// Name of both the engine and its group.
pub(crate) const ENGINE: &str = "policy";
pub(crate) const PODS: usize = 3;
/// Time for a replacement pod to start, replay the log and become a voter, even on a busy machine.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(180);

/// The state that one pod reports.
pub(crate) struct Row {
    pub(crate) pod: String,
    /// Raft role. `None` with the Kafka backend.
    pub(crate) role: Option<String>,
    pub(crate) position: u64,
    pub(crate) digest: String,
    pub(crate) decision: String,
}

/// A pod that was killed.
pub(crate) struct Killed {
    pub(crate) pod: String,
    pub(crate) was_leader: bool,
}

/// Kills the leader, or any pod with the Kafka backend, and force-deletes it. On a test cluster the sidecar
/// gets SIGKILL first, so that it cannot transfer leadership.
pub(crate) fn kill(cluster: &TestCluster, backend: Backend) -> Result<Killed> {
    let victim = wait::until("a pod to kill", Duration::from_secs(30), || {
        let pods = list(cluster, backend)?;
        let found = match backend {
            Backend::Kafka | Backend::Pulsar => {
                pods.into_iter().next().map(|(pod, _)| Killed { pod, was_leader: false })
            }
            Backend::Group => leader(&pods)?.map(|pod| Killed { pod, was_leader: true }),
        };
        Ok(found)
    })?;
    let namespace = backend.namespace();
    if cluster.is_local() {
        cluster.kill_container(namespace, &victim.pod, "decree", "SIGKILL")?;
    }
    cluster.kubectl(&["-n", namespace, "delete", "pod", &victim.pod, "--grace-period=0", "--force"])?;
    Ok(victim)
}

/// The pod that reports itself as the leader.
fn leader(pods: &[(String, String)]) -> Result<Option<String>> {
    for (pod, address) in pods {
        if role(&status(address)?).as_deref() == Some("Leader") {
            return Ok(Some(pod.clone()));
        }
    }
    Ok(None)
}

/// Names and addresses of the pods that are not terminating.
fn list(cluster: &TestCluster, backend: Backend) -> Result<Vec<(String, String)>> {
    let selector = format!("decree.dev/engine={ENGINE}");
    let list = cluster.kubectl_json(&["-n", backend.namespace(), "get", "pods", "-l", &selector])?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let pods = list["items"].as_array().into_iter().flatten();
    let running = pods.filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
    Ok(running.map(|pod| (text(&pod["metadata"]["name"]), text(&pod["status"]["podIP"]))).collect())
}

/// Polls all pods until the killed one is replaced, also as a group member, and all are at the same position.
pub(crate) fn compare(cluster: &TestCluster, backend: Backend) -> Result<Vec<Row>> {
    wait::until(format!("{PODS} pods at the same position"), REPLACEMENT_TIMEOUT, || {
        let pods = list(cluster, backend)?;
        ensure!(pods.len() == PODS, "{} pods", pods.len());
        let rows = pods.iter().map(|(pod, address)| query(pod, address)).collect::<Result<Vec<_>>>()?;
        ensure!(
            rows.iter().all(|row| row.position == rows[0].position),
            "at different positions: {}",
            rows.iter().map(|row| row.position.to_string()).collect::<Vec<_>>().join(", ")
        );
        let roles: Vec<&str> = rows.iter().filter_map(|row| row.role.as_deref()).collect();
        let has = |role: &str| roles.iter().filter(|each| **each == role).count();
        if backend == Backend::Group && (has("Leader"), has("Follower")) != (1, PODS - 1) {
            bail!("expected one leader and two followers, found: {}", roles.join(", "))
        }
        Ok(Some(rows))
    })
}

fn query(pod: &str, address: &str) -> Result<Row> {
    let input = json!({"input": {"customer": "customer-41"}}).to_string();
    let url = format!("http://{address}:7072/v1/data/shop/discount");
    let decision = agent(&url)
        .post(&url)
        .header("content-type", "application/json")
        .send(input)?
        .body_mut()
        .read_to_string()?;
    let decision: Value = serde_json::from_str(&decision)
        .with_context(|| format!("parse the response of {pod}: {decision:?}"))?;
    let status = status(address)?;
    let replica = &status["replica"];
    let digest = replica["digest"]["hash"].as_str().map(|hash| hash.chars().take(16).collect());
    Ok(Row {
        pod: pod.to_owned(),
        role: role(&status),
        position: replica["position"].as_u64().with_context(|| format!("{pod} has no position yet"))?,
        digest: digest.unwrap_or_default(),
        decision: decision["result"].to_string(),
    })
}

fn status(address: &str) -> Result<Value> {
    let url = format!("http://{address}:7071/status");
    Ok(serde_json::from_str(&agent(&url).get(&url).call()?.body_mut().read_to_string()?)?)
}

fn role(status: &Value) -> Option<String> {
    status["group"]["role"].as_str().map(str::to_owned)
}

fn agent(url: &str) -> ureq::Agent {
    client::http(url, Duration::from_secs(10))
}
