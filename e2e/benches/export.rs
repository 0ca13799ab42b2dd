//! Export benchmark: the time and memory of an export and of an import, for a large volume and for a long log.
//!
//! `cargo bench -p decree-e2e --bench export` runs `decree dev` with one agent on loopback, and needs up to eight times
//! the largest state on disk for each build. Pass `-- --decree PATH` for another binary, which is the sidecar too.

#[path = "../../operator/cli/examples/quickstart/session.rs"]
#[allow(dead_code)] // the quickstart uses the rest
mod session;

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Parser;
use decree_bench::builds::Build;
use decree_bench::counter;
use decree_bench::dev_arguments::DevBuildArguments;
use decree_bench::numbers::time;
use decree_bench::report::{Report, Row, Series};
use decree_bench::results::Quantity;
use decree_bench::rounds::{Turn, turns};
use decree_e2e::client::{Client, Request};
use decree_e2e::install;
use decree_e2e::util::{usage, wait};
use serde_json::{Value, json};
use tempfile::{NamedTempFile, TempDir};

use session::{Agent, Session};

const COMMAND_BYTES: usize = 4096;
const CLIENTS: usize = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(900);
/// The name of the file with the data.
const DATA: &str = "data";
/// The name of an engine's state directory.
const STATE: &str = "state";

/// Benchmarks exports and imports against copying and hashing the same data.
#[derive(Debug, Parser)]
#[command(mut_arg("rounds", |rounds| rounds.default_value("3")))]
struct Arguments {
    /// The sizes of the volume, in MiB
    #[arg(long, value_delimiter = ',', default_value = "100,1024")]
    state_mib: Vec<u64>,
    /// The total size of the log's commands, in MiB. 0 skips the log
    #[arg(long, default_value_t = 100)]
    log_mib: usize,
    #[command(flatten)]
    builds: DevBuildArguments,
    #[command(flatten)]
    report: Report,
    /// The application's directory
    #[arg(long, hide = true, default_value = ".")]
    directory: PathBuf,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let Some(port) = arguments.builds.dev.serve {
        return counter::serve(port, &arguments.directory);
    }
    let builds = arguments.builds.resolve()?;
    for mebibytes in arguments.state_mib {
        let title = format!("a {mebibytes} MiB volume");
        measure(&title, &Data::volume(mebibytes)?, &builds, &arguments.report)?;
    }
    if arguments.log_mib > 0 {
        let title = format!("a {} MiB log", arguments.log_mib);
        measure(&title, &Data::log(arguments.log_mib)?, &builds, &arguments.report)?;
    }
    Ok(())
}

/// In its turn, a build exports its engine and imports the file into a new one.
fn measure(title: &str, data: &Data, builds: &[Build], report: &Report) -> Result<()> {
    let sources = builds.iter().map(|build| data.start_engine(build)).collect::<Result<Vec<_>>>()?;
    let mut baseline = Series::default();
    let mut exports = vec![Vec::new(); builds.len()];
    let mut imports = vec![Vec::new(); builds.len()];
    for turn in turns(report.rounds, builds.len()) {
        match turn {
            Turn::Baseline => baseline.values.push(copy_and_hash(data.file.path())?.as_secs_f64()),
            Turn::Build(n) => {
                let directory = tempfile::tempdir()?;
                let file = directory.path().join("bench.decree");
                exports[n].push(export(&builds[n].program, &sources[n], &file)?);
                imports[n].push(import(&builds[n].program, data, &file)?);
            }
        }
    }
    for (work, costs) in [("Export", exports), ("Import", imports)] {
        let rows: Vec<_> = builds
            .iter()
            .zip(costs)
            .map(|(build, costs)| Row {
                build: &build.name,
                measured: series(&costs),
                baseline: baseline.clone(),
            })
            .collect();
        report.add(&format!("{work} of {title}"), "Copy and hash", Quantity::Time, &rows)?;
    }
    Ok(())
}

/// The content of a volume, or the commands of a log without snapshots.
struct Data {
    file: NamedTempFile,
    bytes: u64,
    is_volume: bool,
}

impl Data {
    /// Incompressible bytes.
    fn volume(mebibytes: u64) -> Result<Self> {
        let mut file = NamedTempFile::new()?;
        let bytes = io::copy(&mut File::open("/dev/urandom")?.take(mebibytes << 20), &mut file)?;
        Ok(Self { file, bytes, is_volume: true })
    }

