//! State check benchmark: how long a write waits while the sidecar hashes a changed volume, and the sidecar's memory.
//!
//! `cargo bench -p decree-e2e --bench state_check` runs `decree dev` with one agent on loopback, and needs twice the
//! largest state on disk. Pass `-- --decree PATH` for another binary, which is the sidecar too.

#[path = "../../operator/cli/examples/quickstart/session.rs"]
#[allow(dead_code)] // the quickstart uses the rest
mod session;

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use decree_bench::counter;
use decree_bench::dev_arguments::DevArguments;
use decree_bench::report::{Report, Row, Series};
use decree_bench::results::Quantity;
use decree_bench::rounds::{Turn, turns};
use decree_e2e::client::{Client, Request};
use decree_e2e::install;
use decree_e2e::util::usage;
use serde_json::{Value, json};

use session::Session;

const ROW_BYTES: u64 = 200;
/// Longer than the interval of the check, so that one begins during the writes.
const WRITE_TIME: Duration = Duration::from_millis(1500);
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(900);

/// Benchmarks the state check of a volume against hashing the same file.
#[derive(Debug, Parser)]
#[command(mut_arg("rounds", |rounds| rounds.default_value("3")))]
struct Arguments {
    /// The sizes of the volume, in MiB
    #[arg(long, value_delimiter = ',', default_value = "100,1024")]
    state_mib: Vec<u64>,
    #[command(flatten)]
    dev: DevArguments,
    #[command(flatten)]
    report: Report,
    /// The application's directory
    #[arg(long, hide = true, default_value = ".")]
    directory: PathBuf,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let Some(port) = arguments.dev.serve {
        return counter::serve(port, &arguments.directory);
    }
    let decree = arguments.dev.prepare()?;
    for mebibytes in arguments.state_mib {
        let bytes = mebibytes << 20;
        let title = format!("State check of a {mebibytes} MiB file");
        measure(&title, &decree, &arguments.report, |path| write_file(path, bytes))?;
        let title = format!("State check of a {mebibytes} MiB database");
        measure(&title, &decree, &arguments.report, |path| write_database(path, bytes))?;
    }
    Ok(())
}

fn write_file(path: &Path, bytes: u64) -> Result<()> {
    io::copy(&mut File::open("/dev/urandom")?.take(bytes), &mut File::create(path)?)?;
    Ok(())
}

fn write_database(path: &Path, bytes: u64) -> Result<()> {
    let rows = bytes / ROW_BYTES;
    Ok(rusqlite::Connection::open(path)?.execute_batch(&format!(
        "CREATE TABLE notes (id INTEGER PRIMARY KEY, author INTEGER, title TEXT, body TEXT);
         WITH RECURSIVE ids (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids WHERE id < {rows})
         INSERT INTO notes SELECT id, id % 1000, hex(randomblob(16)), hex(randomblob(76)) FROM ids;"
    ))?)
}

fn measure(title: &str, decree: &Path, report: &Report, write: impl Fn(&Path) -> Result<()>) -> Result<()> {
    let files = tempfile::tempdir()?;
    let prepared = files.path().join("data");
    write(&prepared)?;
    let session = start(decree, files.path())?;
    let agent = session.agents()?.pop().context("find the agent")?;
    let data = Path::new(agent.get("/")?["directory"].as_str().context("find the volume")?).join("data");
    fs::rename(&prepared, &data)?;
    rustix::fs::sync();

    let front = Client::new(session.url.as_str());
    let mut measured = Series::default();
    let mut baseline = Series::default();
    for turn in turns(report.rounds, 1) {
        match turn {
            Turn::Baseline => baseline.values.push(hash(&data)?.as_secs_f64()),
            Turn::Build(_) => {
                // The sidecar reads only a volume that has changed.
                File::open(&data)?.set_modified(SystemTime::now())?;
                measured.values.push(slowest_write(&front)?.as_secs_f64());
            }
        }
    }
    let status = agent.status()?.to_string();
    ensure!(!status.contains("StateCheckFailed"), "{status}");
    let sidecar = agent.sidecar_pid.context("find the sidecar")?.try_into()?;
    measured.details.push(format!("{:.0} MB", usage::mb(usage::peak_resident_kib(sidecar)?)));
    report.add(title, "`sha256sum`", Quantity::Time, &[Row { build: "Decree", measured, baseline }])
}

fn start(decree: &Path, directory: &Path) -> Result<Session> {
    let engine = directory.join("engine.json").display().to_string();
    fs::write(&engine, manifest().to_string())?;
    let program = std::env::current_exe()?.display().to_string();
    let arguments =
        ["--agents=1", "-f", &engine, "--", &program, "--serve", "{port}", "--directory", "{dir}"];
    Session::start(decree, &directory.join("state"), &arguments, false)
}

fn manifest() -> Value {
    json!({
        "apiVersion": "decree.dev/v1alpha1",
        "kind": "DecisionEngine",
        "metadata": {"name": "bench"},
        "spec": {
            "consensusGroup": {"name": "bench"},
            "snapshots": {},
            "agents": [{
                "class": "bench",
                "app": {"port": 8080, "volumeCheck": {"every": "1s", "underLoad": true}},
                "snapshot": {"volume": {"name": "data"}},
                "replicate": {"rules": [{"methods": ["POST"], "pathPrefix": "/"}]},
            }],
        },
    })
}

fn slowest_write(front: &Client) -> Result<Duration> {
    let began = Instant::now();
    let mut slowest = Duration::ZERO;
    while began.elapsed() < WRITE_TIME {
        let request = Request::post_token("/", &uuid::Uuid::new_v4().to_string());
        let sent = Instant::now();
        front.send_acknowledged(&request, TIMEOUT)?;
        slowest = slowest.max(sent.elapsed());
        std::thread::sleep(WRITE_INTERVAL);
    }
    Ok(slowest)
}

fn hash(path: &Path) -> Result<Duration> {
    let started = Instant::now();
    install::check(Command::new("sha256sum").arg(path).stdout(Stdio::null()), "sha256sum")?;
    Ok(started.elapsed())
}
