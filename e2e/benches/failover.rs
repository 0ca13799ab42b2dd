//! Failover benchmark: how long a group of three is unavailable when its leader is killed, disconnected or
//! deleted.
//!
//! `cargo bench -p decree-e2e --bench failover` starts its own test cluster, installs Decree, injects each
//! fault ten times, and prints the time to the next response through another pod. Pass `-- --times 3` for
//! fewer repetitions, or `--bed NAME` to use another test cluster and leave it running.

use std::time::Duration;

use anyhow::Result;
use clap::Parser;
use decree_bench::numbers::{ms, percentile};
use decree_e2e::faults::failover::FailoverFault;
use decree_e2e::fixtures::manifests;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{Namespace, TestCluster, install};

/// Test cluster used without `--bed`.
const DEFAULT_CLUSTER: &str = "failover";
const ENGINE: &str = "tally";
const AGENTS: usize = 3;
const READY_TIMEOUT: Duration = Duration::from_secs(180);

/// Benchmarks leader failover.
#[derive(Debug, Parser)]
struct Arguments {
    /// Repetitions per fault
    #[arg(long, default_value_t = 10)]
    times: usize,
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
        install::build(&cluster, &progress)?;
    }
    let cluster = TestCluster::up(cluster.name(), &progress)?;
    if !arguments.installed {
        install::load_images(&cluster, &progress)?;
        install::helm(&cluster, &progress)?;
    }
    let measured =
        cluster.inside(|| cluster.in_namespace("failover", |namespace| run(namespace, arguments.times)));
    match arguments.bed {
        Some(_) => measured,
        None => measured.and(cluster.down()),
    }
}

fn run(namespace: &Namespace, times: usize) -> Result<()> {
    namespace.apply_counter_group(ENGINE, AGENTS, &manifests::counters(ENGINE, AGENTS))?;
    println!("\nTime to the next response through another pod; election timeout 1 s, {times} runs each\n");
    println!("{:48} {:>9} {:>9} {:>9} {:>9}", "fault", "min", "p50", "p90", "max");
    for (what, fault) in [
        ("leader sidecar killed with SIGKILL", FailoverFault::Killed),
        ("leader node disconnected", FailoverFault::Disconnected),
        ("leader pod deleted (longest pause)", FailoverFault::Deleted),
        ("follower pod deleted (longest pause)", FailoverFault::FollowerDeleted),
    ] {
        let mut took = Vec::new();
        for _ in 0..times {
            namespace.wait_group(ENGINE, AGENTS, AGENTS, READY_TIMEOUT)?;
            took.push(namespace.fail_over(ENGINE, fault)?.took);
        }
        took.sort_unstable();
        let [min, p50, p90, max] = [0.0, 0.5, 0.9, 1.0].map(|part| ms(percentile(&mut took, part)));
        println!("{what:48} {min:>7}ms {p50:>7}ms {p90:>7}ms {max:>7}ms");
        println!("  samples: {took:.2?}");
    }
    Ok(())
}
