//! Raft benchmark: commit latency and throughput of three sidecars, compared with three etcd members and a
//! minimal replication baseline. All use real fdatasync and run in alternating rounds.
//!
//! `cargo bench -p decree-e2e --bench group` builds etcd if it is not cached and a release sidecar. It prints
//! latency, throughput, memory and CPU at 1, 64 and 256 clients. Pass `-- --seconds 3` for shorter
//! measurements, `-- --clients 64` for one client count, or `-- --sidecar PATH` for another binary.
//! `-- --optional-features` measures counters, tracing and idle memory instead, and needs `redis-server`.
//! `-- --applied` measures queries, applied writes, replay and batches instead, and needs `nginx`.
//! `-- --growth` measures ten times the agents and ten times the payload.

#[path = "snapshots/agents.rs"]
mod agents;
#[path = "group/applied.rs"]
mod applied;
#[path = "group/baseline.rs"]
mod baseline;
#[path = "group/ca.rs"]
mod ca;
#[path = "group/document.rs"]
mod document;
#[path = "group/etcd.rs"]
mod etcd;
#[path = "group/features.rs"]
mod features;
#[path = "group/growth.rs"]
mod growth;
#[path = "order/http.rs"]
mod http;
#[path = "order/numbers.rs"]
mod numbers;
#[path = "order/receiver.rs"]
mod receiver;
#[path = "group/servers.rs"]
mod servers;
#[path = "group/sidecars.rs"]
mod sidecars;

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use decree_e2e::util::usage::Usage;
use decree_e2e::{TestCluster, install};

use numbers::{median, ms, percentile};
use receiver::Busy;

/// Used only to locate parts and binaries. No test cluster is started.
const CLUSTER_NAME: &str = "bench";
const MEMBERS: usize = 3;
/// The systems alternate for this many rounds, to even out variations in machine load.
const ROUNDS: u32 = 3;
const PAYLOAD: usize = 200;

/// Benchmarks a group of sidecars against etcd.
#[derive(Debug, Parser)]
struct Arguments {
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 9)]
    seconds: u64,
    /// Numbers of concurrent clients, one measurement each
    #[arg(long, value_delimiter = ',', default_value = "1,64,256")]
    clients: Vec<usize>,
    /// Use this sidecar binary instead of building one
    #[arg(long)]
    sidecar: Option<PathBuf>,
    /// Measure counters, tracing and idle memory instead of comparing with etcd
    #[arg(long)]
    optional_features: bool,
    /// Measure proxied queries, applied writes, replay and batches instead of ordering
    #[arg(long, conflicts_with = "optional_features", value_delimiter = ',', num_args = 0..=1)]
    #[arg(default_missing_value = "queries,writes,batches")]
    applied: Vec<applied::Part>,
    /// Measure ten times the agents and ten times the payload instead
    #[arg(long, conflicts_with_all = ["optional_features", "applied"])]
    growth: bool,
    /// Passed by Cargo to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    ensure_on_disk(&std::env::temp_dir())?;
    let progress = Progress::new();
    let cluster = TestCluster::named(CLUSTER_NAME)?;
    let sidecar = match arguments.sidecar {
        Some(sidecar) => sidecar,
        None => install::build_for_users(&cluster, &["decree-sidecar"], &progress)?.join("decree-sidecar"),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("runtime")?;
    let seconds = Duration::from_secs(arguments.seconds);
    if arguments.optional_features {
        return runtime.block_on(features::run(&sidecar, seconds, &arguments.clients));
    }
    if arguments.growth {
        return runtime.block_on(growth::run(&sidecar, seconds));
    }
    cluster.parts().ensure_etcd(&progress)?;
    if !arguments.applied.is_empty() {
        cluster.parts().ensure_opa(&progress)?;
        let programs = agents::Programs { sidecar, opa: cluster.parts().opa_binary() };
        return runtime.block_on(applied::run(
            cluster.parts(),
            &programs,
            seconds,
            &arguments.clients,
            &arguments.applied,
        ));
    }
    runtime.block_on(run(cluster.parts(), &sidecar, seconds, &arguments.clients))
}

/// Rejects a tmpfs data directory, where fdatasync is free and the results would be meaningless.
fn ensure_on_disk(folder: &Path) -> Result<()> {
    let found = rustix::fs::statfs(folder).with_context(|| format!("statfs {}", folder.display()))?;
    let in_memory = found.f_type == 0x0102_1994; // TMPFS_MAGIC of statfs(2)
    ensure!(
        !in_memory,
        "{} is a tmpfs, but this benchmark measures disk writes: set TMPDIR to a directory on a disk",
        folder.display()
    );
    Ok(())
}

/// Result of one round for one system.
struct Turn {
    latencies: Vec<Duration>,
    seconds: f64,
    /// Memory of the largest process in MB, and total CPU in cores.
    usage: (f64, f64),
    /// Extra time until all replicas had applied everything.
    settled: Duration,
}

#[derive(Debug, Default)]
struct Side {
    p50: Vec<f64>,
    p99: Vec<f64>,
    rate: Vec<f64>,
    mb: Vec<f64>,
    cores: Vec<f64>,
    applied: Vec<f64>,
}

