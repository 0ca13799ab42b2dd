//! Raft benchmark: commit latency and throughput of three sidecars, compared with three etcd members and a
//! minimal replication baseline. All use real fdatasync and run in alternating rounds.
//!
//! `cargo bench -p decree-e2e --bench group` builds etcd if it is not cached and a release sidecar. It prints
//! latency, throughput, memory and CPU at 1, 64 and 256 clients. Pass `-- --seconds 3` for shorter
//! measurements, `-- --clients 64` for one client count, or `-- --sidecar PATH` for another binary.
//! `-- --optional-features` measures counters, tracing and idle memory instead, and needs `redis-server`.
//! `-- --applied` measures queries, applied writes, replay and batches instead, and needs `nginx`.
//! Add `--beside b4f0fd5` to compare the queries, writes and replay with those of another build.
//! `-- --applied keys` measures the writes and their replay with and without a key for each document.
//! `-- --growth` measures ten times the agents and ten times the payload.

mod applied;
mod baseline;
mod etcd;
mod features;
mod growth;
mod servers;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Parser;
use decree_bench::agents;
use decree_bench::builds::BuildArguments;
use decree_bench::numbers::{median, ms, percentile};
use decree_bench::receiver::{self, Busy};
use decree_bench::rounds::{MEMBERS, PAYLOAD, ROUNDS, Round, ensure_on_disk};
use decree_bench::sidecars;
use decree_e2e::TestCluster;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;

/// Used only to locate parts and binaries. No test cluster is started.
const CLUSTER_NAME: &str = "bench";

/// Benchmarks a group of sidecars against etcd.
#[derive(Debug, Parser)]
#[command(mut_arg("beside", |beside| beside.requires("applied")))]
struct Arguments {
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 9)]
    seconds: u64,
    /// Numbers of concurrent clients, one measurement each
    #[arg(long, value_delimiter = ',', default_value = "1,64,256")]
    clients: Vec<usize>,
    #[command(flatten)]
    builds: BuildArguments,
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
    let builds = arguments.builds.resolve(&cluster, &progress)?;
    let sidecar = builds[0].sidecar.clone();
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
        let programs = agents::Programs::of_each(builds, &cluster.parts().opa_binary());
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

#[derive(Debug, Default)]
struct Samples {
    p50: Vec<f64>,
    p99: Vec<f64>,
    rate: Vec<f64>,
    mb: Vec<f64>,
    cores: Vec<f64>,
    applied: Vec<f64>,
}

impl Samples {
    fn add(&mut self, mut round: Round) {
        self.p50.push(percentile(&mut round.latencies, 0.5).as_secs_f64());
        self.p99.push(percentile(&mut round.latencies, 0.99).as_secs_f64());
        self.rate.push(round.latencies.len() as f64 / round.seconds);
        self.mb.push(round.usage.0);
        self.cores.push(round.usage.1);
        self.applied.push(round.latencies.len() as f64 / (round.seconds + round.settled.as_secs_f64()));
    }

    fn print(self, clients: usize, system: &str, base: f64) {
        let [p50, p99, rate, mb, cores, applied] =
            [self.p50, self.p99, self.rate, self.mb, self.cores, self.applied].map(median);
        let t = |seconds| ms(Duration::from_secs_f64(seconds));
        // The in-process baselines have no memory figure of their own.
        let usage =
            if mb > 0.0 { format!("{mb:>5.1} {cores:>6.2}") } else { format!("{:>5} {:>6}", "-", "-") };
        println!(
            "{clients:>7} | {system:<26} | {:>5}ms {:>6}ms {rate:>11.0} {:>7.2} {applied:>9.0} | {usage}",
            t(p50),
            t(p99),
            rate / base,
        );
    }
}

async fn run(parts: &Parts, sidecar: &Path, seconds: Duration, clients: &[usize]) -> Result<()> {
    let etcd = etcd::Cluster::start(&parts.etcd.join("etcd")).await?;
    let group = sidecars::Group::start(sidecar, &serde_json::Value::Null).await?;
    let minimal = baseline::Baseline::start().await?;
    let http_only = receiver::start(Busy::default()).await?.0;
    let round = seconds / ROUNDS;
    println!(
        "\n{MEMBERS} members each, {PAYLOAD} bytes, fdatasync before each response; medians of {ROUNDS} rounds"
    );
    println!(
        "etcd: put over gRPC; group: propose over HTTP, response on commit; clients spread over the members"
    );
    println!("clients | {:<26} |     p50      p99  per second  × etcd   applied |    MB  cores", "system");
    for &clients in clients {
        let [
            mut etcd_samples,
            mut group_samples,
            mut unapplied_samples,
            mut http_samples,
            mut tcp_samples,
            mut http_tcp_samples,
        ] = [(); 6].map(|()| Samples::default());
        for _ in 0..ROUNDS {
            etcd_samples.add(etcd.round(clients, round).await?);
            group_samples.add(group.round(clients, round).await?);
            unapplied_samples.add(group.round_unapplied(clients, round).await?);
            http_samples.add(sidecars::proposed(&[http_only], &[], 200, clients, round).await?);
            tcp_samples.add(minimal.round(clients, round).await?);
            http_tcp_samples.add(sidecars::proposed(&[minimal.http], &[], 202, clients, round).await?);
        }
        let base = median(etcd_samples.rate.clone());
        etcd_samples.print(clients, "etcd", base);
        group_samples.print(clients, "group", base);
        unapplied_samples.print(clients, "group, applications busy", base);
        http_samples.print(clients, "HTTP only", base);
        tcp_samples.print(clients, "TCP + disk", base);
        http_tcp_samples.print(clients, "HTTP + TCP + disk", base);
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
