//! Measures the highest rate that three agents sustain, beside three plain consumers with the same applications.
//!
//! Senders pause while the slowest application is [`MAX_BACKLOG`] commands behind. A turn ends when all three have every
//! command. Commands come from HTTP clients, or from a producer on the topic.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use decree_bench::builds::Build;
use decree_bench::clients::{Load, Sample, run_clients};
use decree_bench::http::HttpConnection;
use decree_bench::rates::Rates;
use decree_bench::receiver;
use decree_bench::rounds::{MEMBERS, PAYLOAD};
use decree_bench::topic_agents::{Agent, Engine};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};

use crate::{http_baseline, kafka_baseline, plain_consumer};

const BASELINE: &str = "Plain consumers";
const MAX_BACKLOG: usize = 1000;
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The records that the producer sends before it waits for their acknowledgements.
const CHUNK: usize = 250;
const BODY: &[u8] = &[7; PAYLOAD];

pub(crate) async fn run(rates: &Rates, brokers: &str, builds: &[Build], warm_up: Load) -> Result<()> {
    let one_producer = Rates { clients: vec![1], ..rates.clone() };
    for (delivery, has_batches) in [("one by one", false), ("in batches", true)] {
        let plain = Replicas::start(brokers, None, has_batches).await?;
        let mut agents = Vec::new();
        for build in builds {
            agents.push((build.name.as_str(), Replicas::start(brokers, Some(build), has_batches).await?));
        }
        if !has_batches {
            agents[0].1.post(warm_up).await?;
        }
        let work = format!("Posted, applied {delivery}");
        rates.compare(&work, &agents, Replicas::post, BASELINE, async |load| plain.post(load).await).await?;
        let work = format!("Produced, applied {delivery}");
        let baseline = async |load| plain.produce(load).await;
        one_producer.compare(&work, &agents, Replicas::produce, BASELINE, baseline).await?;
    }
    Ok(())
}

#[derive(Default)]
struct Backlog {
    sent: AtomicUsize,
    applied: [Arc<AtomicUsize>; MEMBERS],
}

impl Backlog {
    fn next_id(&self) -> String {
        self.sent.fetch_add(1, Relaxed).to_string()
    }

    async fn until_at_most(&self, commands: usize) -> Result<()> {
        let started = Instant::now();
        while self.applied.iter().any(|applied| applied.load(Relaxed) + commands < self.sent.load(Relaxed)) {
            ensure!(
                started.elapsed() < BACKLOG_TIMEOUT,
                "only {:?} of {:?} commands arrived",
                self.applied,
                self.sent
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Three applications that follow a topic, each with a server that appends to it.
struct Replicas {
    topic: String,
    producer: FutureProducer,
    servers: Vec<SocketAddr>,
    agents: Vec<Agent>,
    backlog: Arc<Backlog>,
}

impl Replicas {
    /// Without a `build`, a minimal server and a plain consumer replace each sidecar.
    async fn start(brokers: &str, build: Option<&Build>, has_batches: bool) -> Result<Self> {
        let mut engine = Engine::create(brokers, "limit").await?;
        engine.has_batches = has_batches;
        let backlog = Arc::<Backlog>::default();
        let mut servers = Vec::new();
        let mut agents = Vec::new();
        for (n, applied) in backlog.applied.iter().enumerate() {
            let application = receiver::start_counting(Arc::clone(applied)).await?;
            if let Some(build) = build {
                let agent = Agent::start(&engine, &build.program, &format!("bench-{n}"), application).await?;
                servers.push(agent.api);
                agents.push(agent);
            } else {
                servers.push(http_baseline::start(kafka_baseline::producer(brokers)?, &engine.topic).await?);
                plain_consumer::start(
                    kafka_baseline::consumer(brokers, &engine.topic)?,
                    application,
                    has_batches,
                )?;
            }
        }
        Ok(Self {
            topic: engine.topic,
            producer: kafka_baseline::producer(brokers)?,
            servers,
            agents,
            backlog,
        })
    }

    async fn post(&self, load: Load) -> Result<Sample> {
        let client = |server| post_for(load.duration, server, Arc::clone(&self.backlog));
        run_clients(&self.pids(), load.servers(&self.servers).map(client)).await
    }

    async fn produce(&self, load: Load) -> Result<Sample> {
        let client =
            produce_for(load.duration, self.producer.clone(), self.topic.clone(), Arc::clone(&self.backlog));
        run_clients(&self.pids(), [client]).await
    }

    fn pids(&self) -> Vec<u32> {
        self.agents.iter().map(Agent::pid).collect()
    }
}

/// Returns the time until each command was ordered.
async fn post_for(duration: Duration, server: SocketAddr, backlog: Arc<Backlog>) -> Result<Vec<Duration>> {
    let mut connection = HttpConnection::connect(server).await?;
    let mut latencies = Vec::new();
    let started = Instant::now();
    while started.elapsed() < duration {
        let sent = Instant::now();
        let status = connection.propose(&backlog.next_id(), Bytes::from_static(BODY)).await?;
        ensure!(status == 202, "{server} returned status {status}");
        latencies.push(sent.elapsed());
        backlog.until_at_most(MAX_BACKLOG).await?;
    }
    backlog.until_at_most(0).await?;
    Ok(latencies)
}

/// Returns the time until each command was ordered.
async fn produce_for(
    duration: Duration,
    producer: FutureProducer,
    topic: String,
    backlog: Arc<Backlog>,
) -> Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    let started = Instant::now();
    while started.elapsed() < duration {
        let sent = Instant::now();
        let mut deliveries = Vec::new();
        for _ in 0..CHUNK {
            let record = FutureRecord::<(), _>::to(&topic)
                .partition(0)
                .payload(BODY)
                .headers(headers(&backlog.next_id()));
            deliveries.push(producer.send_result(record).map_err(|(error, _)| error)?);
        }
        for delivery in deliveries {
            delivery.await?.map_err(|(error, _)| error)?;
            latencies.push(sent.elapsed());
        }
        backlog.until_at_most(MAX_BACKLOG).await?;
    }
    backlog.until_at_most(0).await?;
    Ok(latencies)
}

fn headers(id: &str) -> OwnedHeaders {
    let mut headers = OwnedHeaders::new();
    for (key, value) in [
        ("ce_specversion", "1.0"),
        ("ce_id", id),
        ("ce_source", "bench"),
        ("ce_type", "bench"),
        ("content-type", "application/octet-stream"),
    ] {
        headers = headers.insert(Header { key, value: Some(value) });
    }
    headers
}
