//! Kafka backend benchmark: overhead compared with plain librdkafka, and end-to-end latency at increasing
//! rates.
//!
//! `cargo bench -p decree-e2e --bench order` starts three brokers, builds a release sidecar, and prints two
//! tables. The first compares the rate of ordering with that of librdkafka behind a minimal HTTP
//! server. The second compares open-loop latency until three agents have applied a command with plain
//! consumers, and shows sidecar memory and CPU. Pass `-- --seconds 3` for shorter measurements, or `--
//! --sidecar PATH` for another binary.
//!
//! `-- --limit` measures the highest rate that three agents sustain instead, beside three plain consumers.
//! `-- --pulsar` measures ordering on Pulsar instead.
//! `-- --beside previous` prints only the first table, with a row for each build.

mod apply;
mod http_baseline;
mod kafka_baseline;
mod limit;
mod load;
mod plain_consumer;
mod propose;
mod pulsar;

use std::time::Duration;

use anyhow::{Context, Result};
use clap::Parser;
use decree_bench::builds::{Build, BuildArguments};
use decree_bench::clients::Load;
use decree_bench::rates::Rates;
use decree_bench::report::Report;
use decree_e2e::TestCluster;
use decree_e2e::cluster::BROKERS;
use decree_e2e::cluster::pulsar::Tuning;
use decree_e2e::parts::progress::Progress;

/// Test cluster for benchmarks. It runs only brokers, so that Kubernetes does not compete for CPU.
const CLUSTER_NAME: &str = "bench";
const WARM_UP_CLIENTS: usize = 4;

/// Measures ordering and applying on Kafka.
#[derive(Debug, Parser)]
struct Arguments {
    /// Seconds for each contestant in each row, divided among the rounds
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// Seconds of load before the first round, for the brokers' JIT compilers
    #[arg(long, default_value_t = 60)]
    warm_up: u64,
    /// Numbers of concurrent clients, one row each
    #[arg(long, value_delimiter = ',', default_value = "1,64,256")]
    clients: Vec<usize>,
    #[command(flatten)]
    report: Report,
    #[command(flatten)]
    builds: BuildArguments,
    /// Measure only the highest rate that three agents sustain
    #[arg(long, conflicts_with = "pulsar")]
    limit: bool,
    /// Use these Kafka brokers instead of starting three. The benchmark leaves its topics there
    #[arg(long, value_name = "HOST:PORT,...", conflicts_with = "pulsar")]
    brokers: Option<String>,
    /// Measure only ordering on Pulsar
    #[arg(long, conflicts_with = "beside")]
    pulsar: bool,
    /// Turn off the Pulsar broker's dispatch delay
    #[arg(long, requires = "pulsar")]
    low_latency: bool,
    /// Passed by Cargo to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let progress = Progress::new();
    // Compile before the brokers start competing for CPU.
    let builds = arguments.builds.resolve(&TestCluster::named(CLUSTER_NAME)?, &progress)?;
    if let Some(brokers) = &arguments.brokers {
        return measure(brokers, &builds, &arguments);
    }
    let cluster = TestCluster::brokers_up(CLUSTER_NAME, &progress)?;
    let measured = measure_in(&cluster, &builds, &arguments, &progress);
    measured.and(cluster.down())
}

fn measure_in(
    cluster: &TestCluster,
    builds: &[Build],
    arguments: &Arguments,
    progress: &Progress,
) -> Result<()> {
    if arguments.pulsar {
        // The Kafka brokers would compete for CPU.
        (1..=BROKERS).try_for_each(|broker| cluster.kill_broker(broker))?;
        cluster.parts().ensure_pulsar(progress)?;
        cluster.start_pulsar(if arguments.low_latency { Tuning::LowLatency } else { Tuning::Benchmarks })?;
    }
    // Enter the network namespace first, so that the runtime's threads inherit it.
    cluster.enter()?;
    measure(&cluster.kafka_bootstrap(), builds, arguments)
}

fn measure(brokers: &str, builds: &[Build], arguments: &Arguments) -> Result<()> {
    let sidecar = builds[0].program.as_path();
    let seconds = Duration::from_secs(arguments.seconds);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("runtime")?;
    let rates = Rates {
        report: arguments.report.clone(),
        duration: seconds,
        clients: arguments.clients.clone(),
        is_spread: true,
    };
    let warm_up = Load { duration: Duration::from_secs(arguments.warm_up), ..rates.load(WARM_UP_CLIENTS) };
    runtime.block_on(async {
        if arguments.pulsar {
            return pulsar::run(&rates, sidecar, warm_up).await;
        }
        if arguments.limit {
            return limit::run(&rates, brokers, builds, warm_up).await;
        }
        propose::run(&rates, brokers, builds, warm_up).await?;
        if builds.len() > 1 {
            return Ok(());
        }
        apply::run(brokers, sidecar, seconds).await
    })
}
