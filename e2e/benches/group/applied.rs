//! What users wait for: proxied queries, applied writes and replay with Open Policy Agent, and batches.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use decree_bench::agents::{Agents, Programs};
use decree_bench::http::HttpConnection;
use decree_bench::numbers::{median, percentile};
use decree_bench::rounds::{MEMBERS, PAYLOAD, ROUNDS, Round, repeat_for, run_clients};
use decree_bench::sidecars::Group;
use decree_e2e::parts::Parts;
use decree_e2e::util::usage::Usage;
use decree_wire::settings::CONCURRENCY_LEVEL;
use http_body_util::Full;
use hyper::Request;
use hyper::http::request::Builder;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::task::block_in_place;

use crate::etcd;
use crate::servers::Server;

/// Writes overwrite this many keys in turn, so that the state does not grow.
const KEYS: usize = 1000;

#[derive(Clone, Copy, Debug)]
enum Work {
    Query,
    Write,
}

impl Work {
    fn request(self) -> Result<Request<Full<Bytes>>> {
        static WRITES: AtomicUsize = AtomicUsize::new(0);
        match self {
            Self::Query => {
                let request = Request::post("/v1/data/keys/k0").header("decree-read", "local");
                with_json(request, Bytes::from_static(br#"{"input":{}}"#))
            }
            Self::Write => put(WRITES.fetch_add(1, Ordering::Relaxed) % KEYS),
        }
    }

    /// Runs one round, with the clients spread over `servers`.
    async fn round(self, servers: &[SocketAddr], clients: usize, round: Duration) -> Result<Round> {
        let mut running = Vec::new();
        for server in servers.iter().cycle().take(clients) {
            let client = Arc::new(Mutex::new(HttpConnection::connect(*server).await?));
            running.push(repeat_for(round, move || {
                let client = client.clone();
                async move {
                    let status = client.lock().await.send(self.request()?).await?;
                    ensure!(matches!(status, 200 | 204), "{self:?} returned status {status}");
                    Ok(())
                }
            }));
        }
        run_clients(&[], round, running).await
    }
}

fn put(key: usize) -> Result<Request<Full<Bytes>>> {
    with_json(Request::put(format!("/v1/data/keys/k{key}")), json_payload(PAYLOAD))
}

fn with_json(request: Builder, body: Bytes) -> Result<Request<Full<Bytes>>> {
    Ok(request.header("host", "bench").header("content-type", "application/json").body(body.into())?)
}

/// A part of the benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    Queries,
    /// Writes, and then their replay.
    Writes,
    /// The same, beside a group with a key for each document.
    Keys,
    Batches,
}

pub(crate) async fn run(
    parts: &Parts,
    builds: &[Programs],
    seconds: Duration,
    clients: &[usize],
    selected: &[Part],
) -> Result<()> {
    let etcd = etcd::Cluster::start(&parts.etcd.join("etcd")).await?;
    let round = seconds / ROUNDS;
    println!("\nMedians of {ROUNDS} alternating rounds\n");
    println!("| Work | Clients | System | Per second | p50 |\n| --- | --- | --- | --- | --- |");
    for part in selected {
        match part {
            Part::Queries => queries(builds, clients, round).await?,
            Part::Writes | Part::Keys => writes(builds, *part, &etcd, clients, round).await?,
            Part::Batches => batches(&builds[0].sidecar, &etcd, clients, round).await?,
        }
    }
    Ok(())
}

fn start_groups(builds: &[Programs]) -> Result<Vec<Agents<'_>>> {
    block_in_place(|| builds.iter().map(|programs| Agents::start(programs, MEMBERS, Value::Null)).collect())
}

async fn queries(builds: &[Programs], clients: &[usize], round: Duration) -> Result<()> {
    let groups = start_groups(builds)?;
    let opa = block_in_place(|| Server::opa(&builds[0].opa))?;
    let nginx = block_in_place(|| Server::nginx(opa.address))?;
    let proxies = || groups.iter().map(|agents| agents.proxy_address(0));
    for server in proxies().chain([opa.address]) {
        let mut client = HttpConnection::connect(server).await?;
        for key in 0..KEYS {
            ensure!(client.send(put(key)?).await? == 204, "cannot write key {key}");
        }
    }
    for &clients in clients {
        let decree = builds.iter().map(|build| build.name.as_str()).zip(proxies());
        let mut systems: Vec<_> = decree
            .chain([("nginx", nginx.address), ("OPA alone", opa.address)])
            .map(|(name, server)| (name, server, Vec::new()))
            .collect();
        for _ in 0..ROUNDS {
            for (_, server, rounds) in &mut systems {
                rounds.push(Work::Query.round(&[*server], clients, round).await?);
            }
        }
        for (name, _, rounds) in systems {
            print_row("Query", clients, name, rounds);
        }
    }
    Ok(())
}

fn add_keys(settings: &mut Value) {
    let rule = json!({"methods": ["PUT"], "pathPrefix": "/v1/data/keys/", "key": {"segment": 4}});
    settings["level"] = json!(CONCURRENCY_LEVEL);
    settings["classes"]["bench"]["extensions"] = json!({"concurrency": {"limit": 64, "rules": [rule]}});
}

