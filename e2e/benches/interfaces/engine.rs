//! A run of `decree dev` with a log and a state of a given size.

use std::fs::{self, File};
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fmt};

use anyhow::{Context, Result, ensure};
use decree_bench::http::{HttpConnection, json_payload, with_json};
use decree_bench::rounds::PAYLOAD;
use decree_e2e::util::wait;
use hyper::Request;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinSet;

use crate::session::{Agent, Session};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(1800);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(5);
const CLIENTS: usize = 64;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(crate) commands: usize,
    /// `None` for a class without snapshots.
    pub(crate) state_mib: Option<u64>,
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.state_mib {
            Some(mebibytes) => write!(f, "{mebibytes} MiB of state"),
            None => write!(f, "{} commands", self.commands),
        }
    }
}

pub(crate) struct Engine {
    pub(crate) session: Session,
    pub(crate) agent: Agent,
    pub(crate) decree: PathBuf,
    pub(crate) size: Size,
    /// Has `engine.json`, and the state directory `.decree`.
    pub(crate) files: TempDir,
}

/// The application's command line, from the `--` on.
pub(crate) fn application() -> Result<Vec<String>> {
    let program = env::current_exe()?.display().to_string();
    Ok(["--", &program, "--serve", "{port}", "--directory", "{dir}"].map(str::to_owned).into())
}

/// Starts `decree dev` with the manifest in `files`, and waits until it is ready.
pub(crate) fn start(decree: &Path, files: &Path, state: &str, options: &[&str]) -> Result<Session> {
    let manifest = files.join("engine.json").display().to_string();
    let application = application()?;
    let mut arguments = vec!["--agents=1", "--start-timeout=1800", "-f", &manifest];
    arguments.extend(options.iter().copied().chain(application.iter().map(String::as_str)));
    let mut session = Session::spawn(decree, &files.join(state), &arguments, false)?;
    wait::until_every(POLL_INTERVAL, "decree dev to be ready", TIMEOUT, || {
        Ok((session.output().contains("ready on ") || session.process.try_wait()?.is_some()).then_some(()))
    })?;
    session.ready()
}

impl Engine {
    pub(crate) fn filled(decree: &Path, size: Size) -> Result<Self> {
        let files = tempfile::tempdir()?;
        fs::write(files.path().join("engine.json"), manifest(size).to_string())?;
        let session = start(decree, files.path(), ".decree", &[])?;
        let agent = session.agents()?.pop().context("find the agent")?;
        if let Some(mebibytes) = size.state_mib {
            let directory = agent.get("/")?["directory"].take();
            let path = Path::new(directory.as_str().context("find the volume")?).join("data");
            io::copy(&mut File::open("/dev/urandom")?.take(mebibytes << 20), &mut File::create(path)?)?;
        }
        let listed: Value = serde_json::from_slice(&fs::read(files.path().join(".decree/agents.json"))?)?;
        let proxy = listed[0]["proxy"].as_str().context("find the proxy")?.parse()?;
        // `decree dev` would fetch every outcome.
        let dev = Pid::from_child(&session.process);
        kill_process(dev, Signal::STOP)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let written = runtime.block_on(write(proxy, size.commands));
        kill_process(dev, Signal::CONT)?;
        written.map(|()| Self { session, agent, decree: decree.to_owned(), size, files })
    }
}

/// Sends commands with the IDs `c0`, `c1` and so on.
async fn write(proxy: SocketAddr, commands: usize) -> Result<()> {
    let client = async move |first| {
        let mut connection = HttpConnection::connect(proxy).await?;
        for number in (first..commands).step_by(CLIENTS) {
            let request =
                Request::post(format!("/orders/{number}")).header("idempotency-key", format!("c{number}"));
            let status = connection.send(with_json(request, json_payload(PAYLOAD))?).await?;
            ensure!(status == 200, "command {number} got status {status}");
        }
        Ok(())
    };
    let clients: JoinSet<_> = (0..CLIENTS).map(|first| async move { client(first).await }).collect();
    clients.join_all().await.into_iter().collect()
}

fn manifest(size: Size) -> Value {
    let rules = json!([{"methods": ["POST"], "pathPrefix": "/"}]);
    let class = json!({"class": "bench", "app": {"port": 8080}, "replicate": {"rules": rules}});
    let mut spec = json!({"consensusGroup": {"name": "bench"}, "agents": [class]});
    if size.state_mib.is_some() {
        spec["snapshots"] = json!({"eraseAfter": "720h"});
        spec["agents"][0]["snapshot"] = json!({"volume": {"name": "data"}});
    }
    json!({
        "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": "bench"}, "spec": spec,
    })
}
