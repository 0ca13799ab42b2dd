//! Measures the cost of events: the rate at which three agents apply commands, with and without them.

use std::path::Path;

use anyhow::Result;
use bytes::Bytes;
use decree_bench::clients::{Load, Sample};
use decree_bench::rates::Rates;
use decree_bench::receiver::{self, Busy};
use decree_bench::rounds::PAYLOAD;
use decree_e2e::client::Client;
use http_body_util::Full;

use crate::agent::{Agent, Engine};

const AGENTS: usize = 3;

/// The warm-up also has to cover the first emitter's takeover.
pub(crate) async fn run(rates: &Rates, brokers: &str, sidecar: &Path, warm_up: Load) -> Result<()> {
    let start = async |has_events| {
        let engine = Engine::on_kafka(brokers, "events", has_events).await?;
        let mut agents = Vec::new();
        for n in 0..AGENTS {
            let (application, _) = receiver::start(Busy::default()).await?;
            agents.push(Agent::start(&engine, sidecar, &format!("bench-{n}"), application).await?);
        }
        apply(&agents, warm_up).await?;
        anyhow::Ok(agents)
    };
    let emitting = [("Decree", start(true).await?)];
    let plain = start(false).await?;
    let run = async |agents: &Vec<Agent>, load| apply(agents, load).await;
    let baseline = async |load| apply(&plain, load).await;
    rates.compare("Applied with events", &emitting, run, "Without events", baseline).await?;
    println!("\n{} events were emitted.", emitted(&emitting[0].1)?);
    Ok(())
}

async fn apply(agents: &[Agent], load: Load) -> Result<Sample> {
    let apis: Vec<_> = agents.iter().map(|agent| agent.api).collect();
    let request = || {
        let request = hyper::Request::post("/v1/commands").header(hyper::header::HOST, "bench");
        Ok(request.body(Full::new(Bytes::from_static(&[7; PAYLOAD])))?)
    };
    load.send(&apis, &[], 200, request).await?.settle(&apis).await
}

fn emitted(agents: &[Agent]) -> Result<u64> {
    let statuses =
        agents.iter().map(|agent| Client::new(format!("http://{}", agent.health)).get_json("/status"));
    statuses.map(|status| Ok(status?["events"]["emitted"].as_u64().unwrap_or(0))).sum()
}
