//! Export benchmark: the time and memory of an export and of an import, for a large volume and for a long log.
//!
//! `cargo bench -p decree-e2e --bench export` runs `decree dev` with one agent on loopback, and needs up to eight times
//! the largest state on disk. Pass `-- --decree PATH` for another binary, which is the sidecar too.

#[path = "../../operator/cli/examples/quickstart/session.rs"]
#[allow(dead_code)] // the quickstart uses the rest
mod session;

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Parser;
use decree_bench::counter;
use decree_bench::dev_arguments::DevArguments;
use decree_e2e::client::{Client, Request};
use decree_e2e::install;
use decree_e2e::util::{usage, wait};
use serde_json::{Value, json};

use session::{Agent, Session};

const COMMAND_BYTES: usize = 4096;
const CLIENTS: usize = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(900);
/// The name of the file with the data.
const DATA: &str = "data";

/// Benchmarks exports and imports against copying and hashing the same data.
#[derive(Debug, Parser)]
struct Arguments {
    /// The sizes of the volume, in MiB
    #[arg(long, value_delimiter = ',', default_value = "100,1024")]
    state_mib: Vec<u64>,
    /// The total size of the log's commands, in MiB
    #[arg(long, default_value_t = 100)]
    log_mib: usize,
    #[command(flatten)]
    dev: DevArguments,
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
    println!("| Data | Work | Time | Peak memory of `decree` | Peak memory of the sidecar |");
    println!("| --- | --- | --- | --- | --- |");
    arguments.state_mib.iter().try_for_each(|mebibytes| volume(&decree, *mebibytes))?;
    log(&decree, arguments.log_mib)
}

/// Measures a snapshot of a volume with incompressible content.
fn volume(decree: &Path, mebibytes: u64) -> Result<()> {
    let case = Case::new(decree, format!("Volume, {mebibytes} MiB"), true)?;
    let (session, agent) = case.start(&[])?;
    let data = directory(&agent)?.join(DATA);
    io::copy(&mut File::open("/dev/urandom")?.take(mebibytes << 20), &mut File::create(&data)?)?;
    let hash = case.copy_and_hash(&data)?;
    session.write("POST", "/", "first", "")?;
    let snapshot = Request { method: "POST", path: "/v1/snapshots".into(), ..Request::default() };
    Client::new(format!("http://{}", agent.api)).send_acknowledged(&snapshot, TIMEOUT)?;
    wait::until("a snapshot", TIMEOUT, || {
        Ok((agent.status()?["snapshots"]["newest"]["bytes"].as_u64() >= Some(mebibytes << 20)).then_some(()))
    })?;
    let (_session, agent) = case.export_and_import(session, &agent)?;
    ensure!(sha256(&directory(&agent)?.join(DATA))? == hash, "the imported file differs");
    Ok(())
}

/// Measures a log without snapshots. Its commands are random bytes in Base64.
fn log(decree: &Path, mebibytes: usize) -> Result<()> {
    let case = Case::new(decree, format!("Log, {mebibytes} MiB"), false)?;
    let mut random = vec![0; (mebibytes << 20) / 4 * 3];
    File::open("/dev/urandom")?.read_exact(&mut random)?;
    let text = STANDARD.encode(random);
    let data = case.path(DATA);
    fs::write(&data, &text)?;
    case.copy_and_hash(&data)?;
    let (session, agent) = case.start(&[])?;
    let commands = text.len() / COMMAND_BYTES;
    let text = text.as_str();
    let url = session.url.as_str();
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
        clients.into_iter().try_for_each(|client| client.join().map_err(|_| anyhow!("a client panicked"))?)
    })?;
    let (_session, agent) = case.export_and_import(session, &agent)?;
    let found = agent.get("/")?;
    ensure!(found["commands"] == commands, "{found} after importing {commands} commands");
    Ok(())
}

/// One kind and size of data. Its files are deleted on drop.
struct Case<'a> {
    decree: &'a Path,
    name: String,
    files: tempfile::TempDir,
}

