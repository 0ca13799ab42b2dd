//! Handover benchmark: how long writes pause while a new revision takes over, for each size of the state.
//!
//! `cargo bench -p decree-e2e --bench handover` runs `decree dev` with three agents on loopback, and sends it SIGHUP.
//! Pass `-- --decree PATH` for another binary, which is the sidecar too.

mod application;
#[path = "../../../operator/cli/examples/quickstart/session.rs"]
#[allow(dead_code)] // the quickstart uses the rest
mod session;

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use decree_bench::dev_arguments::DevArguments;
use decree_e2e::client::{self, Client, Request};
use decree_wire::rollout::RolloutReport;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use session::Session;

/// The delay between a response and the next write.
const PACE: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(240);
/// What `decree dev` prints at the end of a rollout.
const ROLLED_OUT: &str = "every copy runs revision";

/// Benchmarks handovers against the application's own save and load.
#[derive(Debug, Parser)]
struct Arguments {
    /// The sizes of the state, in MiB
    #[arg(long, value_delimiter = ',', default_value = "1,100")]
    state_mib: Vec<u64>,
    /// The number of handovers for each size
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    times: u32,
    #[command(flatten)]
    dev: DevArguments,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let Some(port) = arguments.dev.serve {
        return application::serve(&application::listen(port)?);
    }
    let decree = arguments.dev.prepare()?;
    println!("Each cell has the median and the maximum of {} rounds.\n", arguments.times);
    println!("| State | Save and load alone | Pause in the log | Write at the handover | Slowest write |");
    println!("| --- | --- | --- | --- | --- |");
    arguments.state_mib.iter().try_for_each(|mebibytes| measure(&decree, *mebibytes, arguments.times))
}

fn measure(decree: &Path, mebibytes: u64, times: u32) -> Result<()> {
    let files = tempfile::tempdir()?;
    let session = start(decree, files.path())?;
    let mut writer = Writer::new(&session.url);
    writer.append(mebibytes << 20)?;
    let mut columns: [Vec<Duration>; 4] = Default::default();
    for activation in 1..=times {
        session.settled().with_context(|| session.output())?;
        let baseline = save_and_load(mebibytes << 20, &files.path().join("baseline"))?;
        let pauses = hand_over(&session, &mut writer, activation).with_context(|| session.output())?;
        for (column, time) in
            columns.iter_mut().zip([baseline, pauses.in_log, pauses.at_handover, pauses.slowest])
        {
            column.push(time);
        }
    }
    let cells = columns.map(|mut all| {
        all.sort_unstable();
        format!("{} ms, {} ms", all[all.len() / 2].as_millis(), all[all.len() - 1].as_millis())
    });
    println!("| {mebibytes} MiB | {} |", cells.join(" | "));
    Ok(())
}

fn start(decree: &Path, directory: &Path) -> Result<Session> {
    let class = json!({
        "class": "bench",
        "app": {"port": 8080},
        "replicate": {"rules": [{"methods": ["POST"], "pathPrefix": "/append/"}]},
        "snapshot": {"http": {"save": "/snapshot", "load": "/restore"}},
        "rollout": {"strategy": "Handover"},
    });
    let engine = json!({
        "apiVersion": "decree.dev/v1alpha1",
        "kind": "DecisionEngine",
        "metadata": {"name": "bench"},
        "spec": {"consensusGroup": {"name": "bench"}, "snapshots": {}, "agents": [class]},
    });
    let [file, program] =
        [directory.join("engine.json"), std::env::current_exe()?].map(|path| path.display().to_string());
    fs::write(&file, engine.to_string())?;
    Session::start(
        decree,
        &directory.join("state"),
        &["-f", &file, "--", &program, "--serve", "{port}"],
        false,
    )
}

/// The only client of an application, which therefore knows the length of its state.
struct Writer {
    client: Client,
    length: u64,
}

impl Writer {
    fn new(base: &str) -> Self {
        Self { client: Client::with_timeout(base, TIMEOUT), length: 0 }
    }

    /// Fails if any write so far was lost or applied twice.
    fn append(&mut self, bytes: u64) -> Result<client::Reply> {
        self.length += bytes;
        let request = Request::post_token(&format!("/append/{bytes}"), &self.length.to_string());
        let reply = self.client.send_acknowledged(&request, TIMEOUT)?;
        ensure!(reply.json()? == self.length, "the state has {} of {} bytes", reply.body, self.length);
        Ok(reply)
    }
}

struct Pauses {
    /// From the handover's first entry to its last.
    in_log: Duration,
    /// The slower of the old revision's last write and the new one's first.
    at_handover: Duration,
    /// The slowest write until every agent has been replaced.
    slowest: Duration,
}

fn hand_over(session: &Session, writer: &mut Writer, activation: u32) -> Result<Pauses> {
    let printed = session.output().len();
    let deadline = Instant::now() + TIMEOUT;
    let mut writes = Vec::new();
    kill_process(Pid::from_child(&session.process), Signal::HUP)?;
    while !session.output()[printed..].contains(ROLLED_OUT) {
        let started = Instant::now();
        ensure!(started < deadline, "the rollout did not finish");
        writes.push((writer.append(1)?.position()?, started.elapsed()));
        std::thread::sleep(PACE);
    }
    let (agent, _) = session.settled()?.pop().context("find an agent")?;
    let active = serde_json::from_value::<RolloutReport>(agent.status()?["rollout"].take())?.active;
    ensure!(active.number == activation, "{active:?} after {activation} handovers");
    let around = writes
        .windows(2)
        .find(|pair| pair[1].0 >= active.first.0)
        .context("find the new revision's first write")?;
    Ok(Pauses {
        in_log: Duration::from_millis(active.pause_ms),
        at_handover: around[0].1.max(around[1].1),
        slowest: writes.iter().map(|(_, time)| *time).max().unwrap_or_default(),
    })
}

/// The baseline: moves the state from one running application to another through a synced file.
fn save_and_load(bytes: u64, path: &Path) -> Result<Duration> {
    let servers = [application::listen(0)?, application::listen(0)?];
    let [old, new] = servers.each_ref().map(|server| format!("http://{}", server.server_addr()));
    let transfer = || -> Result<Duration> {
        Writer::new(&old).append(bytes)?;
        let http = client::http(&old, TIMEOUT);
        let mut file = File::create(path)?;
        let started = Instant::now();
        std::io::copy(&mut http.get(format!("{old}/snapshot")).call()?.into_body().into_reader(), &mut file)?;
        file.sync_all()?;
        let loaded: u64 =
            http.post(format!("{new}/restore")).send(File::open(path)?)?.body_mut().read_json()?;
        ensure!(loaded == bytes, "the baseline loaded {loaded} of {bytes} bytes");
        Ok(started.elapsed())
    };
    std::thread::scope(|scope| {
        for server in &servers {
            scope.spawn(move || application::serve(server));
        }
        let time = transfer();
        for server in &servers {
            server.unblock();
        }
        time
    })
}
