//! The cost of the optional features: counter increments against proposals, tracing, and idle memory.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use decree_bench::numbers::{median, ms, percentile};
use decree_bench::ports::free_address;
use decree_bench::receiver::{self, Busy};
use decree_bench::rounds::{self, MEMBERS, Round};
use decree_bench::sidecars::Group;
use serde_json::{Value, json};

/// More rounds than the other tables, because the cost of tracing is close to the noise.
const ROUNDS: u32 = 9;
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

pub(crate) async fn run(sidecar: &Path, seconds: Duration, clients: &[usize]) -> Result<()> {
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
    println!("no features: {:.1} MB; all four: {:.1} MB", plain.resident_mb()?, full.resident_mb()?);

    println!("\nmedians of {ROUNDS} alternating rounds; a proposal's response waits until it is applied");
    println!("clients | {:<24} |     p50  per second  × proposals", "work");
    // As a command, an increment is an ordinary payload.
    let round = seconds / rounds::ROUNDS;
    let increment = Bytes::from_static(br#"{"add":1}"#);
    for &clients in clients {
        let mut rows =
            ["proposals", "proposals, 1% traced", "counter increments"].map(|name| (name, Vec::new()));
        for _ in 0..ROUNDS {
            rows[0].1.push(plain.round_posting("/v1/commands", &increment, clients, round).await?);
            rows[1].1.push(traced.round_posting("/v1/commands", &increment, clients, round).await?);
            rows[2].1.push(full.round_posting("/v1/counters/n", &increment, clients, round).await?);
        }
        let rate =
            |rounds: &[Round]| median(rounds.iter().map(|t| t.latencies.len() as f64 / t.seconds).collect());
        let base = rate(&rows[0].1);
        for (name, rounds) in &mut rows {
            let p50 =
                median(rounds.iter_mut().map(|t| percentile(&mut t.latencies, 0.5).as_secs_f64()).collect());
            let p50 = ms(Duration::from_secs_f64(p50));
            let rate = rate(rounds);
            println!("{clients:>7} | {name:<24} | {p50:>5}ms {rate:>11.0} {:>12.2}", rate / base);
        }
    }
    Ok(())
}
