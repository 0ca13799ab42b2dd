//! Runs many seeds of the simulation, or replays one with its log.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use tracing_subscriber::fmt::format::Writer;

/// Simulates replicas, snapshots, handovers, skips and trims under faults, and checks their invariants after every step.
#[derive(Debug, Parser)]
#[command(name = "cargo simulate")]
struct Options {
    /// Replay this seed, and print what happens.
    #[arg(long, conflicts_with_all = ["from", "count", "minutes"])]
    seed: Option<u64>,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// The number of seeds.
    #[arg(long, default_value_t = 1000)]
    count: u64,
    /// Run seeds for this long instead.
    #[arg(long, conflicts_with = "count")]
    minutes: Option<u32>,
}

fn main() -> ExitCode {
    let Options { seed, from, count, minutes } = Options::parse();
    let started = Instant::now();
    let (report, failures) = if let Some(seed) = seed {
        let timer: fn(&mut Writer<'_>) -> std::fmt::Result =
            |out| write!(out, "{:>8.3}", decree_sidecar::simulation::now().as_secs_f64());
        tracing_subscriber::fmt().with_timer(timer).with_target(false).with_ansi(false).init();
        decree_simulation::run_all(seed..seed.saturating_add(1), None)
    } else {
        let deadline = minutes.map(|minutes| started + Duration::from_secs(60 * u64::from(minutes)));
        decree_simulation::run_all(from..deadline.map_or(from.saturating_add(count), |_| u64::MAX), deadline)
    };
    for (what, count) in &report.counts {
        println!("{count:>12}  {what}");
    }
    for failure in &failures {
        println!("{failure}");
    }
    println!("{} failed, in {:.1?}", failures.len(), started.elapsed());
    if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