async fn writes(
    builds: &[Programs],
    part: Part,
    etcd: &etcd::Cluster,
    clients: &[usize],
    round: Duration,
) -> Result<()> {
    let mut groups = start_groups(builds)?;
    let mut commands = Vec::new();
    let mut names: Vec<String> = builds.iter().map(|build| build.name.clone()).collect();
    if part == Part::Keys {
        groups.push(block_in_place(|| Agents::start_with(&builds[0], MEMBERS, Value::Null, add_keys))?);
        names.push(format!("{}, with keys", builds[0].name));
    }
    for agents in &groups {
        commands.push(write(agents, 1, round).await?.0.latencies.len());
    }
    for &clients in clients {
        let mut etcd_rounds = Vec::new();
        let mut results: Vec<Vec<(Round, [f64; 2])>> = groups.iter().map(|_| Vec::new()).collect();
        for _ in 0..ROUNDS {
            etcd_rounds.push(etcd.round(clients, round).await?);
            for (n, agents) in groups.iter().enumerate() {
                let (writes, cost) = write(agents, clients, round).await?;
                commands[n] += writes.latencies.len();
                results[n].push((writes, cost));
            }
        }
        for (name, results) in names.iter().zip(results) {
            let (rounds, costs): (Vec<_>, Vec<_>) = results.into_iter().unzip();
            let [leader, follower] = [0, 1].map(|role| median(costs.iter().map(|cost| cost[role]).collect()));
            let system = format!("{name} (CPU: leader {leader:.0} µs, follower {follower:.0} µs)");
            print_row("Applied PUT", clients, &system, rounds);
        }
        print_row("Applied PUT", clients, "etcd", etcd_rounds);
    }
    let opa = block_in_place(|| Server::opa(&builds[0].opa))?;
    let mut direct = Vec::new();
    let mut replays = vec![Vec::new(); groups.len()];
    for _ in 0..ROUNDS {
        direct.push(Work::Write.round(&[opa.address], 1, round).await?);
        for (agents, rates) in groups.iter_mut().zip(&mut replays) {
            rates.push(block_in_place(|| replay_rate(agents))?);
        }
    }
    for ((name, commands), rates) in names.iter().zip(commands).zip(replays) {
        println!("| Replay of {commands} PUTs | | {name} | {:.0} | |", median(rates));
    }
    print_row("PUT", 1, "OPA alone", direct);
    Ok(())
}

/// Replaces a follower, and returns its positions per second from the first applied command to the last.
fn replay_rate(agents: &mut Agents<'_>) -> Result<f64> {
    let samples = RefCell::new(Vec::new());
    agents.replace(agents.follower()?, |status| {
        // The log's first entries are not commands, and are processed before the application is up.
        if let Some(position) = status["replica"]["position"].as_u64().filter(|position| *position > 100) {
            samples.borrow_mut().push((position, Instant::now()));
        }
    })?;
    let mut samples = samples.into_inner();
    samples.dedup_by_key(|(position, _)| *position);
    let [(first, started), .., (last, ended)] = samples[..] else {
        bail!("the replay was too short to measure")
    };
    Ok((last - first) as f64 / (ended - started).as_secs_f64())
}

/// OPA has no batch endpoint, so this uses applications that respond immediately.
async fn batches(sidecar: &Path, etcd: &etcd::Cluster, clients: &[usize], round: Duration) -> Result<()> {
    let with_batches = |mut config: Value| {
        config["classes"][0]["batch"] = json!({});
        config
    };
    let single = Group::start(sidecar, &Value::Null).await?;
    let batched = Group::start_with(sidecar, MEMBERS, with_batches).await?;
    let payload = json_payload(PAYLOAD);
    for &clients in clients {
        let mut rows = ["Decree, one by one", "Decree, in batches", "etcd"].map(|name| (name, Vec::new()));
        for _ in 0..ROUNDS {
            rows[0].1.push(single.round_posting("/v1/commands", &payload, clients, round).await?);
            rows[1].1.push(batched.round_posting("/v1/commands", &payload, clients, round).await?);
            rows[2].1.push(etcd.round(clients, round).await?);
        }
        for (name, rounds) in rows {
            print_row("Applied command", clients, name, rounds);
        }
    }
    Ok(())
}

/// A JSON string of this size.
pub(crate) fn json_payload(bytes: usize) -> Bytes {
    format!("\"{}\"", "x".repeat(bytes - 2)).into()
}

/// Runs a round of writes. Also returns the microseconds of CPU for each write in the leader and in a follower.
async fn write(agents: &Agents<'_>, clients: usize, round: Duration) -> Result<(Round, [f64; 2])> {
    let (leader, follower) =
        block_in_place(|| anyhow::Ok((agents.with_role("Leader")?, agents.follower()?)))?;
    let leader = Usage::of(agents.sidecar_pid(leader))?;
    let follower = Usage::of(agents.sidecar_pid(follower))?;
    let proxies: Vec<_> = (0..MEMBERS).map(|n| agents.proxy_address(n)).collect();
    let writes = Work::Write.round(&proxies, clients, round).await?;
    let cost = [leader.read()?, follower.read()?].map(|(_, cores)| cores * 1e6 / rate(&writes));
    Ok((writes, cost))
}

pub(crate) fn rate(round: &Round) -> f64 {
    round.latencies.len() as f64 / round.seconds
}

fn print_row(work: &str, clients: usize, system: &str, mut rounds: Vec<Round>) {
    let p50 =
        median(rounds.iter_mut().map(|round| percentile(&mut round.latencies, 0.5).as_secs_f64()).collect());
    let rate = median(rounds.iter().map(rate).collect());
    println!("| {work} | {clients} | {system} | {rate:.0} | {:.2} ms |", p50 * 1000.0);
}
