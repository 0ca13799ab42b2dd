//! Overload benchmark: three sidecars on loopback, with and without the queue before the log.
//!
//! `cargo bench -p decree-e2e --bench overload` counts the results that reach their clients, from half the application's
//! capacity to ten times it. `-- --help` lists the other measurements.

mod cost;
mod engine;
mod plot;
mod traffic;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Parser;
use decree_bench::builds::sidecar_or_build;
use decree_bench::numbers::time;
use decree_bench::rates::Rates;
use decree_bench::report::Report;
use decree_e2e::TestCluster;
use decree_e2e::parts::progress::Progress;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use engine::Setup;
use plot::{Plot, Point};

/// Multiples of the application's capacity.
const LOADS: [f64; 7] = [0.5, 1.0, 1.5, 2.0, 3.0, 5.0, HIGHEST_LOAD];
const HIGHEST_LOAD: f64 = 10.0;

/// Measures an engine that gets more commands than its application can apply.
#[derive(Debug, Parser)]
struct Arguments {
    /// Use this sidecar binary instead of building one
    #[arg(long)]
    sidecar: Option<PathBuf>,
    /// Use these Kafka brokers instead of Raft. The benchmark leaves its topics there
    #[arg(long, value_name = "HOST:PORT,...")]
    brokers: Option<String>,
    /// Give the commands keys. Four overlap, and each takes four times as long
    #[arg(long)]
    keys: bool,
    /// Draw the results in this SVG file. Give an absolute path
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// Measure the recovery from a spike, and from a burst with retries, instead
    #[arg(long, conflicts_with = "plot")]
    recovery: bool,
    /// Measure what the queue costs without overload instead
    #[arg(long, conflicts_with_all = ["plot", "recovery", "keys", "brokers"])]
    cost: bool,
    /// With --cost, the seconds for each contestant in each row, divided among the rounds
    #[arg(long, default_value_t = 4)]
    seconds: u64,
    /// With --cost, the numbers of concurrent clients, one row each
    #[arg(long, value_delimiter = ',', default_value = "256")]
    clients: Vec<usize>,
    #[command(flatten)]
    report: Report,
    /// Passed by Cargo to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    decree_bench::rounds::ensure_on_disk(&std::env::temp_dir())?;
    // Each waiting client has a connection.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })
        .context("raise the open file limit")?;
    let sidecar = sidecar_or_build(arguments.sidecar, &TestCluster::named("bench")?, &Progress::new())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    if arguments.cost {
        let duration = Duration::from_secs(arguments.seconds);
        let rates =
            Rates { report: arguments.report, duration, clients: arguments.clients, is_spread: false };
        return runtime.block_on(cost::run(&rates, &sidecar));
    }
    let setup = Setup { sidecar, brokers: arguments.brokers, has_keys: arguments.keys };
    if arguments.recovery {
        runtime.block_on(recovery(&setup))
    } else {
        runtime.block_on(sweep(&setup, arguments.plot.as_deref()))
    }
}

/// The applications mostly sleep, so the two engines run side by side.
async fn sweep(setup: &Setup, plot: Option<&Path>) -> Result<()> {
    println!("| Load | Results with the queue | Without it |\n| --- | --- | --- |");
    let mut points = Vec::new();
    for load in LOADS {
        let on = setup.start(true).await?;
        let off = setup.start(false).await?;
        let (with_queue, without_queue) =
            tokio::try_join!(traffic::spike(&on.apis, load), traffic::spike(&off.apis, load))?;
        println!("| {load} | {with_queue} | {without_queue} |");
        points.push(Point { load, with_queue, without_queue });
    }
    let Some(path) = plot else { return Ok(()) };
    std::fs::write(path, Plot(&points).to_string()).with_context(|| format!("write {}", path.display()))
}

async fn recovery(setup: &Setup) -> Result<()> {
    println!(
        "| Queue | Results in the spike | Next result | Served after the burst |\n| --- | --- | --- | --- |"
    );
    let row = async |name: &str, has_queue| {
        let spiked = setup.start(has_queue).await?;
        let retried = setup.start(has_queue).await?;
        let (results, outage, served) = tokio::try_join!(
            traffic::spike(&spiked.apis, HIGHEST_LOAD),
            traffic::outage_after_spike(spiked.apis[0]),
            traffic::burst_with_retries(&retried.apis),
        )?;
        println!(
            "| {name} | {results} | {} | {served} of {} |",
            time(outage.as_secs_f64()),
            traffic::LATE_CLIENTS
        );
        anyhow::Ok(())
    };
    tokio::try_join!(Box::pin(row("On", true)), Box::pin(row("Off", false)))?;
    Ok(())
}