    /// Random bytes in Base64.
    fn log(mebibytes: usize) -> Result<Self> {
        let mut random = vec![0; (mebibytes << 20) / 4 * 3];
        File::open("/dev/urandom")?.read_exact(&mut random)?;
        let file = NamedTempFile::new()?;
        fs::write(&file, STANDARD.encode(random))?;
        Ok(Self { file, bytes: u64::try_from(mebibytes << 20)?, is_volume: false })
    }

    /// Starts an engine that holds this data.
    fn start_engine(&self, build: &Build) -> Result<Engine> {
        let engine = Engine::start(&build.program, self.is_volume, &[])?;
        if self.is_volume {
            fs::copy(&self.file, directory(&engine.agent)?.join(DATA))?;
            let took = engine.save_snapshot(self.bytes)?;
            eprintln!("{} saved the snapshot in {}", build.name, time(took.as_secs_f64()));
        } else {
            engine.send_commands(&fs::read_to_string(&self.file)?)?;
        }
        Ok(engine)
    }

    /// Fails unless the agent's application has this data.
    fn verify(&self, agent: &Agent) -> Result<()> {
        if self.is_volume {
            let imported = directory(agent)?.join(DATA);
            return install::check(Command::new("cmp").arg(self.file.path()).arg(imported), "cmp");
        }
        let commands = self.bytes / COMMAND_BYTES as u64;
        let found = agent.get("/")?;
        ensure!(found["commands"] == commands, "{found} after importing {commands} commands");
        Ok(())
    }
}

/// A running `decree dev`. Its files are deleted on drop.
struct Engine {
    session: Session,
    agent: Agent,
    files: TempDir,
}

impl Engine {
    /// Starts `decree dev` with further arguments, and waits until it is ready.
    fn start(decree: &Path, has_volume: bool, arguments: &[&str]) -> Result<Self> {
        let files = tempfile::tempdir()?;
        let [engine, program] = [files.path().join("engine.json"), std::env::current_exe()?]
            .map(|path| path.display().to_string());
        fs::write(&engine, manifest(has_volume).to_string())?;
        let options = ["--agents=1", "--start-timeout=900", "-f", &engine];
        let command = ["--", &program, "--serve", "{port}", "--directory", "{dir}"];
        let arguments = [arguments, &options[..], &command[..]].concat();
        let mut session = Session::spawn(decree, &files.path().join(STATE), &arguments, false)?;
        // An import can take longer than the session waits.
        wait::until_every(POLL_INTERVAL, "decree dev to be ready", TIMEOUT, || {
            Ok((session.output().contains("ready on ") || session.process.try_wait()?.is_some())
                .then_some(()))
        })
        .with_context(|| session.output())?;
        let session = session.ready()?;
        let agent = session.agents()?.pop().context("find the agent")?;
        Ok(Self { session, agent, files })
    }

    fn save_snapshot(&self, bytes: u64) -> Result<Duration> {
        self.session.write("POST", "/", "first", "")?;
        let started = start_timer();
        let headers = vec![("authorization", self.agent.authorization.clone())];
        let snapshot =
            Request { method: "POST", path: "/v1/snapshots".into(), headers, ..Request::default() };
        Client::new(format!("http://{}", self.agent.api)).send_acknowledged(&snapshot, TIMEOUT)?;
        wait::until("a snapshot", TIMEOUT, || {
            let saved = self.agent.status()?["snapshots"]["newest"]["bytes"].as_u64();
            Ok((saved >= Some(bytes)).then(|| started.elapsed()))
        })
    }

    fn send_commands(&self, text: &str) -> Result<()> {
        let commands = text.len() / COMMAND_BYTES;
        let url = self.session.url.as_str();
        let write = move |client: usize| -> Result<()> {
            let front = Client::new(url);
            (client..commands).step_by(CLIENTS).try_for_each(|number| {
                let body = text[number * COMMAND_BYTES..][..COMMAND_BYTES].to_owned();
                let request = Request { body, ..Request::post_token("/", &number.to_string()) };
                front.send_acknowledged(&request, TIMEOUT).map(drop)
            })
        };
        std::thread::scope(|scope| {
            let clients: Vec<_> = (0..CLIENTS).map(|client| scope.spawn(move || write(client))).collect();
            clients
                .into_iter()
                .try_for_each(|client| client.join().map_err(|_| anyhow!("a client panicked"))?)
        })
    }
}

