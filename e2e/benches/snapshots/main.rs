//! Snapshot benchmark: how long a new agent takes to join with and without snapshots, and the sidecar's memory
//! while it saves and restores 1 GiB.
//!
//! `cargo bench -p decree-e2e --bench snapshots` runs three sidecars, unmodified Open Policy Agents and SeaweedFS on
//! loopback. Pass `-- --sidecar PATH` for another binary.

mod s3;

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use clap::Parser;
use decree_bench::agents::{Agents, Programs, TIMEOUT};
use decree_bench::builds::sidecar_or_build;
use decree_e2e::TestCluster;
use decree_e2e::client::history::ClientResult;
use decree_e2e::client::{Client, Request};
use decree_e2e::parts::progress::Progress;
use decree_e2e::util::usage;
use serde_json::{Value, json};

use s3::S3Server;

const KEYS: usize = 1000;
const CLIENTS: usize = 16;
/// Each join is measured this many times, and the median is reported.
const JOINS: usize = 3;

/// Benchmarks joining from a snapshot against replaying the log.
#[derive(Debug, Parser)]
struct Arguments {
    /// The numbers of writes after which a join is measured
    #[arg(long, value_delimiter = ',', default_value = "20000,200000")]
    writes: Vec<usize>,
    /// The size of the state in the memory measurement, in MiB
    #[arg(long, default_value_t = 1024)]
    state_mib: u64,
    /// Use this sidecar binary instead of building one
    #[arg(long)]
    sidecar: Option<PathBuf>,
    /// Passed by Cargo to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let progress = Progress::new();
    let cluster = TestCluster::named("bench")?;
    let sidecar = sidecar_or_build(arguments.sidecar, &cluster, &progress)?;
    cluster.parts().ensure_opa(&progress)?;
    let programs =
        &Programs { name: "Decree".into(), sidecar, opa: cluster.parts().opa_binary(), is_previous: false };
    let compacted = json!({"commands": {"rules": [{"pathPrefix": "/v1/data/", "compact": true}]}});
    cluster.parts().ensure_seaweedfs(&progress)?;
    let s3 = S3Server::start(&cluster.parts().seaweedfs.join("weed"))?;
    println!("| Start from | Writes | Join | Writes per second |\n| --- | --- | --- | --- |");
    for (name, snapshots) in [
        ("Snapshot", json!({"s3": s3.bucket("join"), "sources": {"bench": compacted}})),
        ("Replay", Value::Null),
    ] {
        join_times(name, Agents::start(programs, 3, snapshots)?, &arguments.writes)?;
    }
    let volume =
        json!({"everyCommands": 100, "s3": s3.bucket("memory"), "sources": {"bench": {"volume": {}}}});
    memory(Agents::start(programs, 1, volume)?, arguments.state_mib)
}

fn join_times(name: &str, mut agents: Agents<'_>, writes: &[usize]) -> Result<()> {
    for (from, to) in [0].iter().chain(writes).zip(writes) {
        let rate = (to - from) as f64 / write(&agents, *from..*to)?.as_secs_f64();
        // A snapshot that is due now would otherwise compete with the join.
        std::thread::sleep(Duration::from_secs(5));
        let mut times = Vec::new();
        for _ in 0..JOINS {
            let follower = agents.follower()?;
            times.push(agents.replace(follower, |_| {})?);
            let state = |n| proxy_client(&agents, n).get_json("/v1/data/keys");
            ensure!(state(follower)? == state((follower + 1) % 3)?, "the new agent has a different state");
        }
        times.sort();
        println!("| {name} | {to} | {:.2?} | {rate:.0} |", times[JOINS / 2]);
    }
    Ok(())
}

fn proxy_client(agents: &Agents<'_>, n: usize) -> Client {
    Client::new(format!("http://{}", agents.proxy_address(n)))
}

/// Overwrites the keys in turn, and returns how long that took.
fn write(agents: &Agents<'_>, numbers: Range<usize>) -> Result<Duration> {
    let started = Instant::now();
    let run = |client: usize| {
        let proxy = proxy_client(agents, client % agents.count());
        numbers.clone().skip(client).step_by(CLIENTS).try_for_each(|number| {
            let path = format!("/v1/data/keys/k{}", number % KEYS);
            let body = json!({"number": number}).to_string();
            let request =
                Request { method: "PUT", path, id: Some(number.to_string()), body, ..Request::default() };
            let outcome = proxy.send_with_retries(&request, TIMEOUT);
            ensure!(outcome.result() == ClientResult::Acknowledged, "{:?}", outcome.last);
            Ok(())
        })
    };
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|client| scope.spawn(move || run(client))).collect();
        clients.into_iter().try_for_each(|client| client.join().map_err(|_| anyhow!("a client panicked"))?)
    })?;
    Ok(started.elapsed())
}

/// Takes and restores a snapshot of a volume with incompressible content.
fn memory(mut agent: Agents<'_>, mebibytes: u64) -> Result<()> {
    let file = agent.volume(0).join("state");
    io::copy(&mut File::open("/dev/urandom")?.take(mebibytes << 20), &mut File::create(&file)?)?;
    let started = Instant::now();
    write(&agent, 0..100)?;
    agent.wait(0, "a snapshot", |status| {
        status["snapshots"]["newest"]["bytes"].as_u64() >= Some(mebibytes << 20)
    })?;
    let peak = |agent: &Agents<'_>| usage::peak_resident_kib(agent.sidecar_pid(0)).map(usage::mb);
    println!("\nSaving {mebibytes} MiB: {:.1?}, peak memory {:.1} MB", started.elapsed(), peak(&agent)?);
    std::fs::remove_file(&file)?;
    let took = agent.replace(0, |_| {})?;
    ensure!(file.metadata()?.len() == mebibytes << 20, "the file was not restored");
    println!("Restoring it: {took:.1?}, peak memory {:.1} MB", peak(&agent)?);
    Ok(())
}
