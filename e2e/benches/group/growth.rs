//! How the cost of an applied command grows with the number of agents and the size of its payload.

use std::path::Path;

use anyhow::Result;
use decree_bench::clients::Sample;
use decree_bench::http::json_payload;
use decree_bench::numbers::{median, rate, time};
use decree_bench::rates::Rates;
use decree_bench::rounds::{MEMBERS, PAYLOAD};
use decree_bench::sidecars::Group;

const CLIENTS: usize = 64;

/// The groups do not alternate, because thirty idle members would slow the others.
pub(crate) async fn run(rates: &Rates, sidecar: &Path) -> Result<()> {
    let rounds = rates.report.rounds;
    println!("\n{CLIENTS} clients, medians of {rounds} rounds. CPU is for each command.\n");
    println!("| Agents | Payload | Rate | Leader's CPU | A follower's CPU | Largest sidecar |");
    println!("| --- | --- | --- | --- | --- | --- |");
    for (agents, bytes) in [(MEMBERS, PAYLOAD), (MEMBERS, 10 * PAYLOAD), (10 * MEMBERS, PAYLOAD)] {
        let group = Group::start_with(sidecar, agents, |config| config).await?;
        let payload = json_payload(bytes);
        let mut samples = Vec::new();
        for _ in 0..rounds {
            samples.push(group.post("/v1/commands", &payload, rates.load(CLIENTS)).await?);
        }
        let rate = rate(median(samples.iter().map(Sample::rate)));
        let [leader, follower] =
            [0, 1].map(|member| time(median(samples.iter().map(|sample| sample.cpu_per_request(member)))));
        let mb = group.resident_mb()?;
        println!("| {agents} | {bytes} B | {rate} | {leader} | {follower} | {mb:.0} MB |");
    }
    Ok(())
}
