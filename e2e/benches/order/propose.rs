//! Measures ordering through the sidecar against a minimal HTTP server in front of librdkafka.

use anyhow::Result;
use decree_bench::builds::Build;
use decree_bench::clients::Load;
use decree_bench::rates::Rates;
use decree_bench::receiver::{self, Busy};
use decree_bench::topic_agents::{Agent, Engine};

use crate::{http_baseline, kafka_baseline};

const BASELINE: &str = "Minimal server";

pub(crate) async fn run(rates: &Rates, brokers: &str, builds: &[Build], warm_up: Load) -> Result<()> {
    let topic = Engine::create(brokers, "bare").await?.topic;
    let server = http_baseline::start(kafka_baseline::producer(brokers)?, &topic).await?;
    let baseline = async |load: Load| load.propose(&[server], &[], 202).await;
    let busy = Busy::default();
    let start_agents = async |has_batches| {
        let mut agents = Vec::new();
        for build in builds {
            let (application, _) = receiver::start(busy.clone()).await?;
            let mut engine = Engine::create(brokers, "propose").await?;
            engine.has_batches = has_batches;
            let agent = Agent::start(&engine, &build.program, "bench-0", application).await?;
            agents.push((build.name.as_str(), agent));
        }
        anyhow::Ok(agents)
    };

    // Batches only shorten the wait for the backlog after each turn.
    let agents = start_agents(true).await?;
    // Unlike the baseline, a sidecar also warms up the brokers' code for consumers.
    agents[0].1.order(warm_up).await?;
    let order_only = async |agent: &Agent, load: Load| {
        let blocked = busy.write().await;
        let sample = load.propose(&[agent.api], &[agent.pid()], 202).await?;
        drop(blocked);
        sample.settle(&[agent.api]).await
    };
    rates.compare("Ordered on Kafka", &agents, order_only, BASELINE, baseline).await?;
    drop(agents);

    let agents = start_agents(false).await?;
    rates.compare("Ordered on Kafka while applying", &agents, Agent::order, BASELINE, baseline).await
}
