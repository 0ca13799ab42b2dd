//! Measures the latency that the webhook adds to pod creation.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::manifests;
use serde_json::{Value, json};

const ENGINE: &str = "ledger";
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timed pods of each kind, created alternately after the warm-up pods.
const PODS: usize = 200;
const WARMUP_PODS: usize = 20;

pub(crate) fn run(cluster: &TestCluster) -> Result<()> {
    cluster.in_namespace("admission", |namespace| {
        namespace.apply(&manifests::recorder_engine(cluster, ENGINE).to_string())?;
        namespace.wait_engine(ENGINE, "Ready", "True", READY_TIMEOUT)?;
        let agent = manifests::recorder_pod(ENGINE);
        let mut other = agent.clone();
        other["metadata"]["labels"] = json!({"app": "other"});
        let api = cluster.api_server()?;
        let path = format!("/api/v1/namespaces/{}/pods?dryRun=All", namespace.name());
        let (injected, uninjected) = cluster.inside(|| {
            let client = api.client();
            let mut times = (Vec::new(), Vec::new());
            for number in 0..PODS + WARMUP_PODS {
                let agent = time_creation(&client, &path, &agent, 2)?;
                let other = time_creation(&client, &path, &other, 1)?;
                if number >= WARMUP_PODS {
                    times.0.push(agent);
                    times.1.push(other);
                }
            }
            Ok(times)
        })?;
        println!("\nDry-run pod creation, {PODS} of each kind, sequential\n");
        println!("{:44} {:>9} {:>9}", "", "p50", "p99");
        let injected = print_row("agent pod, injected by the webhook", injected);
        let uninjected = print_row("other pod, webhook not called", uninjected);
        println!("{:44} {:>9} {:>6.1} ms", "p99 added by the webhook", "", injected - uninjected);
        Ok(())
    })
}

/// Times one pod creation and checks the resulting number of containers.
fn time_creation(client: &Client, path: &str, pod: &Value, containers: usize) -> Result<Duration> {
    let headers = vec![("content-type", "application/json".to_owned())];
    let request = Request {
        method: "POST",
        path: path.to_owned(),
        headers,
        body: pod.to_string(),
        ..Request::default()
    };
    let started = Instant::now();
    let reply = client.send(&request)?;
    let took = started.elapsed();
    ensure!(reply.status == 201, "{}: {}", reply.status, reply.body);
    let created: Value =
        serde_json::from_str(&reply.body).with_context(|| format!("read {:?}", reply.body))?;
    let spec = &created["spec"];
    let count = |field: &str| spec[field].as_array().map_or(0, Vec::len);
    ensure!(count("containers") + count("initContainers") == containers, "{spec}");
    Ok(took)
}

/// Prints a row and returns the p99 in milliseconds.
fn print_row(what: &str, mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    let at = |share: usize| {
        let index = (times.len() * share / 100).min(times.len().saturating_sub(1));
        times.get(index).copied().unwrap_or_default().as_secs_f64() * 1000.0
    };
    println!("{what:44} {:>6.1} ms {:>6.1} ms", at(50), at(99));
    at(99)
}
