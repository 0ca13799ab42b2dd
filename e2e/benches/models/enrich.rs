//! The rate of commands with `enrich`, beside the rate without a model.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use decree_bench::numbers::{median, ms, percentile};
use decree_bench::rounds::{MEMBERS, PAYLOAD, ROUNDS, Round};
use decree_bench::sidecars::Group;
use serde_json::{Value, json};

use crate::model::Model;

pub(crate) async fn run(sidecar: &Path, model: &Model, seconds: Duration, clients: &[usize]) -> Result<()> {
    let generate = json!([{"into": "/id", "generate": "UUID"}, {"into": "/time", "generate": "Time"}]);
    let mut groups = Vec::new();
    for (name, enrich) in [
        ("no model", json!([])),
        ("enrich: UUID and Time", generate),
        ("enrich: the model", json!([{"into": "/risk", "upstream": "model"}])),
    ] {
        let features: Value =
            json!({"upstreams": [model.upstream()], "proxies": {"bench": {"enrich": enrich}}});
        groups.push((name, Group::start(sidecar, &features).await?));
    }
    let body = Bytes::from(json!({"note": "x".repeat(PAYLOAD - r#"{"note":""}"#.len())}).to_string());
    println!("\n{MEMBERS} members, {PAYLOAD} bytes, a model that takes {:?}", model.delay);
    println!("medians of {ROUNDS} alternating rounds; a response waits until the command is applied");
    println!("clients | {:<24} |      p50  per second  × no model", "commands");
    for &clients in clients {
        let mut results: Vec<Vec<Round>> = groups.iter().map(|_| Vec::new()).collect();
        for _ in 0..ROUNDS {
            for ((_, group), rounds) in groups.iter().zip(&mut results) {
                rounds.push(group.round_posting("/v1/commands", &body, clients, seconds / ROUNDS).await?);
            }
        }
        let base = rate(&results[0]);
        let row = |name: &str, p50: Duration, rate: f64| {
            println!("{clients:>7} | {name:<24} | {:>6}ms {rate:>11.0} {:>11.2}", ms(p50), rate / base);
        };
        for ((name, _), rounds) in groups.iter().zip(&mut results) {
            let p50 = rounds.iter_mut().map(|round| percentile(&mut round.latencies, 0.5).as_secs_f64());
            row(name, Duration::from_secs_f64(median(p50.collect())), rate(rounds));
        }
        row("bound: only the model", model.delay, clients as f64 / model.delay.as_secs_f64());
    }
    println!(
        "bound: each client waits for one response at a time, so no system that calls this model is faster"
    );
    Ok(())
}

fn rate(rounds: &[Round]) -> f64 {
    median(rounds.iter().map(|round| round.latencies.len() as f64 / round.seconds).collect())
}
