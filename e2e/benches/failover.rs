//! Failover benchmark: how long a group of three is unavailable when its leader is killed, disconnected or
//! deleted.
//!
//! `cargo bench -p decree-e2e --bench failover` starts its own test cluster, installs Decree, injects each
//! fault ten times, and prints the time to the next response through another pod. Pass `-- --times 3` for
//! fewer repetitions, or `--bed NAME` to use another test cluster and leave it running.
//!
//! With `--scaling`, it prints the longest pause while a Deployment scales from 3 pods to 30 and back instead.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Parser;
use decree_bench::builds::sidecar_or_build;
use decree_bench::numbers::{ms, percentile};
use decree_e2e::client::Client;
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::faults::failover::FailoverFault;
use decree_e2e::fixtures::manifests;
use decree_e2e::parts::progress::Progress;
use decree_e2e::workload::posting::Posting;
use decree_e2e::{Namespace, TestCluster, install};

/// Test cluster used without `--bed`.
const DEFAULT_CLUSTER: &str = "failover";
const ENGINE: &str = "tally";
const AGENTS: usize = 3;
const MOST_AGENTS: usize = 30;
const READY_TIMEOUT: Duration = Duration::from_secs(180);

/// Benchmarks leader failover.
#[derive(Debug, Parser)]
struct Arguments {
    /// Repetitions per fault
    #[arg(long, default_value_t = 10)]
    times: usize,
    /// Measure scaling instead of faults
    #[arg(long)]
    scaling: bool,
    /// Use this test cluster, starting it if necessary, and leave it running
    #[arg(long)]
    bed: Option<String>,
    /// Skip installing Decree
    #[arg(long)]
    installed: bool,
    /// Use this sidecar binary instead of building one
    #[arg(long, conflicts_with = "installed")]
    sidecar: Option<PathBuf>,
    /// Passed by Cargo to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let progress = Progress::new();
    let cluster = TestCluster::named(arguments.bed.as_deref().unwrap_or(DEFAULT_CLUSTER))?;
    let cluster = if arguments.installed {
        TestCluster::up(cluster.name(), &progress)?
    } else {
        start_and_install(&cluster, arguments.sidecar, &progress)?
    };
    let measured = cluster.inside(|| match arguments.scaling {
        true => compare_scaling(&cluster),
        false => cluster.in_namespace("failover", |namespace| run(namespace, arguments.times)),
    });
    match arguments.bed {
        Some(_) => measured,
        None => measured.and(cluster.down()),
    }
}

/// Installs Decree as the tests do, but with an optimized sidecar.
fn start_and_install(
    cluster: &TestCluster,
    sidecar: Option<PathBuf>,
    progress: &Progress,
) -> Result<TestCluster> {
    install::prepare(cluster, progress)?;
    install::build(cluster, progress)?;
    let sidecar = sidecar_or_build(sidecar, cluster, progress)?;
    let cluster = TestCluster::up(cluster.name(), progress)?;
    install::load_images(&cluster, progress)?;
    let containerfile = install::workspace().join("sidecar/Containerfile");
    images::load(&cluster, &Image::of_containerfile(&cluster.image("sidecar"), &containerfile, &sidecar)?)?;
    install::helm(&cluster, progress)?;
    Ok(cluster)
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

fn compare_scaling(cluster: &TestCluster) -> Result<()> {
    println!(
        "\nThe slowest write while scaling from {AGENTS} pods to {MOST_AGENTS} and back, {AGENTS} at a time\n"
    );
    for (what, group) in [
        ("dedicated voters", manifests::group(ENGINE, AGENTS)),
        ("pods that vote", manifests::ephemeral_group(ENGINE, AGENTS)),
    ] {
        let slowest = cluster.in_namespace("scaling", |namespace| {
            namespace.apply(&group.to_string())?;
            scale(namespace)
        })?;
        println!("{what:20} {:>7}ms", ms(slowest));
    }
    Ok(())
}

/// Returns the time of the slowest write, including its retries.
fn scale(namespace: &Namespace) -> Result<Duration> {
    namespace.apply(&manifests::grouped_counter_engine(namespace.cluster(), ENGINE).to_string())?;
    namespace.apply(&manifests::counters(ENGINE, AGENTS).to_string())?;
    namespace.wait_group(ENGINE, AGENTS, AGENTS, READY_TIMEOUT)?;
    let service =
        Client::with_timeout(format!("http://{}", namespace.service_address(ENGINE)?), READY_TIMEOUT);
    let pace = Duration::from_millis(100);
    let posting = Posting {
        service: &service,
        path: "/increment",
        name: "scaling",
        clients: 2,
        pace,
        retry_timeout: READY_TIMEOUT,
    };
    let ((), posted) = posting.during(|_| {
        let up = (AGENTS..MOST_AGENTS).step_by(AGENTS);
        for pods in up.clone().chain([MOST_AGENTS]).chain(up.rev()) {
            namespace.scale(&format!("deployment/{ENGINE}"), pods)?;
            namespace.wait_group(ENGINE, pods, AGENTS, READY_TIMEOUT)?;
        }
        Ok(())
    })?;
    posted.ensure_all_acknowledged()?;
    Ok(posted.slowest)
}
