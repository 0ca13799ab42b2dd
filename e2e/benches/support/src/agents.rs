//! A static group of sidecars on loopback, each with an Open Policy Agent.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use decree_e2e::client::Client;
use decree_e2e::fixtures::s3::ACCESS_KEY;
use decree_e2e::parts::Release;
use decree_e2e::util::wait;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::builds::{Build, PREVIOUS};
use crate::ca::CertificateAuthority;
use crate::config::{config, install, peer, pod};
use crate::ports::free_address;

pub const TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const LISTENERS: [&str; 4] = ["api", "health", "replicate", "peers"];

#[derive(Debug)]
pub struct Programs {
    /// The name of the sidecar's build.
    pub name: String,
    pub sidecar: PathBuf,
    pub opa: PathBuf,
    /// It is the previous release, which needs an older configuration.
    pub is_previous: bool,
}

impl Programs {
    pub fn of_each(builds: Vec<Build>, opa: &Path) -> Vec<Self> {
        builds
            .into_iter()
            .map(|Build { name, program }| Self {
                is_previous: name == PREVIOUS,
                name,
                sidecar: program,
                opa: opa.to_owned(),
            })
            .collect()
    }
}

/// A child process that is killed on drop.
#[derive(Debug)]
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[derive(Debug)]
pub struct Agents<'a> {
    programs: &'a Programs,
    all: Vec<Agent>,
    has_volume: bool,
    directory: TempDir,
    /// The number of pods started so far, which serves as the next pod's UID.
    pods: usize,
}

#[derive(Debug)]
struct Agent {
    /// The sidecar and the application.
    processes: Vec<Process>,
    /// The ports of [`LISTENERS`], then the application's.
    ports: Vec<u16>,
}

pub fn free_port() -> Result<u16> {
    Ok(free_address()?.port())
}

pub fn opa_command(program: &Path, port: u16) -> Command {
    let mut opa = Command::new(program);
    opa.args(["run", "--server", "--skip-version-check", "--log-level=error"]);
    opa.arg(format!("--addr=127.0.0.1:{port}")).stderr(Stdio::null());
    opa
}

impl<'a> Agents<'a> {
    /// `snapshots` is that section of the sidecar configuration, or null.
    pub fn start(programs: &'a Programs, count: usize, snapshots: Value) -> Result<Self> {
        Self::start_with(programs, count, snapshots, |_| {})
    }

    /// Like [`Self::start`], and lets `edit` change the log's settings.
    pub fn start_with(
        programs: &'a Programs,
        count: usize,
        snapshots: Value,
        edit: fn(&mut Value),
    ) -> Result<Self> {
        let agent = |_| {
            Ok(Agent { processes: Vec::new(), ports: (0..5).map(|_| free_port()).collect::<Result<_>>()? })
        };
        let all = (0..count).map(agent).collect::<Result<Vec<_>>>()?;
        let member = |(n, agent): (usize, &Agent)| json!({"pod": pod(n), "address": format!("127.0.0.1:{}", agent.ports[3])});
        let members: Vec<Value> = all.iter().enumerate().map(member).collect();
        let has_volume = snapshots["sources"]["bench"]["volume"].is_object();
        let mut agents = Self { programs, all, has_volume, directory: tempfile::tempdir()?, pods: 0 };
        let authority = CertificateAuthority::new()?;
        for n in 0..count {
            let mut config = config(&members, SocketAddr::from(([127, 0, 0, 1], agents.all[n].ports[4])));
            let rule = json!({"methods": ["PUT"], "pathPrefix": "/v1/data/"});
            config["classes"][0]["mode"] = json!({"replicate": {"rules": [rule]}});
            if programs.is_previous {
                // Its defaults.
                config["classes"][0]["mode"]["replicate"]["reads"] = json!("Local");
                config["level"] = json!(Release::PREVIOUS.level);
                config["group"]["fixed"]["settings"]["level"] = json!(Release::PREVIOUS.level);
            }
            if !snapshots.is_null() {
                config["snapshots"] = snapshots.clone();
            }
            edit(&mut config["group"]["fixed"]["settings"]);
            install(&agents.directory(n), &config, &authority, &peer(n))?;
            std::fs::create_dir(agents.volume(n))?;
            agents.spawn(n)?;
        }
        (0..count).try_for_each(|n| agents.wait(n, "readiness", |status| status["ready"] == true))?;
        agents.wait_for_voters().map(|()| agents)
    }