impl Side {
    fn add(&mut self, mut turn: Turn) {
        self.p50.push(percentile(&mut turn.latencies, 0.5).as_secs_f64());
        self.p99.push(percentile(&mut turn.latencies, 0.99).as_secs_f64());
        self.rate.push(turn.latencies.len() as f64 / turn.seconds);
        self.mb.push(turn.usage.0);
        self.cores.push(turn.usage.1);
        self.applied.push(turn.latencies.len() as f64 / (turn.seconds + turn.settled.as_secs_f64()));
    }

    fn print(self, clients: usize, who: &str, base: f64) {
        let [p50, p99, rate, mb, cores, applied] =
            [self.p50, self.p99, self.rate, self.mb, self.cores, self.applied].map(median);
        let t = |seconds| ms(Duration::from_secs_f64(seconds));
        // The in-process baselines have no memory figure of their own.
        let held =
            if mb > 0.0 { format!("{mb:>5.1} {cores:>6.2}") } else { format!("{:>5} {:>6}", "-", "-") };
        println!(
            "{clients:>7} | {who:<26} | {:>5}ms {:>6}ms {rate:>11.0} {:>7.2} {applied:>9.0} | {held}",
            t(p50),
            t(p99),
            rate / base,
        );
    }
}

async fn run(parts: &Parts, sidecar: &Path, seconds: Duration, clients: &[usize]) -> Result<()> {
    let etcd = etcd::Cluster::start(&parts.etcd.join("etcd")).await?;
    let group = sidecars::Group::start(sidecar, &serde_json::Value::Null).await?;
    let least = baseline::Least::start().await?;
    let http_only = receiver::start(Busy::default()).await?.0;
    let turn = seconds / ROUNDS;
    println!(
        "\n{MEMBERS} members each, {PAYLOAD} bytes, fdatasync before each response; medians of {ROUNDS} rounds"
    );
    println!(
        "etcd: put over gRPC; group: propose over HTTP, response on commit; clients spread over the members"
    );
    println!("clients | {:<26} |     p50      p99  per second  × etcd   applied |    MB  cores", "system");
    for &clients in clients {
        let [mut theirs, mut ours, mut alone, mut http, mut none, mut both] =
            [(); 6].map(|()| Side::default());
        for _ in 0..ROUNDS {
            theirs.add(etcd.turn(clients, turn).await?);
            ours.add(group.turn(clients, turn).await?);
            alone.add(group.turn_unapplied(clients, turn).await?);
            http.add(sidecars::proposed(&[http_only], &[], 200, clients, turn).await?);
            none.add(least.turn(clients, turn).await?);
            both.add(sidecars::proposed(&[least.http], &[], 202, clients, turn).await?);
        }
        let base = median(theirs.rate.clone());
        theirs.print(clients, "etcd", base);
        ours.print(clients, "group", base);
        alone.print(clients, "group, applications busy", base);
        http.print(clients, "HTTP only", base);
        none.print(clients, "TCP + disk", base);
        both.print(clients, "HTTP + TCP + disk", base);
    }
    println!(
        "applied: commands per second applied by all three applications, one HTTP request at a time\n\
         applications busy: applications respond only after the round, so ordering has the CPU to itself, like etcd\n\
         HTTP only: the same requests against a server that responds immediately\n\
         TCP + disk: minimal three-member replication without elections, TLS or HTTP\n\
         HTTP + TCP + disk: the same behind HTTP, which is the upper bound for a group on this machine"
    );
    Ok(())
}

/// Runs all clients concurrently and measures the members' resource usage.
async fn side_by_side<F>(pids: &[u32], turn: Duration, clients: Vec<F>) -> Result<Turn>
where
    F: Future<Output = Result<Vec<Duration>>> + Send + 'static,
{
    let watched = pids.iter().map(|pid| Usage::of(*pid)).collect::<Result<Vec<_>>>()?;
    let running: Vec<_> = clients.into_iter().map(tokio::spawn).collect();
    let mut latencies = Vec::new();
    for each in running {
        latencies.extend(each.await.context("a client panicked")??);
    }
    let read = watched.iter().map(Usage::read).collect::<Result<Vec<_>>>()?;
    let usage = read.into_iter().fold((0.0, 0.0), |sum, each| (f64::max(sum.0, each.0), sum.1 + each.1));
    Ok(Turn { latencies, seconds: turn.as_secs_f64(), usage, settled: Duration::ZERO })
}

/// Repeats a request until the round ends, and returns the latencies.
async fn again<F>(turn: Duration, mut ask: impl FnMut() -> F) -> Result<Vec<Duration>>
where
    F: Future<Output = Result<()>>,
{
    let (mut latencies, begun) = (Vec::new(), Instant::now());
    while begun.elapsed() < turn {
        let sent = Instant::now();
        ask().await?;
        latencies.push(sent.elapsed());
    }
    Ok(latencies)
}

fn free() -> Result<SocketAddr> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?)
}
