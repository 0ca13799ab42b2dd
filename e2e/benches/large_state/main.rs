//! Large state benchmark: the same small writes into SQLite databases of several sizes, then a restart and a handover.
//!
//! `cargo bench -p decree-e2e --bench large_state` runs `decree dev` with three agents on loopback, with the default
//! snapshots and the volume check. It needs ten times the largest state on disk. Pass `-- --decree PATH` for another
//! binary, which is the sidecar too, and `--beside PATH` to compare.

mod application;
mod engine;
mod figures;
mod limits;
mod load;
mod peaks;
mod restart;
#[path = "../../../operator/cli/examples/quickstart/session.rs"]
#[allow(dead_code)] // the quickstart uses the rest
mod session;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Parser;
use decree_bench::dev_arguments::DevBuildArguments;

use engine::Engine;
use figures::Figures;
use limits::Limits;
use load::{Updates, Workload};

/// Benchmarks what the size of an application's state costs.
#[derive(Debug, Parser)]
struct Arguments {
    /// The sizes of the database, in MiB
    #[arg(long, value_delimiter = ',', default_value = "10,100,1000", value_parser = clap::value_parser!(u64).range(1..))]
    state_mib: Vec<u64>,
    /// Which rows the writes change
    #[arg(long, value_enum, default_value = "appended")]
    updates: Updates,
    /// The engine's snapshots.everyCommands. Only the default is paced
    #[arg(long, default_value_t = 10_000)]
    every_commands: u64,
    /// Set snapshot.volume.pinSqlite
    #[arg(long)]
    pin_sqlite: bool,
    /// Limit each sidecar to 128 MiB, each application to 512 MiB, and each agent's reads to 125 MiB/s. Needs root
    /// and cgroup v1
    #[arg(long)]
    limited: bool,
    #[command(flatten)]
    handover: HandoverArguments,
    /// Keep the initial databases in this directory, and reuse them
    #[arg(long, value_name = "DIR")]
    templates: Option<PathBuf>,
    /// Print the output of decree dev. DECREE_LOG selects the sidecars' part of it
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    builds: DevBuildArguments,
    /// The application's initial database
    #[arg(long, hide = true)]
    template: Option<PathBuf>,
    /// The application migrates its database once this file exists
    #[arg(long, hide = true)]
    migration: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, clap::Args)]
struct HandoverArguments {
    /// Skip the snapshot cycles and the restart
    #[arg(long)]
    only_handover: bool,
    /// Make the new revision add a column, and checkpoint that into the main file
    #[arg(long)]
    migrate: bool,
    /// The delay between two writes in the handover
    #[arg(long, default_value_t = 50)]
    write_delay_ms: u64,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let Some((port, template)) = arguments.builds.dev.serve.zip(arguments.template) {
        let database = Path::new(&std::env::var("DECREE_DIR")?).join("app.db");
        if !database.exists() {
            fs::copy(template, &database)?;
        }
        if arguments.migration.is_some_and(|path| path.exists()) {
            migrate(&database)?;
        }
        return application::serve("127.0.0.1", port, &database);
    }
    let builds = arguments.builds.resolve()?;
    let mut columns = Vec::new();
    for mebibytes in arguments.state_mib {
        let scratch = tempfile::tempdir()?;
        let template = template(arguments.templates.as_deref().unwrap_or(scratch.path()), mebibytes)?;
        let workload = Workload { updates: arguments.updates, rows: mebibytes * application::ROWS_PER_MIB };
        for build in &builds {
            let mut figures = Figures::new(format!("{}, {mebibytes} MiB", build.name));
            let manifest = engine::manifest(arguments.every_commands, arguments.pin_sqlite);
            let mut limits = arguments.limited.then(Limits::default);
            let engine = Engine::start(&build.program, &template, &manifest, arguments.verbose)?;
            measure(&engine, workload, arguments.handover, limits.as_mut(), &mut figures)
                .with_context(|| engine.session.output())?;
            columns.push(figures);
        }
    }
    figures::print_table(&columns);
    Ok(())
}

/// Runs as a separate tool would. Closing the only connection checkpoints the WAL.
fn migrate(path: &Path) -> Result<()> {
    let database = rusqlite::Connection::open(path)?;
    if database.query_row("PRAGMA user_version", [], |row| row.get::<_, u32>(0))? == 0 {
        database
            .execute_batch("BEGIN; ALTER TABLE decisions ADD COLUMN note; PRAGMA user_version = 1; COMMIT")?;
    }
    Ok(())
}

fn template(directory: &Path, mebibytes: u64) -> Result<PathBuf> {
    let path = std::path::absolute(directory.join(format!("{mebibytes}.db")))?;
    if !path.exists() {
        fs::create_dir_all(directory)?;
        let partial = tempfile::NamedTempFile::new_in(directory)?;
        application::fill(partial.path(), mebibytes)?;
        partial.persist(&path)?;
    }
    Ok(path)
}

fn measure(
    engine: &Engine,
    workload: Workload,
    handover: HandoverArguments,
    mut limits: Option<&mut Limits>,
    figures: &mut Figures,
) -> Result<()> {
    if let Some(limits) = &mut limits {
        // Only pages that have been written out can leave the cache.
        engine.wait_until_idle()?;
        limits.apply(engine)?;
    }
    peaks::during(engine, limits, figures, |figures| {
        // The first two snapshots are whole ones.
        engine.take_snapshot()?;
        engine.take_snapshot()?;
        if !handover.only_handover {
            engine.wait_until_idle()?;
            engine.without_comparisons(|| load::measure_cycles(engine, workload, figures))?;
            engine.wait_until_idle()?;
            restart::measure(engine, figures)?;
        }
        engine.wait_until_idle()?;
        if handover.migrate {
            fs::write(engine.migration(), "")?;
        }
        load::measure_handover(engine, Duration::from_millis(handover.write_delay_ms), figures)
    })
}
