//! How long a group of three orders nothing when its leader is killed, cut off or deleted, on a real cluster.
//!
//! `cargo bench -p decree-e2e --bench failover` brings up a bed of its own, installs Decree, takes ten leaders away in each way
//! and prints how long the next answer through another pod took. `-- --times 3` takes fewer, `--bed NAME` another bed, which is
//! left up.

#[path = "order/numbers.rs"]
#[allow(dead_code)] // of figures that are no times
mod numbers;

use std::time::Duration;

use anyhow::Result;
use clap::Parser;
use decree_e2e::faults::failover::How;
use decree_e2e::fixtures::manifests;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{Namespace, TestCluster, install};

use numbers::{ms, percentile};

/// The bed of a run without `--bed`.
const BED: &str = "failover";
const ENGINE: &str = "tally";
const AGENTS: usize = 3;
const WHOLE: Duration = Duration::from_secs(180);

/// Takes leaders away.
#[derive(Debug, Parser)]
struct Arguments {
    /// How often, in each way
    #[arg(long, default_value_t = 10)]
    times: usize,
    /// Use this bed, start it if it is down, and leave it up
    #[arg(long)]
    bed: Option<String>,
    /// Decree is on the bed already
    #[arg(long)]
    installed: bool,
    /// What cargo passes to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let progress = Progress::new();
    let cluster = TestCluster::named(arguments.bed.as_deref().unwrap_or(BED))?;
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
    for manifest in [
        manifests::group(ENGINE, AGENTS),
        manifests::grouped_counter_engine(namespace.cluster(), ENGINE),
        manifests::counters(ENGINE, AGENTS),
    ] {
        namespace.apply(&manifest.to_string())?;
    }
    println!("\nUntil the next answer through another pod; election timeout 1 s, {times} leaders each\n");
    println!("{:48} {:>9} {:>9} {:>9} {:>9}   goal", "the leader", "least", "p50", "p90", "most");
    for (what, how, goal) in [
        ("sidecar killed with SIGKILL", How::Killed, "p50 < 2 s"),
        ("node cut off", How::CutOff, "p50 < 2 s"),
        ("pod deleted: the longest pause of a hand-over", How::Deleted, "p50 < 100 ms"),
        ("stays, another pod is deleted: the longest pause", How::OtherDeleted, "what that alone costs"),
    ] {
        let mut took = Vec::new();
        for _ in 0..times {
            namespace.wait_group(ENGINE, AGENTS, AGENTS, WHOLE)?;
            took.push(namespace.fail_over(ENGINE, how)?.took);
        }
        took.sort_unstable();
        let [least, p50, p90, most] = [0.0, 0.5, 0.9, 1.0].map(|part| ms(percentile(&mut took, part)));
        println!("{what:48} {least:>7}ms {p50:>7}ms {p90:>7}ms {most:>7}ms   {goal}");
        println!("  each: {took:.2?}");
    }
    Ok(())
}
