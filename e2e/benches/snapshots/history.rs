//! How the cost of a write and of a rebuild changes as an engine ages, while its state stays one key.

use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use decree_bench::agents::{Agents, Programs};
use decree_bench::http::HttpConnection;
use decree_bench::rounds::{MEMBERS, PAYLOAD, ensure_on_disk};
use decree_e2e::client::Client;
use decree_e2e::util::usage::{self, Usage};
use http_body_util::Full;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::runtime::Runtime;

const CLIENTS: usize = 64;
const KEY: &str = "/v1/data/key";
/// For how long a write is repeated, for example during an election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(100);
const MIB: f64 = 1024.0 * 1024.0;

/// Prints a row for each count and build. `snapshots` is that section of the sidecar configuration.
pub(crate) fn run(builds: &[Programs], snapshots: &Value, counts: &[usize]) -> Result<()> {
    let stretches = || [0].iter().chain(counts).zip(counts).map(|(from, to)| *from..*to);
    ensure!(stretches().all(|stretch| !stretch.is_empty()), "the counts must be positive and increasing");
    ensure_on_disk(&std::env::temp_dir())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let mut groups = Vec::new();
    for programs in builds {
        groups.push((&programs.name, Agents::start(programs, MEMBERS, snapshots.clone())?));
    }
    println!(
        "\n{CLIENTS} clients overwrite one key. Rates and CPU per write cover the commands since the previous count."
    );
    println!(
        "Tail: the entries replayed after the snapshot. Directory and memory: the largest of {MEMBERS} sidecars.\n"
    );
    println!(
        "| Commands | Build | Writes | Retries | Leader's CPU | A follower's CPU | Rebuild | Tail | State directory \
         | Snapshot | Peak memory |\n|{}",
        " --- |".repeat(11)
    );
    for stretch in stretches() {
        // The run is long, so one build's failure does not end it for the others.
        groups.retain_mut(|(name, agents)| {
            let row = measure(&runtime, agents, stretch.clone());
            match &row {
                Ok(cells) => println!("| {} | {name} | {cells} |", stretch.end),
                Err(error) => eprintln!("{name} failed in the commands {stretch:?}: {error:#}"),
            }
            row.is_ok()
        });
    }
    ensure!(groups.len() == builds.len(), "a build failed; see its error above");
    Ok(())
}

fn measure(runtime: &Runtime, agents: &mut Agents<'_>, stretch: Range<usize>) -> Result<String> {
    Ok([writes(runtime, agents, stretch)?, rebuild(agents)?, sizes(agents)?].join(" | "))
}

/// Measures until every agent has applied the stretch.
fn writes(runtime: &Runtime, agents: &Agents<'_>, stretch: Range<usize>) -> Result<String> {
    let leader = Usage::of(agents.sidecar_pid(agents.with_role("Leader")?))?;
    let follower = Usage::of(agents.sidecar_pid(agents.follower()?))?;
    let count = stretch.len() as f64;
    let started = Instant::now();
    let numbers = Arc::new(Mutex::new(stretch));
    let clients: Vec<_> = (0..CLIENTS)
        .map(|n| runtime.spawn(overwrite(agents.proxy_address(n % MEMBERS), numbers.clone())))
        .collect();
    let mut retries = 0;
    for client in clients {
        retries += runtime.block_on(client).context("a client panicked")??;
    }
    (0..MEMBERS)
        .try_for_each(|n| agents.wait(n, "the last write", |status| status["replica"]["lag"] == 0))?;
    let rate = count / started.elapsed().as_secs_f64();
    let [leader, follower] =
        [leader.cpu_time()?, follower.cpu_time()?].map(|time| time.as_micros() as f64 / count);
    Ok(format!("{rate:.0}/s | {retries} | {leader:.0} µs | {follower:.0} µs"))
}

/// Writes the remaining numbers, without command IDs. Returns the number of retries.
async fn overwrite(proxy: SocketAddr, numbers: Arc<Mutex<Range<usize>>>) -> Result<usize> {
    let mut connection = HttpConnection::connect(proxy).await?;
    let mut retries = 0;
    loop {
        let next = numbers.lock().next();
        let Some(number) = next else { return Ok(retries) };
        let body = Bytes::from(format!("\"{number:0width$}\"", width = PAYLOAD - 2));
        let started = Instant::now();
        loop {
            let request =
                hyper::Request::put(KEY).header("host", "bench").header("content-type", "application/json");
            let request = request.body(Full::new(body.clone()))?;
            let status = connection.send(request).await?;
            if status == 204 {
                break;
            }
            let is_transient = matches!(status, 429 | 503 | 504) && started.elapsed() < RETRY_TIMEOUT;
            ensure!(is_transient, "a write returned status {status}");
            retries += 1;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Kills a follower's application, and measures until the agent is ready again.
fn rebuild(agents: &mut Agents<'_>) -> Result<String> {
    let follower = agents.follower()?;
    let proxy = Client::new(format!("http://{}", agents.proxy_address(follower)));
    let value = proxy.get_json(KEY)?;
    let before = agents.status(follower)?;
    let rebuilds = |status: &Value| status["replica"]["tally"]["rebuilds"].as_u64();
    let started = Instant::now();
    agents.restart_application(follower)?;
    agents.wait(follower, "the rebuild", |status| {
        rebuilds(status) > rebuilds(&before)
            && status["replica"]["reached"] == true
            && status["ready"] == true
    })?;
    let seconds = started.elapsed().as_secs_f64();
    ensure!(proxy.get_json(KEY)? == value, "the rebuilt application has a different value");
    let position = before["replica"]["position"].as_u64().context("find the follower's position")?;
    let restored = agents.status(follower)?["snapshots"]["restored"].as_u64().unwrap_or(0);
    Ok(format!("{seconds:.1} s | {}", position.saturating_sub(restored)))
}

fn sizes(agents: &Agents<'_>) -> Result<String> {
    let mut disk_kib = 0_u64;
    let mut memory_kib = 0_u64;
    for n in 0..MEMBERS {
        // This also keeps a snapshot from competing with the next build's writes.
        agents.wait(n, "the end of a snapshot", |status| status["snapshots"]["busy"] != true)?;
        disk_kib = disk_kib.max(allocated_kib(&agents.directory(n).join("state"))?);
        memory_kib = memory_kib.max(usage::peak_resident_kib(agents.sidecar_pid(n))?);
    }
    let bytes = agents.status(0)?["snapshots"]["newest"]["bytes"].as_f64();
    let snapshot = bytes.map_or_else(|| "none".to_owned(), |bytes| format!("{:.2} MiB", bytes / MIB));
    Ok(format!("{} MiB | {snapshot} | {:.0} MB", disk_kib >> 10, usage::mb(memory_kib)))
}

fn allocated_kib(directory: &Path) -> Result<u64> {
    // `du` fails if a file is deleted meanwhile, but still prints the total.
    let output = String::from_utf8(Command::new("du").arg("-sk").arg(directory).output()?.stdout)?;
    Ok(output.split_whitespace().next().context("read the output of du")?.parse()?)
}
