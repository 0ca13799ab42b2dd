//! How the cost of an applied command grows with the number of agents and the size of its payload.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use decree_bench::numbers::median;
use decree_bench::rounds::{MEMBERS, PAYLOAD, ROUNDS};
use decree_bench::sidecars::Group;
use decree_e2e::util::usage::Usage;

use crate::applied::{json_payload, rate};

const CLIENTS: usize = 64;

pub(crate) async fn run(sidecar: &Path, seconds: Duration) -> Result<()> {
    println!("\n{CLIENTS} clients, medians of {ROUNDS} rounds. CPU is for each command.\n");
    println!("| Agents | Payload | Per second | Leader's CPU | A follower's CPU | Largest sidecar |");
    println!("| --- | --- | --- | --- | --- | --- |");
    for (agents, bytes) in [(MEMBERS, PAYLOAD), (MEMBERS, 10 * PAYLOAD), (10 * MEMBERS, PAYLOAD)] {
        let group = Group::start_with(sidecar, agents, |config| config).await?;
        let payload = json_payload(bytes);
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            let [leader, follower] = group.leader_and_follower().map(Usage::of);
            let writes = group.round_posting("/v1/commands", &payload, CLIENTS, seconds / ROUNDS).await?;
            let commands = writes.latencies.len() as f64;
            let leader = leader?.cpu_time()?;
            let follower = follower?.cpu_time()?;
            rounds.push([
                rate(&writes),
                leader.as_micros() as f64 / commands,
                follower.as_micros() as f64 / commands,
            ]);
        }
        let [rate, leader, follower] =
            [0, 1, 2].map(|n| median(rounds.iter().map(|round| round[n]).collect()));
        let mb = group.resident_mb()?;
        println!("| {agents} | {bytes} B | {rate:.0} | {leader:.0} µs | {follower:.0} µs | {mb:.0} MB |");
    }
    Ok(())
}
