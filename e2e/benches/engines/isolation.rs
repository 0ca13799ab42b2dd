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
    cluster.in_namespace("healthy", |healthy| {
        healthy.apply(&manifests::recorder_engine(cluster, ENGINE).to_string())?;
        healthy.wait_engine(ENGINE, "Ready", "True", READY_TIMEOUT)?;
        let baseline = changes(healthy, 0)?;
        cluster.in_namespace("failing", |failing| {
            let mut engine = manifests::recorder_engine(cluster, ENGINE);
            engine["spec"]["kafka"]["bootstrapServers"] = json!([UNREACHABLE_BROKER]);
            failing.apply(&engine.to_string())?;
            failing.wait_engine_reason(ENGINE, "KafkaUnreachable", READY_TIMEOUT)?;
            let stop = AtomicBool::new(false);
            let (contended, events) = std::thread::scope(|scope| {
                let flood = scope.spawn(|| flood(failing, &stop));
                let contended = changes(healthy, CHANGES);
                stop.store(true, Ordering::Relaxed);
                let events = flood.join().map_err(|_| anyhow!("the event generator panicked"))?;
                anyhow::Ok((contended?, events?))
            })?;
            println!("\nTime from spec change to status update, {CHANGES} changes through kubectl\n");
            println!("{:44} {:>8} {:>8}", "", "p50", "max");
            for (what, times) in
                [("alone", baseline), ("with a failing, constantly updated engine", contended)]
            {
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
        let started = Instant::now();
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
        let condition = format!("--for=jsonpath={{.status.observedGeneration}}={}", generation.trim());
        namespace
            .kubectl(&["wait", "decisionengine", ENGINE, &condition, "--timeout=60s"])
            .context("wait for the status")?;
        times.push(started.elapsed());
    }
    times.sort_unstable();
    Ok(times)
}

/// Updates the engine as fast as one client can, and returns the updates per second.
fn flood(namespace: &Namespace, stop: &AtomicBool) -> Result<f64> {
    let api = namespace.cluster().api_server()?;
    let path = format!("/apis/decree.dev/v1alpha1/namespaces/{}/decisionengines/{ENGINE}", namespace.name());
    namespace.cluster().inside(|| {
        let client = api.client();
        let started = Instant::now();
        let mut events = 0_u32;
        while !stop.load(Ordering::Relaxed) {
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
        Ok(f64::from(events) / started.elapsed().as_secs_f64())
    })
}
