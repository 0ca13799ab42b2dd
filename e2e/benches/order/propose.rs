//! Measures proposal latency through the sidecar against librdkafka, both directly and behind a minimal HTTP
//! server.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use decree_bench::builds::Build;
use decree_bench::http::HttpConnection;
use decree_bench::numbers::{median, ms, percentile};
use decree_bench::receiver::{self, Busy};
use rdkafka::producer::{FutureProducer, FutureRecord};
use tokio::task::block_in_place;

use crate::agent::{Agent, Engine};
use crate::{http_baseline, kafka_baseline};

pub(crate) const CLIENTS: [usize; 3] = [1, 64, 256];
/// The systems alternate for this many rounds, to even out variations in machine load.
pub(crate) const ROUNDS: usize = 3;
pub(crate) const PAYLOAD: usize = 200;

/// Result of one round for one system.
#[derive(Debug, Default)]
pub(crate) struct Round {
    latencies: Vec<Duration>,
    seconds: f64,
}

#[derive(Debug, Default)]
pub(crate) struct Samples {
    p50: Vec<f64>,
    p99: Vec<f64>,
    rate: Vec<f64>,
}

impl Samples {
    pub(crate) fn add(&mut self, mut round: Round) {
        self.p50.push(percentile(&mut round.latencies, 0.5).as_secs_f64());
        self.p99.push(percentile(&mut round.latencies, 0.99).as_secs_f64());
        self.rate.push(round.latencies.len() as f64 / round.seconds);
    }

    /// The p50 and p99 in seconds, and the rate.
    pub(crate) fn medians(self) -> [f64; 3] {
        [median(self.p50), median(self.p99), median(self.rate)]
    }
}

pub(crate) async fn run(brokers: &str, builds: &[Build], seconds: Duration) -> Result<()> {
    let mut agents = Vec::new();
    for build in builds {
        let (application, _) = receiver::start(Busy::default()).await?;
        let engine = Engine::create(brokers, "propose").await?;
        agents.push(Agent::start(&engine, &build.sidecar, "bench-0", application).await?);
    }
    let baseline_engine = Engine::create(brokers, "bare").await?;
    let direct = kafka_baseline::producer(brokers)?;
    let proxy = http_baseline::start(kafka_baseline::producer(brokers)?, &baseline_engine.topic).await?;
    let round = seconds / u32::try_from(ROUNDS)?;
    // Warms up the brokers' JIT compilers.
    produce(&direct, &baseline_engine.topic, 1, seconds).await?;
    println!("\nProposal latency, {PAYLOAD} bytes, acks=all, three brokers; medians of {ROUNDS} rounds");
    println!(
        "  bare: librdkafka only; http: librdkafka behind a minimal HTTP/1.1 server in the client process"
    );
    println!(
        "clients   p50 bare      http   sidecar    added |  p99 bare      http   sidecar | per second bare    http sidecar  vs bare vs http | build"
    );
    for clients in CLIENTS {
        let mut direct_samples = Samples::default();
        let mut proxy_samples = Samples::default();
        let mut sidecar_samples: Vec<_> = agents.iter().map(|_| Samples::default()).collect();
        for _ in 0..ROUNDS {
            direct_samples.add(produce(&direct, &baseline_engine.topic, clients, round).await?);
            proxy_samples.add(propose(proxy, clients, round).await?);
            for (agent, samples) in agents.iter().zip(&mut sidecar_samples) {
                samples.add(propose(agent.api, clients, round).await?);
                block_in_place(|| agent.settle())?;
            }
        }
        let [a50, a99, a_rate] = direct_samples.medians();
        let [l50, l99, l_rate] = proxy_samples.medians();
        let t = |seconds| ms(Duration::from_secs_f64(seconds));
        for (Build { name, .. }, samples) in builds.iter().zip(sidecar_samples) {
            let [s50, s99, s_rate] = samples.medians();
            println!(
                "{clients:>7} {:>8}ms {:>7}ms {:>7}ms {:>6.2}ms | {:>7}ms {:>7}ms {:>7}ms | {a_rate:>15.0} {l_rate:>7.0} {s_rate:>7.0} {:>8.2} {:>7.2} | {name}",
                t(a50),
                t(l50),
                t(s50),
                (s50 - a50) * 1000.0,
                t(a99),
                t(l99),
                t(s99),
                s_rate / a_rate,
                s_rate / l_rate,
            );
        }
    }
    Ok(())
}

async fn produce(producer: &FutureProducer, topic: &str, clients: usize, round: Duration) -> Result<Round> {
    let payload = vec![7_u8; PAYLOAD];
    run_clients(clients, round, |_| {
        let producer = producer.clone();
        let topic = topic.to_owned();
        let payload = payload.clone();
        async move {
            let mut latencies = Vec::new();
            let started = Instant::now();
            while started.elapsed() < round {
                let sent = Instant::now();
                let record = FutureRecord::<(), _>::to(&topic).partition(0).payload(&payload);
                producer.send(record, Duration::from_secs(5)).await.map_err(|(error, _)| error)?;
                latencies.push(sent.elapsed());
            }
            Ok(latencies)
        }
    })
    .await
}

pub(crate) async fn propose(to: SocketAddr, clients: usize, round: Duration) -> Result<Round> {
    static IDS: AtomicU64 = AtomicU64::new(0);
    let payload = Bytes::from(vec![7_u8; PAYLOAD]);
    let mut connections = Vec::new();
    for _ in 0..clients {
        connections.push(HttpConnection::connect(to).await?);
    }

    run_clients(clients, round, |_| {
        let client = connections.pop();
        let payload = payload.clone();
        async move {
            let mut client = client.context("find a connection")?;
            let mut latencies = Vec::new();
            let started = Instant::now();
            while started.elapsed() < round {
                let id = format!("p-{}", IDS.fetch_add(1, Ordering::Relaxed));
                let sent = Instant::now();
                let status = client.propose(&id, payload.clone()).await?;
                ensure!(status == 202, "a proposal returned status {status}");
                latencies.push(sent.elapsed());
            }
            Ok(latencies)
        }
    })
    .await
}

pub(crate) async fn run_clients<F>(
    clients: usize,
    round: Duration,
    mut client: impl FnMut(usize) -> F,
) -> Result<Round>
where
    F: Future<Output = Result<Vec<Duration>>> + Send + 'static,
{
    let running: Vec<_> = (0..clients).map(|n| tokio::spawn(client(n))).collect();
    let mut all = Round { latencies: Vec::new(), seconds: round.as_secs_f64() };
    for each in running {
        all.latencies.extend(each.await.context("a client panicked")??);
    }
    Ok(all)
}