fn manifest(has_volume: bool) -> Value {
    let rules = json!([{"methods": ["POST"], "pathPrefix": "/"}]);
    let class = json!({"class": "bench", "app": {"port": 8080}, "replicate": {"rules": rules}});
    let mut spec = json!({"consensusGroup": {"name": "bench"}, "agents": [class]});
    if has_volume {
        spec["snapshots"] = json!({});
        spec["agents"][0]["snapshot"] = json!({"volume": {"name": "data"}});
    }
    json!({
        "apiVersion": "decree.dev/v1alpha1",
        "kind": "DecisionEngine",
        "metadata": {"name": "bench"},
        "spec": spec,
    })
}

/// The time and the peak memory of one export or import.
#[derive(Clone)]
struct Cost {
    time: Duration,
    decree_kib: u64,
    sidecar_kib: u64,
}

fn series(costs: &[Cost]) -> Series {
    let decree = usage::mb(costs.iter().map(|cost| cost.decree_kib).max().unwrap_or_default());
    let sidecar = usage::mb(costs.iter().map(|cost| cost.sidecar_kib).max().unwrap_or_default());
    Series {
        values: costs.iter().map(|cost| cost.time.as_secs_f64()).collect(),
        details: vec![format!("{decree:.0} MB"), format!("{sidecar:.0} MB")],
    }
}

/// First writes all dirty pages, so that a measurement does not wait for those of the previous one.
fn start_timer() -> Instant {
    rustix::fs::sync();
    Instant::now()
}

/// Measures the baseline.
fn copy_and_hash(data: &Path) -> Result<Duration> {
    let directory = tempfile::tempdir()?;
    let copy = directory.path().join(DATA);
    let started = start_timer();
    run_for_peak(Command::new("cp").arg("--reflink=never").arg(data).arg(&copy))?;
    File::open(&copy)?.sync_all()?;
    run_for_peak(Command::new("sha256sum").arg(&copy))?;
    Ok(started.elapsed())
}

fn export(decree: &Path, source: &Engine, file: &Path) -> Result<Cost> {
    let sidecar = sidecar_pid(&source.agent)?;
    // This resets the peak, which so far is that of earlier work.
    fs::write(format!("/proc/{sidecar}/clear_refs"), "5")?;
    let mut export = Command::new(decree);
    export.args(["export", "--state-dir"]).arg(source.files.path().join(STATE)).arg("-o").arg(file);
    let started = start_timer();
    let decree_kib = run_for_peak(&mut export)?;
    Ok(Cost { time: started.elapsed(), decree_kib, sidecar_kib: usage::peak_resident_kib(sidecar)? })
}

/// Measures the time until a new engine is ready, and stops it again.
fn import(decree: &Path, data: &Data, file: &Path) -> Result<Cost> {
    let started = start_timer();
    let engine = Engine::start(decree, data.is_volume, &["--from", &file.display().to_string()])?;
    let cost = Cost {
        time: started.elapsed(),
        decree_kib: usage::peak_resident_kib(engine.session.process.id())?,
        sidecar_kib: usage::peak_resident_kib(sidecar_pid(&engine.agent)?)?,
    };
    data.verify(&engine.agent)?;
    Ok(cost)
}

/// Runs a command, and returns its peak resident memory in KiB at the last poll before its exit.
fn run_for_peak(command: &mut Command) -> Result<u64> {
    let errors = NamedTempFile::new()?;
    let mut process = command.stdout(Stdio::null()).stderr(errors.reopen()?).spawn()?;
    let mut peak = 0;
    let status = wait::until_every(POLL_INTERVAL, "the command to exit", TIMEOUT, || {
        peak = usage::peak_resident_kib(process.id()).unwrap_or(peak);
        Ok(process.try_wait()?)
    });
    if status.is_err() {
        process.kill()?;
    }
    ensure!(status?.success(), "{command:?}: {}", fs::read_to_string(errors.path())?);
    Ok(peak)
}

fn sidecar_pid(agent: &Agent) -> Result<u32> {
    Ok(agent.sidecar_pid.context("find the sidecar")?.try_into()?)
}

/// The application's volume.
fn directory(agent: &Agent) -> Result<PathBuf> {
    let state: Value = agent.get("/")?;
    state["directory"].as_str().map(PathBuf::from).context("find the application's directory")
}
