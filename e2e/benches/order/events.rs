//! Measures the cost of events: the rate at which three agents apply commands, with and without them.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use decree_bench::http::HttpConnection;
use decree_bench::receiver::{self, Busy};
use decree_e2e::client::Client;
use http_body_util::Full;

use crate::agent::{Agent, Engine};
use crate::propose::{PAYLOAD, ROUNDS, Round, Samples, run_clients};

const AGENTS: usize = 3;
const CLIENTS: usize = 64;
/// Time for the brokers' JIT compiler and the first emitter's takeover, for each of the two engines.
const WARMUP: Duration = Duration::from_secs(60);

pub(crate) async fn run(brokers: &str, sidecar: &Path, seconds: Duration) -> Result<()> {
    let mut engines = Vec::new();
    for events in [false, true] {
        let engine = Engine::on_kafka(brokers, "events", events).await?;
        let mut agents = Vec::new();
        for n in 0..AGENTS {
            let (application, _) = receiver::start(Busy::default()).await?;
            agents.push(Agent::start(&engine, sidecar, &format!("bench-{n}"), application).await?);
        }
        apply(&agents, WARMUP).await?;
        engines.push((agents, Samples::default()));
    }
    for _ in 0..ROUNDS {
        for (agents, samples) in &mut engines {
            samples.add(apply(agents, seconds).await?);
        }
    }
    println!(
        "\n{AGENTS} agents on Kafka, {CLIENTS} clients that wait for the outcome; medians of {ROUNDS} rounds"
    );
    println!("events  applied/s       p50 | emitted in total");
    for ((agents, samples), label) in engines.into_iter().zip(["off", "on"]) {
        let [p50, _, rate] = samples.medians();
        println!("{label:>6} {rate:>10.0} {:>7.2}ms | {}", p50 * 1000.0, emitted(&agents)?);
    }
    Ok(())
}

async fn apply(agents: &[Agent], round: Duration) -> Result<Round> {
    run_clients(CLIENTS, round, |n| {
        let api = agents[n % agents.len()].api;
        async move {
            let mut client = HttpConnection::connect(api).await?;
            let payload = Bytes::from(vec![7_u8; PAYLOAD]);
            let mut latencies = Vec::new();
            let started = Instant::now();
            while started.elapsed() < round {
                let sent = Instant::now();
                let request = hyper::Request::post("/v1/commands").header(hyper::header::HOST, "bench");
                let status = client.send(request.body(Full::new(payload.clone()))?).await?;
                ensure!(status == 200, "a proposal returned status {status}");
                latencies.push(sent.elapsed());
            }
            Ok(latencies)
        }
    })
    .await
}

fn emitted(agents: &[Agent]) -> Result<u64> {
    let statuses =
        agents.iter().map(|agent| Client::new(format!("http://{}", agent.health)).get_json("/status"));
    statuses.map(|status| Ok(status?["events"]["emitted"].as_u64().unwrap_or(0))).sum()
}
