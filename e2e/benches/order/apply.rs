//! Measures open-loop latency until all three agents have applied a command, at increasing rates, against
//! three plain Kafka consumers. Also measures sidecar memory and CPU.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use decree_bench::http::HttpConnection;
use decree_bench::numbers::ms;
use decree_bench::receiver::{self, Arrivals, Busy};
use decree_bench::topic_agents::{Agent, Engine};
use decree_e2e::util::usage::Usage;
use rdkafka::producer::FutureProducer;
use tokio::sync::mpsc;

use crate::kafka_baseline;
use crate::load::{PAYLOAD, Row, Tally, offer};

const AGENTS: usize = 3;
const RATES: [usize; 9] = [500, 1000, 1500, 2000, 3000, 4000, 6000, 8000, 12_000];
/// Connections per agent. Further commands queue in the generator, and that time counts as latency.
const CONNECTIONS: usize = 48;
/// Warm-up time in seconds for the brokers' JIT compiler, to match long-running brokers.
const WARMUP_SECONDS: usize = 20;

/// Baseline of three plain Kafka consumers. Receiving a record counts as applying it.
struct Baseline {
    topic: String,
    producers: Vec<FutureProducer>,
    arrivals: Vec<Arrivals>,
}

/// Three sidecars with their applications.
struct Agents {
    all: Vec<Agent>,
    arrivals: Vec<Arrivals>,
}

pub(crate) async fn run(brokers: &str, sidecar: &Path, seconds: Duration) -> Result<()> {
    let engine = Engine::create(brokers, "apply").await?;
    let mut agents = Agents { all: Vec::new(), arrivals: Vec::new() };
    for n in 0..AGENTS {
        let (application, arrived) = receiver::start(Busy::default()).await?;
        agents.all.push(Agent::start(&engine, sidecar, &format!("bench-{n}"), application).await?);
        agents.arrivals.push(arrived);
    }
    println!(
        "\n{AGENTS} agents, {PAYLOAD} bytes, open loop; latency from a command's due time until all agents have applied it\n\
         baseline: the same load with librdkafka only, until {AGENTS} plain consumers have received it"
    );
    println!(
        "offered/s  ordered/s  applied/s |  p50 due→applied baseline  ordered→applied |  p99 due→applied   baseline | sidecar MB   core"
    );
    tokio::time::sleep(Duration::from_secs(3)).await;
    let idle = watch(&agents.all)?;
    tokio::time::sleep(seconds).await;
    let (mb, core) = peak(&idle)?;
    println!(
        "{:>9} {:>10} {:>10} | {:>16} {:>8} {:>16} | {:>16} {:>10} | {mb:>10.1} {core:>6.3}",
        0, "-", "-", "-", "-", "-", "-", "-"
    );
    let baseline = Baseline::start(brokers).await?;
    let mut first = 0;
    baseline.at(first, RATES[1], WARMUP_SECONDS).await?;
    agents.at(first, RATES[1], WARMUP_SECONDS).await?;
    first += RATES[1] * WARMUP_SECONDS;
    for rate in RATES {
        let seconds = usize::try_from(seconds.as_secs())?;
        let baseline_row = baseline.at(first, rate, seconds).await?;
        let (row, (mb, core)) = agents.at(first, rate, seconds).await?;
        first += rate * seconds;
        println!(
            "{rate:>9} {:>10.0} {:>10.0} | {:>14}ms {:>6}ms {:>14}ms | {:>14}ms {:>8}ms | {mb:>10.1} {core:>6.3}{}",
            row.ordered,
            row.applied,
            ms(row.p50),
            ms(baseline_row.p50),
            ms(row.p50_ordered),
            ms(row.p99),
            ms(baseline_row.p99),
            if row.behind { "  behind" } else { "" },
        );
        if row.behind {
            break;
        }
    }
    Ok(())
}

impl Baseline {
    async fn start(brokers: &str) -> Result<Self> {
        let topic = Engine::create(brokers, "by-hand").await?.topic;
        let producers = (0..AGENTS).map(|_| kafka_baseline::producer(brokers)).collect::<Result<_>>()?;
        let arrivals =
            (0..AGENTS).map(|_| kafka_baseline::consume(brokers, &topic)).collect::<Result<_>>()?;
        Ok(Self { topic, producers, arrivals })
    }

    async fn at(&self, first: usize, rate: usize, seconds: usize) -> Result<Row> {
        let tally = Tally::new(first);
        let offered = rate * seconds;
        let queues = self.producers.iter().map(|producer| {
            let (queue, work) = mpsc::channel(offered);
            kafka_baseline::produce(producer.clone(), &self.topic, work, tally.clone());
            queue
        });
        let queues = queues.collect();
        Ok(offer(&tally, queues, &self.arrivals, offered, rate, || Ok(())).await?.0)
    }
}

impl Agents {
    /// Runs one rate. Also returns the highest memory and CPU usage among the sidecars.
    async fn at(&self, first: usize, rate: usize, seconds: usize) -> Result<(Row, (f64, f64))> {
        let tally = Tally::new(first);
        let offered = rate * seconds;
        let mut queues = Vec::new();
        for agent in &self.all {
            // The queue holds the whole run, because an open loop must never block on the system under test.
            let (queue, work) = mpsc::channel(offered);
            publish(agent, work, &tally).await?;
            queues.push(queue);
        }
        let usage = watch(&self.all)?;
        offer(&tally, queues, &self.arrivals, offered, rate, || peak(&usage)).await
    }
}

/// Opens connections that each send the next queued command as soon as the previous one completes.
async fn publish(agent: &Agent, work: mpsc::Receiver<usize>, tally: &Tally) -> Result<()> {
    let work = Arc::new(tokio::sync::Mutex::new(work));
    let payload = Bytes::from(vec![7_u8; PAYLOAD]);
    for _ in 0..CONNECTIONS {
        let mut client = HttpConnection::connect(agent.api).await?;
        let work = Arc::clone(&work);
        let tally = tally.clone();
        let payload = payload.clone();
        tokio::spawn(async move {
            loop {
                let next = work.lock().await.recv().await;
                let Some(n) = next else { return };
                match client.propose(&tally.id(n), payload.clone()).await {
                    Ok(202) => tally.ordered(n),
                    _ => tally.refused(),
                }
            }
        });
    }
    Ok(())
}

fn watch(agents: &[Agent]) -> Result<Vec<Usage>> {
    agents.iter().map(|agent| Usage::of(agent.pid())).collect()
}

/// The highest memory and CPU usage.
fn peak(monitors: &[Usage]) -> Result<(f64, f64)> {
    let read = monitors.iter().map(Usage::read).collect::<Result<Vec<_>>>()?;
    Ok(read.into_iter().fold((0.0, 0.0), |peak, each| (f64::max(peak.0, each.0), f64::max(peak.1, each.1))))
}
