//! Model benchmark: conversations with keys, and recorded or streamed calls, in a Raft group of sidecars on loopback.
//!
//! `cargo bench -p decree-e2e --bench models` builds a release sidecar, and compares it with the application alone.
//! Pass `-- --sidecar PATH` for another binary.

mod fleet;
mod group;
mod history;
mod hook;
mod keys;
mod model;
mod stop;
mod streams;
mod thousand;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Parser, ValueEnum};
use decree_bench::builds::sidecar_or_build;
use decree_bench::rates::Rates;
use decree_bench::report::Report;
use decree_bench::rounds;
use decree_e2e::TestCluster;
use decree_e2e::parts::progress::Progress;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::group::CONVERSATIONS;

/// Used only to locate binaries. No test cluster is started.
const CLUSTER_NAME: &str = "bench";

/// Benchmarks commands that consult a model.
#[derive(Debug, Parser)]
struct Arguments {
    /// Seconds for each contestant in each row, divided among the rounds
    #[arg(long, default_value_t = 9)]
    seconds: u64,
    /// Seconds for each contestant in the part `uneven`
    #[arg(long, default_value_t = 300)]
    uneven_seconds: u64,
    /// Run only this part
    #[arg(long)]
    only: Option<Part>,
    /// The sizes of the groups in the part `fleet`
    #[arg(long, value_delimiter = ',', default_value = "3,10,30", value_parser = clap::value_parser!(u16).range(3..))]
    pods: Vec<u16>,
    /// Use this sidecar binary instead of building one
    #[arg(long)]
    sidecar: Option<PathBuf>,
    #[command(flatten)]
    report: Report,
    /// Passed by Cargo to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The rate of conversations, and quick commands beside a slow one
    Keys,
    /// The time to the first token, and the longest gap between tokens
    Streams,
    /// The time to stop an answer, and to resume one
    Stop,
    /// The bytes that the log stores for the 10th and the 100th turn of a conversation
    History,
    /// The rate and the memory with a thousand conversations
    Thousand,
    /// The same with snapshots and turns of uneven length, and the longest stall
    Uneven,
    /// The cost of a write and of a recorded call in groups of different sizes
    Fleet,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    rounds::ensure_on_disk(&std::env::temp_dir())?;
    // A conversation has a connection at each step, in each replica.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })
        .context("raise the open file limit")?;
    let sidecar = sidecar_or_build(arguments.sidecar, &TestCluster::named(CLUSTER_NAME)?, &Progress::new())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let rates = Rates {
        report: arguments.report,
        duration: Duration::from_secs(arguments.seconds),
        clients: vec![CONVERSATIONS],
        is_spread: true,
    };
    let is_selected = |part| arguments.only.is_none_or(|only| only == part);
    if is_selected(Part::Fleet) {
        runtime.block_on(fleet::run(&arguments.pods, rates.duration, &sidecar))?;
    }
    if is_selected(Part::Keys) {
        runtime.block_on(keys::run(rates.clone(), &sidecar))?;
    }
    if is_selected(Part::Streams) {
        runtime
            .block_on(streams::run(Rates { clients: vec![1, CONVERSATIONS], ..rates.clone() }, &sidecar))?;
    }
    if is_selected(Part::Stop) {
        runtime.block_on(stop::run(&rates.report, &sidecar))?;
    }
    if is_selected(Part::History) {
        runtime.block_on(history::run(&sidecar))?;
    }
    if is_selected(Part::Thousand) {
        let rates = Rates { clients: vec![thousand::CONVERSATIONS], ..rates };
        runtime.block_on(thousand::run_equal(rates, &sidecar))?;
    }
    if is_selected(Part::Uneven) {
        runtime.block_on(thousand::run_uneven(Duration::from_secs(arguments.uneven_seconds), &sidecar))?;
    }
    Ok(())
}