impl<'a> Case<'a> {
    fn new(decree: &'a Path, name: String, has_volume: bool) -> Result<Self> {
        let rules = json!([{"methods": ["POST"], "pathPrefix": "/"}]);
        let class = json!({"class": "bench", "app": {"port": 8080}, "replicate": {"rules": rules}});
        let mut spec = json!({"consensusGroup": {"name": "bench"}, "agents": [class]});
        if has_volume {
            spec["snapshots"] = json!({});
            spec["agents"][0]["snapshot"] = json!({"volume": {"name": "data"}});
        }
        let engine = json!({
            "apiVersion": "decree.dev/v1alpha1",
            "kind": "DecisionEngine",
            "metadata": {"name": "bench"},
            "spec": spec,
        });
        let case = Self { decree, name, files: tempfile::tempdir()? };
        fs::write(case.path("engine.json"), engine.to_string())?;
        Ok(case)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    /// Starts `decree dev` with further arguments, and waits until it is ready.
    fn start(&self, arguments: &[&str]) -> Result<(Session, Agent)> {
        let [engine, program] =
            [self.path("engine.json"), std::env::current_exe()?].map(|path| path.display().to_string());
        let options = ["--agents=1", "--start-timeout=900", "-f", &engine];
        let command = ["--", &program, "--serve", "{port}", "--directory", "{dir}"];
        let arguments = [arguments, &options[..], &command[..]].concat();
        let mut session = Session::spawn(self.decree, &self.path("state"), &arguments, false)?;
        // An import can take longer than the session waits.
        wait::until_every(POLL_INTERVAL, "decree dev to be ready", TIMEOUT, || {
            Ok((session.output().contains("ready on ") || session.process.try_wait()?.is_some())
                .then_some(()))
        })
        .with_context(|| session.output())?;
        let session = session.ready()?;
        let agent = session.agents()?.pop().context("find the agent")?;
        Ok((session, agent))
    }

    /// Measures the baseline, and returns the hash of `data`.
    fn copy_and_hash(&self, data: &Path) -> Result<String> {
        File::open(data)?.sync_all()?;
        let copy = self.path("copy");
        let started = Instant::now();
        install::check(Command::new("cp").arg("--reflink=never").arg(data).arg(&copy), "cp")?;
        File::open(&copy)?.sync_all()?;
        let hash = sha256(&copy)?;
        println!("| {} | `cp`, `fsync` and `sha256sum` | {:.1?} | | |", self.name, started.elapsed());
        fs::remove_file(copy)?;
        Ok(hash)
    }

    /// Exports the running engine, deletes it, and starts another from the export.
    fn export_and_import(&self, source: Session, agent: &Agent) -> Result<(Session, Agent)> {
        let file = self.path("bench.decree");
        let sidecar = sidecar_pid(agent)?;
        // This resets the peak, which so far is that of the preparation.
        fs::write(format!("/proc/{sidecar}/clear_refs"), "5")?;
        let mut export = Command::new(self.decree);
        export.args(["export", "--state-dir"]).arg(self.path("state")).arg("-o").arg(&file);
        let started = Instant::now();
        let peak = run_for_peak(&mut export)?;
        self.report("Export", started, peak, sidecar)?;
        drop(source);
        fs::remove_dir_all(self.path("state"))?;

        let started = Instant::now();
        let (session, agent) = self.start(&["--from", &file.display().to_string()])?;
        let peak = usage::peak_resident_kib(session.process.id())?;
        self.report("Import until ready", started, peak, sidecar_pid(&agent)?)?;
        Ok((session, agent))
    }

    fn report(&self, work: &str, started: Instant, decree_kib: u64, sidecar: u32) -> Result<()> {
        let took = started.elapsed();
        let sidecar = usage::mb(usage::peak_resident_kib(sidecar)?);
        println!(
            "| {} | {work} | {took:.1?} | {:.0} MB | {sidecar:.0} MB |",
            self.name,
            usage::mb(decree_kib)
        );
        Ok(())
    }
}

/// Runs a command, and returns its peak resident memory in KiB at the last poll before its exit.
fn run_for_peak(command: &mut Command) -> Result<u64> {
    let errors = tempfile::NamedTempFile::new()?;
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

fn sha256(file: &Path) -> Result<String> {
    let output = Command::new("sha256sum").stdin(File::open(file)?).output()?;
    ensure!(output.status.success(), "sha256sum: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
