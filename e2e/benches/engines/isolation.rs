//! Measures one engine's reconcile latency while another engine is failing.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use decree_e2e::client::Request;
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use serde_json::json;

const ENGINE: &str = "ledger";
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of timed changes.
const CHANGES: u64 = 30;
/// A broker's address with a closed port.
const UNREACHABLE_BROKER: &str = "10.77.0.11:9999";

pub(crate) fn run(cluster: &TestCluster) -> Result<()> {
    cluster.in_namespace("well", |well| {
        well.apply(&manifests::recorder_engine(cluster, ENGINE).to_string())?;
        well.wait_engine(ENGINE, "Ready", "True", READY_TIMEOUT)?;
        let alone = changes(well, 0)?;
        cluster.in_namespace("unwell", |unwell| {
            let mut engine = manifests::recorder_engine(cluster, ENGINE);
            engine["spec"]["kafka"]["bootstrapServers"] = json!([UNREACHABLE_BROKER]);
            unwell.apply(&engine.to_string())?;
            unwell.wait_engine_reason(ENGINE, "KafkaUnreachable", READY_TIMEOUT)?;
            let over = AtomicBool::new(false);
            let (beside, events) = std::thread::scope(|scope| {
                let flood = scope.spawn(|| flood(unwell, &over));
                let beside = changes(well, CHANGES);
                over.store(true, Ordering::Relaxed);
                let events = flood.join().map_err(|_| anyhow!("the event generator panicked"))?;
                anyhow::Ok((beside?, events?))
            })?;
            println!("\nTime from spec change to status update, {CHANGES} changes through kubectl\n");
            println!("{:44} {:>8} {:>8}", "", "p50", "max");
            for (what, times) in [("alone", alone), ("with a failing, constantly updated engine", beside)] {
                let longest = times.last().copied().unwrap_or_default();
                let median = times.get(times.len() / 2).copied().unwrap_or_default();
                println!("{what:44} {:>5} ms {:>5} ms", median.as_millis(), longest.as_millis());
            }
            println!("updates to the failing engine: {events:.0} per second");
            Ok(())
        })
    })
}

/// Changes the engine repeatedly and returns the sorted latencies.
fn changes(namespace: &Namespace, from: u64) -> Result<Vec<Duration>> {
    let mut times = Vec::new();
    for change in from..from + CHANGES {
        let patch = json!({"spec": {"failureDetection": {"suspectAfter": 4 + change % 2}}}).to_string();
        let begun = Instant::now();
        let patched = [
            "patch",
            "decisionengine",
            ENGINE,
            "--type=merge",
            "-p",
            &patch,
            "-o",
            "jsonpath={.metadata.generation}",
        ];
        let generation = namespace.kubectl(&patched)?;
        let seen = format!("--for=jsonpath={{.status.observedGeneration}}={}", generation.trim());
        namespace
            .kubectl(&["wait", "decisionengine", ENGINE, &seen, "--timeout=60s"])
            .context("wait for the status")?;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    Ok(times)
}

/// Updates the engine as fast as one client can, and returns the updates per second.
fn flood(namespace: &Namespace, over: &AtomicBool) -> Result<f64> {
    let api = namespace.cluster().api_server()?;
    let path = format!("/apis/decree.dev/v1alpha1/namespaces/{}/decisionengines/{ENGINE}", namespace.name());
    namespace.cluster().inside(|| {
        let (client, begun, mut events) = (api.client(), Instant::now(), 0_u32);
        while !over.load(Ordering::Relaxed) {
            let patch = json!({"metadata": {"annotations": {"example.org/event": events.to_string()}}});
            let request = Request {
                method: "PATCH",
                path: path.clone(),
                headers: vec![("content-type", "application/merge-patch+json".to_owned())],
                body: patch.to_string(),
                ..Request::default()
            };
            let reply = client.send(&request)?;
            ensure!(reply.status == 200, "{}: {}", reply.status, reply.body);
            events += 1;
        }
        Ok(f64::from(events) / begun.elapsed().as_secs_f64())
    })
}
