//! Prints comparisons as rows for `docs/benchmarks.md`, and records their ratios.

use std::path::PathBuf;
use std::sync::Once;

use anyhow::{Context, Result};

use crate::numbers::{self, median};
use crate::ratio::Ratios;
use crate::results::{self, Quantity, Record};
use crate::rounds::ROUNDS;

#[derive(Clone, Debug, clap::Args)]
pub struct Report {
    /// The number of rounds in which each row alternates with its baseline
    #[arg(long, visible_alias = "times", default_value_t = ROUNDS, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Record the ratios in this results file. Give an absolute path
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
}

/// One contestant's value in each round.
#[derive(Clone, Debug, Default)]
pub struct Series {
    pub values: Vec<f64>,
    /// Further figures for its cell, such as a latency.
    pub details: Vec<String>,
}

impl Series {
    fn cell(&self, quantity: Quantity) -> String {
        let median = median(self.values.iter().copied());
        let value = match quantity {
            Quantity::Rate => numbers::rate(median),
            Quantity::Time => numbers::time(median),
        };
        [&[value], &self.details[..]].concat().join(", ")
    }
}

/// What a build and its baseline measured in the same rounds.
#[derive(Debug)]
pub struct Row<'a> {
    pub build: &'a str,
    pub measured: Series,
    pub baseline: Series,
}

impl Report {
    /// The first row is that of the build under test, and only its ratios are recorded.
    pub fn add(&self, work: &str, baseline: &str, quantity: Quantity, rows: &[Row<'_>]) -> Result<()> {
        static HEADER: Once = Once::new();
        HEADER.call_once(|| {
            println!("| Work | Decree | Baseline | Ratio (range) |\n| --- | --- | --- | --- |")
        });
        let cells = |row: &Row<'_>| {
            format!("{} | {baseline}: {}", row.measured.cell(quantity), row.baseline.cell(quantity))
        };
        let (tested, others) = rows.split_first().context("find the build under test")?;
        let ratios = Ratios::between(&tested.measured.values, &tested.baseline.values)?;
        println!("| {work} | {} | {ratios} |", cells(tested));
        for other in others {
            let ratios = Ratios::between(&other.measured.values, &other.baseline.values)?;
            let change = Ratios::between(&tested.measured.values, &other.measured.values)?;
            println!(
                "| The same with {} | {} | {ratios}; the first build is {change} of it |",
                other.build,
                cells(other)
            );
        }
        match &self.record {
            Some(path) => {
                results::save(path, Record { work: work.into(), baseline: baseline.into(), quantity, ratios })
            }
            None => Ok(()),
        }
    }
}
