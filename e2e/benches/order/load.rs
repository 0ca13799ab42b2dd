//! Open-loop load generator: commands are due at a fixed rate regardless of earlier ones, and are timed until
//! all replicas have them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use decree_bench::numbers::percentile;
use decree_bench::receiver::Arrivals;
use parking_lot::Mutex;
use tokio::sync::mpsc;

pub(crate) const PAYLOAD: usize = 200;
/// Replicas that have not caught up this long after the last command count as behind.
const DRAIN: Duration = Duration::from_secs(5);

/// When a command was due, and when it was ordered.
type Times = (Instant, Option<Instant>);

/// Timings per command and the number of rejected commands. Ids start at `first`.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    first: usize,
    times: Arc<Mutex<Vec<Times>>>,
    refused: Arc<AtomicUsize>,
}

impl Tally {
    pub(crate) fn new(first: usize) -> Self {
        Self { first, times: Arc::default(), refused: Arc::default() }
    }

    pub(crate) fn id(&self, n: usize) -> String {
        (self.first + n).to_string()
    }

    pub(crate) fn ordered(&self, n: usize) {
        self.times.lock()[n].1 = Some(Instant::now());
    }

    pub(crate) fn refused(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }
}

/// Results at one rate. Latencies run from the due time (`p50_ordered`: the commit time) until all replicas
/// have the command.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) ordered: f64,
    pub(crate) applied: f64,
    pub(crate) p50: Duration,
    pub(crate) p50_ordered: Duration,
    pub(crate) p99: Duration,
    pub(crate) behind: bool,
}

/// Offers `rate` commands per second to the queues, round-robin. Calls `done` after the last one.
pub(crate) async fn offer<T>(
    tally: &Tally,
    queues: Vec<mpsc::Sender<usize>>,
    arrivals: &[Arrivals],
    offered: usize,
    rate: usize,
    done: impl FnOnce() -> Result<T>,
) -> Result<(Row, T)> {
    let started = Instant::now();
    for n in 0..offered {
        let due = started + Duration::from_secs_f64(n as f64 / rate as f64);
        tokio::time::sleep_until(due.into()).await;
        tally.times.lock().push((due, None));
        queues[n % queues.len()].try_send(n).context("queue a command")?;
    }
    let done = done()?;
    drop(queues);
    let first = tally.first;
    let end = Instant::now() + DRAIN;
    let missing = || {
        offered.saturating_sub(tally.refused.load(Ordering::Relaxed))
            > applied_by_all(arrivals, first, offered).len()
    };
    while missing() && Instant::now() < end {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let applied = applied_by_all(arrivals, first, offered);
    let times = tally.times.lock().clone();
    let span = |last: Option<Instant>| last.map_or(f64::INFINITY, |last| (last - started).as_secs_f64());
    let ordered: Vec<Instant> = times.iter().filter_map(|(_, ordered)| *ordered).collect();
    let since_due = |&(n, at): &(usize, Instant)| at.saturating_duration_since(times[n].0);
    let since_ordered = |&(n, at): &(usize, Instant)| Some(at.saturating_duration_since(times[n].1?));
    let mut from_due: Vec<Duration> = applied.iter().map(since_due).collect();
    let mut from_ordered: Vec<Duration> = applied.iter().filter_map(since_ordered).collect();
    let p99 = percentile(&mut from_due, 0.99);
    let row = Row {
        ordered: ordered.len() as f64 / span(ordered.iter().max().copied()),
        applied: applied.len() as f64 / span(applied.iter().map(|(_, at)| *at).max()),
        p50: percentile(&mut from_due, 0.5),
        p50_ordered: percentile(&mut from_ordered, 0.5),
        p99,
        // A growing backlog shows in the tail latency, so a p99 above one second counts as behind.
        behind: applied.len() < offered || p99 > Duration::from_secs(1),
    };
    Ok((row, done))
}

/// The commands that all replicas have received, with the latest arrival time of each.
fn applied_by_all(arrivals: &[Arrivals], first: usize, count: usize) -> Vec<(usize, Instant)> {
    let all: Vec<_> = arrivals.iter().map(|replica| replica.lock()).collect();
    let by_all = |n: usize| {
        all.iter().map(|replica| replica.get(first + n).copied().flatten()).collect::<Option<Vec<_>>>()
    };
    (0..count).filter_map(|n| Some((n, by_all(n)?.into_iter().max()?))).collect()
}
