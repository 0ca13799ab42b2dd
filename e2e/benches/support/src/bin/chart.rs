//! Draws the manual's chart: `cargo run -p decree-bench --bin chart -- docs/benchmarks.jsonl`.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Parser;
use decree_bench::chart::{Chart, shown_on};
use decree_bench::results;

/// Draws the ratios that the benchmarks have recorded, for the rows on the page of the same name.
#[derive(Debug, Parser)]
struct Arguments {
    /// The results file. The chart gets the same name, with the extension svg
    results: PathBuf,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let page = arguments.results.with_extension("md");
    let page = std::fs::read_to_string(&page).with_context(|| format!("read {}", page.display()))?;
    let records = shown_on(&page, results::read(&arguments.results)?);
    let path = arguments.results.with_extension("svg");
    std::fs::write(&path, Chart(&records).to_string()).with_context(|| format!("write {}", path.display()))
}
