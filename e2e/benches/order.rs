//! Kafka backend benchmark: overhead compared with plain librdkafka, and end-to-end latency at increasing
//! rates.
//!
//! `cargo bench -p decree-e2e --bench order` starts three brokers, builds a release sidecar, and prints two
//! tables. The first compares proposal latency with librdkafka, both directly and behind a minimal HTTP
//! server. The second compares open-loop latency until three agents have applied a command with plain
//! consumers, and shows sidecar memory and CPU. Pass `-- --seconds 3` for shorter measurements, or `--
//! --sidecar PATH` for another binary.
//!
//! `-- --events` measures the cost of events instead, and `-- --pulsar` the proposal latency on Pulsar.

#[path = "order/agent.rs"]
mod agent;
#[path = "order/apply.rs"]
mod apply;
#[path = "order/events.rs"]
mod events;
#[path = "order/http.rs"]
mod http;
#[path = "order/http_baseline.rs"]
mod http_baseline;
#[path = "order/kafka_baseline.rs"]
mod kafka_baseline;
#[path = "order/load.rs"]
mod load;
#[path = "order/numbers.rs"]
mod numbers;
#[path = "order/propose.rs"]
mod propose;
#[path = "order/pulsar.rs"]
mod pulsar;
#[path = "order/receiver.rs"]
mod receiver;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Parser;
use decree_e2e::cluster::BROKERS;
use decree_e2e::cluster::pulsar::Tuning;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{TestCluster, install};

/// Test cluster for benchmarks. It runs only brokers, so that Kubernetes does not compete for CPU.
const CLUSTER_NAME: &str = "bench";

/// Measures ordering and applying on Kafka.
#[derive(Debug, Parser)]
struct Arguments {
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// Use this sidecar binary instead of building one
    #[arg(long)]
    sidecar: Option<PathBuf>,
    /// Measure only the cost of events
    #[arg(long, conflicts_with = "pulsar")]
    events: bool,
    /// Measure only the proposal latency on Pulsar
    #[arg(long)]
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
    let sidecar = match arguments.sidecar.clone() {
        Some(sidecar) => sidecar,
        None => install::build_release(&TestCluster::named(CLUSTER_NAME)?, &["decree-sidecar"], &progress)?
            .join("decree-sidecar"),
    };
    let cluster = TestCluster::brokers_up(CLUSTER_NAME, &progress)?;
    let measured = measure(&cluster, &sidecar, &arguments, &progress);
    measured.and(cluster.down())
}

fn measure(
    cluster: &TestCluster,
    sidecar: &std::path::Path,
    arguments: &Arguments,
    progress: &Progress,
) -> Result<()> {
    let seconds = Duration::from_secs(arguments.seconds);
    if arguments.pulsar {
        // The Kafka brokers would compete for CPU.
        (1..=BROKERS).try_for_each(|broker| cluster.kill_broker(broker))?;
        cluster.parts().ensure_pulsar(progress)?;
        cluster.start_pulsar(if arguments.low_latency { Tuning::LowLatency } else { Tuning::Benchmarks })?;
    }
    // Enter the network namespace first, so that the runtime's threads inherit it.
    cluster.enter()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("runtime")?;
    let brokers = cluster.kafka_bootstrap();
    runtime.block_on(async {
        if arguments.pulsar {
            return pulsar::run(sidecar, seconds).await;
        }
        if arguments.events {
            return events::run(&brokers, sidecar, seconds).await;
        }
        propose::run(&brokers, sidecar, seconds).await?;
        apply::run(&brokers, sidecar, seconds).await
    })
}