    fn spawn(&mut self, n: usize) -> Result<()> {
        let ports = &self.all[n].ports;
        let mut sidecar = Command::new(&self.programs.sidecar);
        sidecar
            .env_clear()
            .envs(ACCESS_KEY)
            .env("DECREE_POD", pod(n))
            .env("DECREE_POD_UID", self.pods.to_string());
        if !self.has_volume {
            sidecar.env("DECREE_RESTART", "Container").env("DECREE_STATE_IN_MEMORY", "true");
        }
        for flag in ["document", "state", "run"].into_iter().chain(self.has_volume.then_some("volume")) {
            sidecar.arg(format!("--{flag}")).arg(self.directory(n).join(flag));
        }
        sidecar.args(LISTENERS.iter().zip(ports).map(|(flag, port)| format!("--{flag}=127.0.0.1:{port}")));
        let mut opa = opa_command(&self.programs.opa, ports[4]);
        self.all[n].processes = vec![Process(sidecar.stdout(Stdio::null()).spawn()?), Process(opa.spawn()?)];
        self.pods += 1;
        Ok(())
    }

    /// Starts a new pod in place of agent `n`, and returns the time until it is ready. Its disk is empty, unless it
    /// has the only copy of the log. `observe` gets each status of the starting agent.
    pub fn replace(&mut self, n: usize, observe: impl Fn(&Value)) -> Result<Duration> {
        self.all[n].processes.clear();
        if self.count() > 1 {
            std::fs::remove_dir_all(self.directory(n).join("state"))?;
            std::fs::create_dir(self.directory(n).join("state"))?;
        }
        let started = Instant::now();
        self.spawn(n)?;
        self.wait(n, "readiness", |status| {
            observe(status);
            status["ready"] == true
        })?;
        let took = started.elapsed();
        self.wait_for_voters().map(|()| took)
    }

    fn wait_for_voters(&self) -> Result<()> {
        let is_settled = |status: &Value| {
            let members = status["group"]["members"].as_array().map(Vec::as_slice).unwrap_or_default();
            members.len() == self.count() && members.iter().all(|member| member["voter"] == true)
        };
        (0..self.count()).try_for_each(|n| self.wait(n, "a complete group", is_settled))
    }

    /// Waits until the agent's `/status` satisfies `holds`.
    pub fn wait(&self, n: usize, what: &str, holds: impl Fn(&Value) -> bool) -> Result<()> {
        wait::until_every(POLL_INTERVAL, what, TIMEOUT, || Ok(holds(&self.status(n)?).then_some(())))
    }

    pub fn status(&self, n: usize) -> Result<Value> {
        Client::new(format!("http://127.0.0.1:{}", self.all[n].ports[1])).get_json("/status")
    }

    pub fn follower(&self) -> Result<usize> {
        self.with_role("Follower")
    }

    pub fn with_role(&self, role: &str) -> Result<usize> {
        let has_role = |n: &usize| self.status(*n).is_ok_and(|status| status["group"]["role"] == role);
        (0..self.count()).rfind(has_role).with_context(|| format!("find a member with the role {role}"))
    }

    pub fn count(&self) -> usize {
        self.all.len()
    }

    pub fn api_address(&self, n: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.all[n].ports[0]))
    }

    pub fn proxy_address(&self, n: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.all[n].ports[2]))
    }

    pub fn sidecar_pid(&self, n: usize) -> u32 {
        self.all[n].processes[0].0.id()
    }

    pub fn directory(&self, n: usize) -> PathBuf {
        self.directory.path().join(n.to_string())
    }

    pub fn volume(&self, n: usize) -> PathBuf {
        self.directory(n).join("volume")
    }
}
