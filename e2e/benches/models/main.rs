//! Model benchmark: what it costs to consult a model, in a Raft group of three sidecars on loopback.
//!
//! `cargo bench -p decree-e2e --bench models` builds a release sidecar, and prints the rate of commands with and
//! without `enrich`, and the latency of a call with and without `record`.
//! Pass `-- --seconds 3` for shorter measurements, or `-- --sidecar PATH` for another binary.
//! `-- --keys` measures concurrent conversations, and quick commands beside a slow one, instead.

mod enrich;
mod keys;
mod model;
mod recorded;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Parser;
use decree_bench::rates::Rates;
use decree_bench::report::Report;
use decree_bench::rounds;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{TestCluster, install};

/// Used only to locate binaries. No test cluster is started.
const CLUSTER_NAME: &str = "bench";

/// Benchmarks commands that consult a model.
#[derive(Debug, Parser)]
struct Arguments {
    /// Seconds for each contestant in each row, divided among the rounds
    #[arg(long, default_value_t = 9)]
    seconds: u64,
    /// Numbers of concurrent clients, one measurement each
    #[arg(long, value_delimiter = ',', default_value = "64,256")]
    clients: Vec<usize>,
    /// The time that the model takes to respond, in milliseconds
    #[arg(long, default_value_t = 50)]
    model_ms: u64,
    /// Measure commands with keys instead
    #[arg(long, conflicts_with_all = ["clients", "model_ms"])]
    keys: bool,
    /// Use this sidecar binary instead of building one
    #[arg(long)]
    sidecar: Option<PathBuf>,
    #[command(flatten)]
    report: Report,
    /// Passed by Cargo to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    rounds::ensure_on_disk(&std::env::temp_dir())?;
    let sidecar = match arguments.sidecar {
        Some(sidecar) => sidecar,
        None => {
            install::build_release(&TestCluster::named(CLUSTER_NAME)?, &["decree-sidecar"], &Progress::new())?
                .join("decree-sidecar")
        }
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let rates = Rates {
        report: arguments.report,
        duration: Duration::from_secs(arguments.seconds),
        clients: arguments.clients,
        is_spread: true,
    };
    if arguments.keys {
        return runtime.block_on(keys::run(rates, &sidecar));
    }
    runtime.block_on(async {
        let model = model::Model::start(Duration::from_millis(arguments.model_ms)).await?;
        enrich::run(&rates, &sidecar, &model).await?;
        recorded::run(&rates, &sidecar, &model).await
    })
}
