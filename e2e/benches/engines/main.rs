//! Operator benchmark: isolation between engines, admission latency, and resource usage with many idle
//! engines.
//!
//! `cargo bench -p decree-e2e --bench engines` starts its own test cluster, installs a release build of the
//! operator, and prints three tables. Pass `-- --engines 100` for fewer engines, or `--bed NAME` to use
//! another test cluster and leave it running.

mod admission;
mod idle;
mod isolation;

use std::time::Duration;

use anyhow::Result;
use clap::Parser;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{TestCluster, install};

/// Test cluster used without `--bed`.
const DEFAULT_CLUSTER: &str = "engines";

/// Benchmarks the operator.
#[derive(Debug, Parser)]
struct Arguments {
    /// Number of idle engines
    #[arg(long, default_value_t = 1000)]
    engines: usize,
    /// How long to measure the operator, in seconds
    #[arg(long, default_value_t = 180)]
    seconds: u64,
    /// Use this test cluster, starting it if necessary, and leave it running
    #[arg(long)]
    bed: Option<String>,
    /// Skip installing Decree
    #[arg(long)]
    installed: bool,
    /// Passed by Cargo to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let progress = Progress::new();
    let cluster = TestCluster::named(arguments.bed.as_deref().unwrap_or(DEFAULT_CLUSTER))?;
    if !arguments.installed {
        install::prepare(&cluster, &progress)?;
        // Compile before the cluster starts competing for CPU.
        install::build_release(&cluster, &["decree-operator"], &progress)?;
    }
    let cluster = TestCluster::up(cluster.name(), &progress)?;
    if !arguments.installed {
        install::release_operator(&cluster, &progress)?;
    }
    let duration = Duration::from_secs(arguments.seconds);
    let measured = isolation::run(&cluster)
        .and_then(|()| admission::run(&cluster))
        .and_then(|()| idle::run(&cluster, arguments.engines, duration, &progress));
    match arguments.bed {
        Some(_) => measured,
        None => measured.and(cluster.down()),
    }
}
