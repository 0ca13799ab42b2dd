//! Raft benchmark: the rates of three sidecars, compared with three etcd members or with nginx in alternating rounds.
//!
//! `cargo bench -p decree-e2e --bench group` builds etcd if it is not cached and a release sidecar, and measures
//! ordering. `-- --help` lists the other measurements. `--applied queries` needs `nginx`.

mod applied;
mod commands;
mod etcd;
mod servers;
mod sizes;
mod voters;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Parser;
use decree_bench::builds::{Build, BuildArguments};
use decree_bench::rates::Rates;
use decree_bench::report::Report;
use decree_bench::rounds::ensure_on_disk;
use decree_e2e::TestCluster;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;

use applied::OpaBenchmark;

/// Used only to locate parts and binaries. No test cluster is started.
const CLUSTER_NAME: &str = "bench";

/// Benchmarks a group of sidecars against etcd.
#[derive(Debug, Parser)]
struct Arguments {
    /// Seconds for each contestant in each row, divided among the rounds
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Numbers of concurrent clients, one measurement each
    #[arg(long, value_delimiter = ',', default_value = "1,64,256")]
    clients: Vec<usize>,
    #[command(flatten)]
    builds: BuildArguments,
    /// Use this etcd binary instead of building one
    #[arg(long)]
    etcd: Option<PathBuf>,
    #[command(flatten)]
    report: Report,
    /// Spread the writing clients over the members, instead of connecting them to the leader
    #[arg(long)]
    spread: bool,
    /// Measure proxied queries, applied writes, replay and batches instead of ordering
    #[arg(long, value_delimiter = ',', num_args = 0..=1)]
    #[arg(default_missing_value = "queries,writes,batches")]
    applied: Vec<Part>,
    /// Do not measure the replay of the writes
    #[arg(long, requires = "applied")]
    no_replay: bool,
    /// Measure applied commands with each of these round trips between the members instead, in milliseconds
    #[arg(long, value_delimiter = ',', conflicts_with = "applied")]
    round_trips: Vec<u64>,
    /// Measure applied commands with bodies of each of these sizes instead, in KB
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["applied", "round_trips"])]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=sizes::MAX_KILOBYTES))]
    sizes: Vec<u16>,
    /// Compare pods that have dedicated voters with pods that vote instead, and measure an idle voter's memory
    #[arg(long, conflicts_with_all = ["applied", "round_trips", "sizes"])]
    voters: bool,
    /// Passed by Cargo to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

/// A part of `--applied`.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Part {
    Queries,
    /// Writes, and then their replay.
    Writes,
    /// The same, and again with a key for each document.
    Keys,
    Batches,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    ensure_on_disk(&std::env::temp_dir())?;
    let progress = Progress::new();
    let cluster = TestCluster::named(CLUSTER_NAME)?;
    let builds = arguments.builds.resolve(&cluster, &progress)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("runtime")?;
    runtime.block_on(run(arguments, &builds, cluster.parts(), &progress))
}

async fn run(arguments: Arguments, builds: &[Build], parts: &Parts, progress: &Progress) -> Result<()> {
    let rates = Rates {
        report: arguments.report,
        duration: Duration::from_secs(arguments.seconds),
        clients: arguments.clients,
        is_spread: arguments.spread,
    };
    if arguments.voters {
        return voters::compare(&rates, builds).await;
    }
    let etcd = match arguments.etcd {
        Some(etcd) => etcd,
        None => {
            parts.ensure_etcd(progress)?;
            parts.etcd.join("etcd")
        }
    };
    if !arguments.round_trips.is_empty() {
        for millis in arguments.round_trips {
            commands::apart(&rates, builds, &etcd, Duration::from_millis(millis)).await?;
        }
        return Ok(());
    }
    if !arguments.sizes.is_empty() {
        return sizes::compare(&rates, builds, &etcd, &arguments.sizes).await;
    }
    let etcd = etcd::Cluster::start(&etcd, Duration::ZERO).await?;
    if arguments.applied.is_empty() {
        return commands::ordered(&rates, builds, &etcd).await;
    }
    parts.ensure_opa(progress)?;
    let opa = OpaBenchmark {
        rates: &rates,
        builds,
        opa: &parts.opa_binary(),
        etcd: &etcd,
        measures_replay: !arguments.no_replay,
    };
    for part in arguments.applied {
        match part {
            Part::Queries => opa.queries().await?,
            Part::Writes => opa.writes().await?,
            Part::Keys => {
                opa.writes().await?;
                opa.writes_with_keys().await?;
            }
            Part::Batches => commands::applied(&rates, builds, &etcd).await?,
        }
    }
    Ok(())
}
