//! Timed rounds of concurrent clients, which the benchmarks of a group share.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use decree_e2e::util::usage::Usage;

pub const MEMBERS: usize = 3;
/// The systems alternate for this many rounds, to even out variations in machine load.
pub const ROUNDS: u32 = 3;
pub const PAYLOAD: usize = 200;

/// Rejects a tmpfs data directory, where fdatasync is free and the results would be meaningless.
pub fn ensure_on_disk(directory: &Path) -> Result<()> {
    let found = rustix::fs::statfs(directory).with_context(|| format!("statfs {}", directory.display()))?;
    let in_memory = found.f_type == 0x0102_1994; // TMPFS_MAGIC of statfs(2)
    ensure!(
        !in_memory,
        "{} is a tmpfs, but this benchmark measures disk writes: set TMPDIR to a directory on a disk",
        directory.display()
    );
    Ok(())
}

/// Result of one round for one system.
#[derive(Debug)]
pub struct Round {
    pub latencies: Vec<Duration>,
    pub seconds: f64,
    /// Memory of the largest process in MB, and total CPU in cores.
    pub usage: (f64, f64),
    /// Extra time until all replicas had applied everything.
    pub settled: Duration,
}

/// Runs all clients concurrently and measures the members' resource usage.
pub async fn run_clients<F>(pids: &[u32], round: Duration, clients: Vec<F>) -> Result<Round>
where
    F: Future<Output = Result<Vec<Duration>>> + Send + 'static,
{
    let monitors = pids.iter().map(|pid| Usage::of(*pid)).collect::<Result<Vec<_>>>()?;
    let running: Vec<_> = clients.into_iter().map(tokio::spawn).collect();
    let mut latencies = Vec::new();
    for each in running {
        latencies.extend(each.await.context("a client panicked")??);
    }
    let read = monitors.iter().map(Usage::read).collect::<Result<Vec<_>>>()?;
    let usage = read.into_iter().fold((0.0, 0.0), |sum, each| (f64::max(sum.0, each.0), sum.1 + each.1));
    Ok(Round { latencies, seconds: round.as_secs_f64(), usage, settled: Duration::ZERO })
}

/// Repeats a request until the round ends, and returns the latencies.
pub async fn repeat_for<F>(round: Duration, mut request: impl FnMut() -> F) -> Result<Vec<Duration>>
where
    F: Future<Output = Result<()>>,
{
    let mut latencies = Vec::new();
    let started = Instant::now();
    while started.elapsed() < round {
        let sent = Instant::now();
        request().await?;
        latencies.push(sent.elapsed());
    }
    Ok(latencies)
}
