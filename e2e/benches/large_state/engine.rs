//! A run of `decree dev` that behaves as an engine on a cluster does.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::util::usage::Usage;
use decree_e2e::util::wait;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::session::{Agent, Session, client, until};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(900);
/// Pacing can put an hour between two snapshots.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(3600).saturating_add(TIMEOUT);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MIGRATION: &str = "migration";
/// The sidecars are idle once they use less than a quarter of a core for this long.
const IDLE_TIME: Duration = Duration::from_secs(1);

pub(crate) struct Engine {
    pub(crate) session: Session,
    files: tempfile::TempDir,
}

impl Engine {
    pub(crate) fn start(decree: &Path, template: &Path, manifest: &Value, verbose: bool) -> Result<Self> {
        let files = tempfile::tempdir()?;
        let paths = [
            files.path().join("engine.json"),
            std::env::current_exe()?,
            template.to_owned(),
            files.path().join(MIGRATION),
        ];
        let [file, program, template, migration] = paths.map(|path| path.display().to_string());
        fs::write(&file, manifest.to_string())?;
        let timeout = format!("--start-timeout={}", TIMEOUT.as_secs());
        let arguments = [
            "-f",
            &file,
            &timeout,
            "--",
            &program,
            "--serve",
            "{port}",
            "--template",
            &template,
            "--migration",
            &migration,
        ];
        let mut session = Session::spawn(decree, &files.path().join("state"), &arguments, verbose)?;
        wait::until("decree dev to start", TIMEOUT, || {
            let has_exited = session.process.try_wait()?.is_some();
            Ok((has_exited || session.output().contains("ready on ")).then_some(()))
        })?;
        Ok(Self { session: session.ready()?, files })
    }

    /// Applications that start once this file exists migrate their database.
    pub(crate) fn migration(&self) -> PathBuf {
        self.files.path().join(MIGRATION)
    }

    pub(crate) fn directory(&self, agent: &Agent) -> PathBuf {
        self.files.path().join("state").join(&agent.name)
    }

    /// The base URL of each sidecar's proxy.
    pub(crate) fn proxies(&self) -> Result<Vec<String>> {
        let agents: Vec<Value> =
            serde_json::from_slice(&fs::read(self.files.path().join("state/agents.json"))?)?;
        let url = |agent: &Value| Some(format!("http://{}", agent["proxy"].as_str()?));
        agents.iter().map(url).collect::<Option<_>>().context("find the proxies")
    }

    /// The process IDs of the running sidecars.
    pub(crate) fn sidecars(&self) -> Result<Vec<u32>> {
        Ok(self
            .session
            .agents()?
            .iter()
            .filter_map(|agent| agent.sidecar_pid)
            .map(i32::unsigned_abs)
            .collect())
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.session.process), signal)?)
    }

    /// Suspends `decree dev` itself, which compares the copies' responses.
    pub(crate) fn without_comparisons(&self, work: impl FnOnce() -> Result<()>) -> Result<()> {
        self.signal(Signal::STOP)?;
        let result = work();
        self.signal(Signal::CONT)?;
        result
    }

    /// Returns the snapshot's position, once every agent has it.
    pub(crate) fn take_snapshot(&self) -> Result<u64> {
        let agent = self.session.agents()?.pop().context("find an agent")?;
        let mut response = client()
            .post(format!("http://{}/v1/snapshots", agent.api))
            .header("authorization", &agent.authorization)
            .send_empty()?;
        let body: Value = response.body_mut().read_json()?;
        self.wait_for_snapshot(
            body["position"].as_u64().with_context(|| format!("ask for a snapshot: {body}"))?,
        )
    }

    /// Waits until every agent has a snapshot at `position` or later, and returns its position.
    pub(crate) fn wait_for_snapshot(&self, position: u64) -> Result<u64> {
        let agents = self.session.agents()?;
        wait::until_every(POLL_INTERVAL, "a snapshot", SNAPSHOT_TIMEOUT, || {
            let mut common = u64::MAX;
            for agent in &agents {
                let status = agent.status()?;
                common =
                    common.min(status["snapshots"]["newest"]["position"].as_u64().context("no snapshot")?);
                ensure!(common >= position, "{}: {}", status["snapshots"], status["troubles"]);
            }
            Ok(Some(common))
        })
    }

    /// Lets the work of one measurement end before the next begins.
    pub(crate) fn wait_until_idle(&self) -> Result<()> {
        wait::until_every(POLL_INTERVAL, "idle sidecars", TIMEOUT, || {
            rustix::fs::sync();
            let usages = self.sidecars()?.into_iter().map(Usage::of).collect::<Result<Vec<_>>>()?;
            std::thread::sleep(IDLE_TIME);
            let used = usages.iter().map(Usage::cpu_time).sum::<Result<Duration>>()?;
            Ok((used < IDLE_TIME / 4).then_some(()))
        })
    }
}

impl Drop for Engine {
    /// Repeats the signal, which cancels the final snapshot.
    fn drop(&mut self) {
        let _ = until("decree dev to exit", || {
            self.signal(Signal::INT)?;
            Ok(self.session.process.try_wait()?)
        });
    }
}

pub(crate) fn manifest(every_commands: u64, pin_sqlite: bool) -> Value {
    let mut class = json!({
        "class": "bench",
        "app": {"port": 8080, "volumeCheck": {}},
        "replicate": {"rules": [{"methods": ["POST"], "pathPrefix": "/"}]},
        "snapshot": {"volume": {"name": "data"}},
        "rollout": {"strategy": "Handover", "timeout": "10m"},
    });
    if pin_sqlite {
        class["snapshot"]["volume"]["pinSqlite"] = json!(true);
    }
    let snapshots = json!({"everyCommands": every_commands});
    json!({
        "apiVersion": "decree.dev/v1alpha1",
        "kind": "DecisionEngine",
        "metadata": {"name": "bench"},
        "spec": {"consensusGroup": {"name": "bench"}, "snapshots": snapshots, "agents": [class]},
    })
}
