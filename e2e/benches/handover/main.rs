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
use decree_bench::builds::Build;
use decree_bench::dev_arguments::DevBuildArguments;
use decree_bench::numbers::{median, time};
use decree_bench::report::{Report, Row, Series};
use decree_bench::results::Quantity;
use decree_bench::rounds::{Turn, turns};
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
    #[command(flatten)]
    builds: DevBuildArguments,
    #[command(flatten)]
    report: Report,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let Some(port) = arguments.builds.dev.serve {
        return application::serve(&application::listen(port)?);
    }
    let builds = arguments.builds.resolve()?;
    arguments.state_mib.iter().try_for_each(|mebibytes| measure(&builds, *mebibytes, &arguments.report))
}

fn measure(builds: &[Build], mebibytes: u64, report: &Report) -> Result<()> {
    let bytes = mebibytes << 20;
    let mut engines =
        builds.iter().map(|build| Engine::start(&build.program, bytes)).collect::<Result<Vec<_>>>()?;
    let mut baseline = Series::default();
    for turn in turns(report.rounds, builds.len()) {
        // Otherwise this turn would wait for the previous one's dirty pages.
        rustix::fs::sync();
        match turn {
            Turn::Baseline => {
                let file = tempfile::NamedTempFile::new()?;
                baseline.values.push(save_and_load(bytes, file.path())?.as_secs_f64());
            }
            Turn::Build(n) => engines[n].add_handover()?,
        }
    }
    let rows: Vec<_> = builds
        .iter()
        .zip(&engines)
        .map(|(build, engine)| Row {
            build: &build.name,
            measured: engine.series(),
            baseline: baseline.clone(),
        })
        .collect();
    report.add(&format!("Handover of {mebibytes} MiB"), "Save and load", Quantity::Time, &rows)
}

/// One build's engine, and its handovers so far.
struct Engine {
    session: Session,
    writer: Writer,
    handovers: Vec<Pauses>,
    _files: tempfile::TempDir,
}

impl Engine {
    fn start(decree: &Path, bytes: u64) -> Result<Self> {
        let files = tempfile::tempdir()?;
        let session = start_session(decree, files.path())?;
        let mut writer = Writer::new(&session.url);
        writer.append(bytes)?;
        session.settled().with_context(|| session.output())?;
        Ok(Self { session, writer, handovers: Vec::new(), _files: files })
    }

    fn add_handover(&mut self) -> Result<()> {
        let pauses = hand_over(&self.session, &mut self.writer);
        self.handovers.push(pauses.with_context(|| self.session.output())?);
        Ok(())
    }

    fn series(&self) -> Series {
        let in_log = median(self.handovers.iter().map(|pauses| pauses.in_log.as_secs_f64()));
        let slowest = median(self.handovers.iter().map(|pauses| pauses.slowest.as_secs_f64()));
        Series {
            values: self.handovers.iter().map(|pauses| pauses.at_handover.as_secs_f64()).collect(),
            details: vec![format!("in the log {}", time(in_log)), format!("slowest {}", time(slowest))],
        }
    }
}

fn start_session(decree: &Path, directory: &Path) -> Result<Session> {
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

fn hand_over(session: &Session, writer: &mut Writer) -> Result<Pauses> {
    let read_active = || -> Result<_> {
        let (agent, _) = session.settled()?.pop().context("find an agent")?;
        Ok(serde_json::from_value::<RolloutReport>(agent.status()?["rollout"].take())?.active)
    };
    let before = read_active()?;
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
    let active = read_active()?;
    ensure!(active.number == before.number + 1, "{active:?} after {before:?}");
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
