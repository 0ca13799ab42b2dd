//! What Decree costs on the Kafka order: beside bare librdkafka, and at a rising rate in three agents.
//!
//! `cargo bench -p decree-e2e --bench order` brings up three brokers, builds the sidecar as images have it, and prints
//! two tables: propose to ordered beside the same produce with librdkafka alone and behind the least HTTP; and publish to
//! applied in all three agents in an open loop beside consumers written by hand, with what a sidecar holds and burns.
//! `-- --seconds 3` shortens every measurement; `-- --sidecar PATH` measures another program.

#[path = "order/agent.rs"]
mod agent;
#[path = "order/apply.rs"]
mod apply;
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
#[path = "order/receiver.rs"]
mod receiver;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Parser;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{TestCluster, install};

/// The bed of benchmarks: brokers alone, so that no cluster burns what is measured.
const BED: &str = "bench";

/// Measures ordering and applying on Kafka.
#[derive(Debug, Parser)]
struct Arguments {
    /// How long each measurement takes
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// A sidecar that is built already
    #[arg(long)]
    sidecar: Option<PathBuf>,
    /// What cargo passes to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let progress = Progress::new();
    // Before there are brokers that take their share of the machine.
    let sidecar = match arguments.sidecar {
        Some(sidecar) => sidecar,
        None => install::build_for_users(&TestCluster::named(BED)?, &["decree-sidecar"], &progress)?
            .join("decree-sidecar"),
    };
    let cluster = TestCluster::brokers_up(BED, &progress)?;
    let measured = measure(&cluster, &sidecar, Duration::from_secs(arguments.seconds));
    measured.and(cluster.down())
}

fn measure(cluster: &TestCluster, sidecar: &std::path::Path, seconds: Duration) -> Result<()> {
    // Before the runtime's threads are made: they inherit where this one is.
    cluster.enter()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("runtime")?;
    let brokers = cluster.kafka_bootstrap();
    runtime.block_on(async {
        propose::run(&brokers, sidecar, seconds).await?;
        apply::run(&brokers, sidecar, seconds).await
    })
}
