//! The cost of the optional features: counter increments against proposals, tracing, and idle memory.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use decree_bench::ports::free_address;
use decree_bench::rates::Rates;
use decree_bench::receiver::{self, Busy};
use decree_bench::rounds::MEMBERS;
use decree_bench::sidecars::Group;
use serde_json::{Value, json};

/// Covers an aggregation, so that every feature has been active before memory is read.
const IDLE: Duration = Duration::from_secs(12);

/// A Redis server without persistence, killed on drop.
struct Redis(Child);

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn start_redis(at: SocketAddr) -> Result<Redis> {
    let mut server = Command::new("redis-server");
    server.args(["--bind", "127.0.0.1", "--port", &at.port().to_string(), "--save", ""]);
    Ok(Redis(server.stdout(Stdio::null()).spawn().context("start redis-server")?))
}

pub(crate) async fn run(rates: &Rates, sidecar: &Path) -> Result<()> {
    let redis = free_address()?;
    let _server = start_redis(redis)?;
    let (sink, _) = receiver::start(Busy::default()).await?;
    let telemetry = json!({"otlp": {"endpoint": format!("http://{sink}/v1/traces")}, "sampleRatio": 0.01});
    let all = json!({
        "conflictFree": {"redis": {"url": format!("redis://{redis}")}, "aggregateEveryMs": 5000},
        "upstreams": [{"name": "sink", "url": format!("http://{sink}"), "timeoutMs": 2000}],
        "telemetry": telemetry,
        "quota": {"commandsPerSecond": 1_000_000},
    });
    let plain = Group::start(sidecar, &Value::Null).await?;
    let traced = Group::start(sidecar, &json!({"telemetry": telemetry})).await?;
    let full = Group::start(sidecar, &all).await?;
    tokio::time::sleep(IDLE).await;
    println!("\nidle memory of the largest of {MEMBERS} sidecars");
    println!("no features: {:.1} MB; all four: {:.1} MB\n", plain.resident_mb()?, full.resident_mb()?);

    // As a command, an increment is an ordinary payload.
    let increment = Bytes::from_static(br#"{"add":1}"#);
    let propose = async |load| plain.post("/v1/commands", &increment, load).await;
    for (work, group, path) in
        [("Proposals, 1% traced", traced, "/v1/commands"), ("Counter increments", full, "/v1/counters/n")]
    {
        let post = async |group: &Group, load| group.post(path, &increment, load).await;
        rates.compare(work, &[("Decree", group)], post, "Proposals", propose).await?;
    }
    Ok(())
}
