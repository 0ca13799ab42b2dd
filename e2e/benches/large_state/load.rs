//! Sends writes during whole snapshot cycles, and during a handover. No write is retried.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use decree_bench::numbers::{rate, time};
use decree_e2e::client::{Client, Request};
use decree_e2e::util::random::SeededRng;
use decree_e2e::util::threads::{join, stop_after};
use rustix::process::Signal;

use crate::engine::{Engine, TIMEOUT};
use crate::figures::Figures;

const CLIENTS: u64 = 12;
const MIN_CYCLES: u32 = 2;
/// Short cycles are repeated for this long.
const MIN_TIME: Duration = Duration::from_secs(15);
/// A rollout reads the state several times in each pod.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(3600);
/// The delay after a failed write.
const PACE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Updates {
    /// Each write adds a row
    Appended,
    /// Each write overwrites a random row
    Scattered,
}

#[derive(Clone, Copy)]
pub(crate) struct Workload {
    pub(crate) updates: Updates,
    pub(crate) rows: u64,
}

struct Write {
    ended: Instant,
    took: Duration,
    has_failed: bool,
}

/// The time from one stored snapshot to a later one.
struct Cycles {
    count: u32,
    period: Range<Instant>,
    written_bytes: u64,
}

pub(crate) fn measure_cycles(engine: &Engine, workload: Workload, figures: &mut Figures) -> Result<()> {
    let proxies = engine.proxies()?;
    let stop = &AtomicBool::new(false);
    let mut writes = Vec::new();
    let cycles = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS)
            .zip(proxies.iter().cycle())
            .map(|(seed, proxy)| scope.spawn(move || write_until(stop, proxy, workload, seed)))
            .collect();
        let cycles = stop_after(stop, || wait_for_cycles(engine));
        for client in clients {
            writes.extend(join(client)?);
        }
        cycles
    })?;
    let failed = writes.iter().filter(|write| write.has_failed).count();
    writes.retain(|write| cycles.period.contains(&write.ended));
    // A write that timed out counts too.
    let slowest = writes.iter().map(|write| write.took).max().context("find a write")?;
    writes.retain(|write| !write.has_failed);
    writes.sort_by_key(|write| write.ended);
    let count = writes.len() as f64;
    let seconds = (cycles.period.end - cycles.period.start).as_secs_f64();
    let silence = writes.windows(2).map(|pair| pair[1].ended - pair[0].ended).max().unwrap_or_default();
    figures.add("Snapshot cycles", format!("{} in {}", cycles.count, time(seconds)));
    figures.add("Writes", rate(count / seconds));
    figures.add("Failed writes", failed.to_string());
    figures.add_time("The slowest write", slowest);
    figures.add_time("No pod answers any write for", silence);
    figures.add(
        "The sidecars write, per command",
        format!("{:.0} KB", cycles.written_bytes as f64 / count / 1e3),
    );
    Ok(())
}

fn wait_for_cycles(engine: &Engine) -> Result<Cycles> {
    // The period starts and ends at the same point of a cycle under load.
    let mut position = engine.take_snapshot()?;
    let started = Instant::now();
    let before = written_bytes(engine)?;
    let mut count = 0;
    while count < MIN_CYCLES || started.elapsed() < MIN_TIME {
        position = engine.wait_for_snapshot(position + 1)?;
        count += 1;
    }
    let written_bytes = written_bytes(engine)?.checked_sub(before).context("a sidecar restarted")?;
    Ok(Cycles { count, period: started..Instant::now(), written_bytes })
}

/// What all sidecars have passed to `write` and its relatives, for files and sockets.
fn written_bytes(engine: &Engine) -> Result<u64> {
    let mut bytes = 0;
    for pid in engine.sidecars()? {
        let io = std::fs::read_to_string(format!("/proc/{pid}/io"))?;
        bytes +=
            io.lines().find_map(|line| line.strip_prefix("wchar: ")).context("find wchar")?.parse::<u64>()?;
    }
    Ok(bytes)
}

fn write_until(stop: &AtomicBool, proxy: &str, workload: Workload, seed: u64) -> Vec<Write> {
    let client = Client::with_timeout(proxy, TIMEOUT);
    let mut random = SeededRng::new(seed);
    let mut writes = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let path = match workload.updates {
            Updates::Appended => "/".to_owned(),
            Updates::Scattered => format!("/{}", random.below(workload.rows) + 1),
        };
        let request = command(path, &mut random);
        let started = Instant::now();
        let reply = client.send(&request).and_then(|reply| reply.json());
        writes.push(Write { ended: Instant::now(), took: started.elapsed(), has_failed: reply.is_err() });
        if let Err(error) = reply {
            eprintln!("a write failed: {error:#}");
            std::thread::sleep(PACE);
        }
    }
    writes
}

/// A command of 200 bytes, which compresses as the initial rows do.
fn command(path: String, random: &mut SeededRng) -> Request {
    let digits: String = (0..4).map(|_| format!("{:015x}", random.below(1 << 60))).collect();
    Request { method: "POST", path, body: format!("{digits:>200}"), ..Request::default() }
}

/// Fails if a write fails, is lost, or is applied twice.
pub(crate) fn measure_handover(engine: &Engine, delay: Duration, figures: &mut Figures) -> Result<()> {
    let session = &engine.session;
    let client = Client::with_timeout(&session.url, TIMEOUT);
    let mut request = command("/".into(), &mut SeededRng::new(CLIENTS));
    request.headers.push(("prefer", "wait=300".into()));
    let mut last = client.send(&request)?.json()?.as_u64().context("find the row's ID")?;
    let mut slowest = Duration::ZERO;
    let began = Instant::now();
    engine.signal(Signal::HUP)?;
    while !session.output().contains("every copy runs revision 2") {
        ensure!(
            began.elapsed() < ROLLOUT_TIMEOUT && !session.output().contains("send SIGHUP again"),
            "the rollout failed"
        );
        let started = Instant::now();
        let id = client.send(&request)?.json()?;
        slowest = slowest.max(started.elapsed());
        last += 1;
        ensure!(id == last, "row {last} got the ID {id}");
        std::thread::sleep(delay);
    }
    let status = session.agents()?.first().context("find an agent")?.status()?;
    let pause_ms = status["rollout"]["active"]["pauseMs"].as_u64().context("find the handover's pause")?;
    figures.add_time("The slowest write in a handover", slowest);
    figures.add_time("The handover's pause in the log", Duration::from_millis(pause_ms));
    figures.add_time("The whole rollout", began.elapsed());
    Ok(())
}
