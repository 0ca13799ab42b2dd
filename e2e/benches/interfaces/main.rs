//! Interface benchmark: the time of each command of `decree`, route of the local API and view of the web page, as the log
//! and the state grow.
//!
//! `cargo bench -p decree-e2e --bench interfaces` runs `decree dev` with one agent on loopback, and needs eight times the
//! largest state on disk. Pass `-- --decree PATH` for another binary, which is the sidecar too.

mod engine;
mod operations;
#[path = "../../../operator/cli/examples/quickstart/session.rs"]
#[allow(dead_code)] // the quickstart uses the rest
mod session;

use std::path::PathBuf;

use anyhow::Result;
use clap::Parser;
use decree_bench::counter;
use decree_bench::dev_arguments::DevArguments;

use engine::{Engine, Size};

/// The commands of an engine with a large state.
const COMMANDS_BESIDE_STATE: usize = 1000;

/// Benchmarks everything that a user waits for besides requests, with a short and a long log, and a small and a large state.
#[derive(Debug, Parser)]
struct Arguments {
    /// The lengths of a log without snapshots. 0 skips these
    #[arg(long, value_delimiter = ',', default_value = "1000,1000000")]
    commands: Vec<usize>,
    /// The sizes of a volume, in MiB. 0 skips these
    #[arg(long, value_delimiter = ',', default_value = "10,1000")]
    state_mib: Vec<u64>,
    #[command(flatten)]
    dev: DevArguments,
    /// The application's directory
    #[arg(long, hide = true, default_value = ".")]
    directory: PathBuf,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let Some(port) = arguments.dev.serve {
        return counter::serve(port, &arguments.directory);
    }
    let decree = arguments.dev.prepare()?;
    let logs = arguments.commands.into_iter().filter(|commands| *commands > 0);
    let states = arguments.state_mib.into_iter().filter(|mebibytes| *mebibytes > 0);
    let sizes: Vec<_> = logs
        .map(|commands| Size { commands, state_mib: None })
        .chain(states.map(|mebibytes| Size { commands: COMMANDS_BESIDE_STATE, state_mib: Some(mebibytes) }))
        .collect();
    let mut columns = Vec::new();
    for size in &sizes {
        eprintln!("{size}");
        columns.push(operations::time_all(Engine::filled(&decree, *size)?)?);
    }
    let titles: Vec<_> = sizes.iter().map(Size::to_string).collect();
    println!("| | {} |\n| --- |{}", titles.join(" | "), " --- |".repeat(sizes.len()));
    for (row, (operation, _)) in columns.first().into_iter().flatten().enumerate() {
        let cells: Vec<_> = columns.iter().map(|column| column[row].1.as_str()).collect();
        println!("| {operation} | {} |", cells.join(" | "));
    }
    Ok(())
}
