//! Measures proposal latency through the sidecar against the `pulsar` crate alone.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use decree_bench::receiver::{self, Busy};
use decree_e2e::cluster::pulsar::SERVICE_URL;
use pulsar::{Producer, ProducerOptions, Pulsar, TokioExecutor};
use tokio::sync::Mutex;

use crate::agent::{Agent, Engine};
use crate::propose::{CLIENTS, PAYLOAD, ROUNDS, Round, Samples, propose, run_clients};

/// Time for the broker's JIT compiler, for each of the two systems.
const WARMUP: Duration = Duration::from_secs(15);

type Shared = Arc<Mutex<Producer<TokioExecutor>>>;

pub(crate) async fn run(sidecar: &Path, seconds: Duration) -> Result<()> {
    let (application, _) = receiver::start(Busy::default()).await?;
    let agent = Agent::start(&Engine::on_pulsar("propose").await?, sidecar, "bench-0", application).await?;
    let client = Box::pin(Pulsar::builder(SERVICE_URL, TokioExecutor).build()).await?;
    let options = ProducerOptions { block_queue_if_full: true, ..ProducerOptions::default() };
    let direct = client.producer().with_topic(Engine::on_pulsar("bare").await?.topic).with_options(options);
    let direct = Arc::new(Mutex::new(Box::pin(direct.build()).await?));
    produce(&direct, 8, WARMUP).await?;
    propose(agent.api, 2, WARMUP).await?;
    let round = seconds / u32::try_from(ROUNDS)?;
    println!("\nProposal latency, {PAYLOAD} bytes, standalone Pulsar; medians of {ROUNDS} rounds");
    println!("clients   p50 bare   sidecar     added |  p99 bare   sidecar | per second bare sidecar");
    for clients in CLIENTS {
        let mut direct_samples = Samples::default();
        let mut sidecar_samples = Samples::default();
        for _ in 0..ROUNDS {
            direct_samples.add(produce(&direct, clients, round).await?);
            sidecar_samples.add(propose(agent.api, clients, round).await?);
        }
        let [a50, a99, a_rate] = direct_samples.medians();
        let [s50, s99, s_rate] = sidecar_samples.medians();
        let [a50, a99, s50, s99] = [a50, a99, s50, s99].map(|seconds| seconds * 1000.0);
        println!(
            "{clients:>7} {a50:>8.2}ms {s50:>7.2}ms {:>7.2}ms | {a99:>7.2}ms {s99:>7.2}ms | {a_rate:>15.0} {s_rate:>7.0}",
            s50 - a50
        );
    }
    Ok(())
}

async fn produce(producer: &Shared, clients: usize, round: Duration) -> Result<Round> {
    run_clients(clients, round, |_| {
        let producer = producer.clone();
        async move {
            let mut latencies = Vec::new();
            let started = Instant::now();
            while started.elapsed() < round {
                let sent = Instant::now();
                let receipt = Box::pin(producer.lock().await.send_non_blocking(vec![7_u8; PAYLOAD])).await?;
                receipt.await?;
                latencies.push(sent.elapsed());
            }
            Ok(latencies)
        }
    })
    .await
}
