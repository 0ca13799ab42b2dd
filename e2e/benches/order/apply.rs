//! Publish to applied in all three agents, in an open loop at a rising rate, beside three consumers written by hand, and what
//! a sidecar costs meanwhile.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use decree_e2e::util::usage::Usage;
use rdkafka::producer::FutureProducer;
use tokio::sync::mpsc;

use crate::agent::{Agent, Engine};
use crate::http::Caller;
use crate::kafka_baseline;
use crate::load::{PAYLOAD, Row, Tally, offer};
use crate::numbers::ms;
use crate::receiver::{self, Arrivals, Busy};

const AGENTS: usize = 3;
const RATES: [usize; 9] = [500, 1000, 1500, 2000, 3000, 4000, 6000, 8000, 12_000];
/// Connections to each agent; more commands than these wait in the generator, and that counts.
const CONNECTIONS: usize = 48;
/// Brokers that have just begun compile what they run for so long; nobody's brokers have just begun.
const WARM: usize = 20;

/// Three replicas written by hand: they take a record where the sidecar's application takes a request.
struct ByHand {
    topic: String,
    producers: Vec<FutureProducer>,
    arrivals: Vec<Arrivals>,
}

/// Three agents, each beside its application.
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
        "\n{AGENTS} agents, {PAYLOAD} bytes, open loop; latency from the moment a command was due until all have applied it, and until\n\
         {AGENTS} consumers written by hand have it in memory, offered the same with librdkafka alone"
    );
    println!(
        "offered/s  ordered/s  applied/s |  p50 due→applied  by hand  ordered→applied |  p99 due→applied    by hand | sidecar MB   core"
    );
    tokio::time::sleep(Duration::from_secs(3)).await;
    let idle = watch(&agents.all)?;
    tokio::time::sleep(seconds).await;
    let (mb, core) = worst(&idle)?;
    println!(
        "{:>9} {:>10} {:>10} | {:>16} {:>8} {:>16} | {:>16} {:>10} | {mb:>10.1} {core:>6.3}",
        0, "-", "-", "-", "-", "-", "-", "-"
    );
    let by_hand = ByHand::start(brokers).await?;
    let mut first = 0;
    by_hand.at(first, RATES[1], WARM).await?;
    agents.at(first, RATES[1], WARM).await?;
    first += RATES[1] * WARM;
    for rate in RATES {
        let seconds = usize::try_from(seconds.as_secs())?;
        let beside = by_hand.at(first, rate, seconds).await?;
        let (row, (mb, core)) = agents.at(first, rate, seconds).await?;
        first += rate * seconds;
        println!(
            "{rate:>9} {:>10.0} {:>10.0} | {:>14}ms {:>6}ms {:>14}ms | {:>14}ms {:>8}ms | {mb:>10.1} {core:>6.3}{}",
            row.ordered,
            row.applied,
            ms(row.p50),
            ms(beside.p50),
            ms(row.p50_ordered),
            ms(row.p99),
            ms(beside.p99),
            if row.behind { "  behind" } else { "" },
        );
        if row.behind {
            break;
        }
    }
    println!(
        "goal: 20 MB idle, 40 MB at 1,000 a second, p50 below 10 ms there. Dapr 1.18 pub/sub on such a machine, measured"
    );
    println!(
        "before: 1,000 a second to two subscribers at p50 70 to 159 ms, behind at 1,500; 100 MB idle, 120 at load, half a core"
    );
    Ok(())
}

impl ByHand {
    async fn start(brokers: &str) -> Result<Self> {
        let topic = Engine::create(brokers, "by-hand").await?.topic;
        let producers = (0..AGENTS).map(|_| kafka_baseline::producer(brokers)).collect::<Result<_>>()?;
        let arrivals =
            (0..AGENTS).map(|_| kafka_baseline::consume(brokers, &topic)).collect::<Result<_>>()?;
        Ok(Self { topic, producers, arrivals })
    }

    async fn at(&self, first: usize, rate: usize, seconds: usize) -> Result<Row> {
        let (tally, offered) = (Tally::new(first), rate * seconds);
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
    /// With what the largest of them held and the busiest burnt.
    async fn at(&self, first: usize, rate: usize, seconds: usize) -> Result<(Row, (f64, f64))> {
        let (tally, offered) = (Tally::new(first), rate * seconds);
        let mut queues = Vec::new();
        for agent in &self.all {
            // As long as the whole run: an open loop never waits for what it measures.
            let (queue, work) = mpsc::channel(offered);
            publish(agent, work, &tally).await?;
            queues.push(queue);
        }
        let usage = watch(&self.all)?;
        offer(&tally, queues, &self.arrivals, offered, rate, || worst(&usage)).await
    }
}

/// Connections that take the next command as soon as their last one is answered.
async fn publish(agent: &Agent, work: mpsc::Receiver<usize>, tally: &Tally) -> Result<()> {
    let work = Arc::new(tokio::sync::Mutex::new(work));
    let payload = Bytes::from(vec![7_u8; PAYLOAD]);
    for _ in 0..CONNECTIONS {
        let mut caller = Caller::connect(agent.api).await?;
        let (work, tally, payload) = (Arc::clone(&work), tally.clone(), payload.clone());
        tokio::spawn(async move {
            loop {
                let next = work.lock().await.recv().await;
                let Some(n) = next else { return };
                match caller.propose(&tally.id(n), payload.clone()).await {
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

/// The largest and the busiest.
fn worst(watched: &[Usage]) -> Result<(f64, f64)> {
    let read = watched.iter().map(Usage::read).collect::<Result<Vec<_>>>()?;
    Ok(read
        .into_iter()
        .fold((0.0, 0.0), |worst, each| (f64::max(worst.0, each.0), f64::max(worst.1, each.1))))
}
