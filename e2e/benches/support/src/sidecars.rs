//! A Raft group of sidecars on loopback, each with an application that responds immediately.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use serde_json::{Value, json};

use crate::ca::CertificateAuthority;
use crate::clients::{Load, Sample};
use crate::config::{config, install, peer, pod};
use crate::http::{HttpConnection, with_json};
use crate::operator::Operator;
use crate::ports::free_address;
use crate::receiver::{self, Busy};
use crate::relay;
use crate::rounds::MEMBERS;

const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The sidecar processes, killed on drop.
#[derive(Debug)]
pub struct Group {
    pub(crate) children: Vec<Child>,
    directory: tempfile::TempDir,
    /// Listener addresses, leader first.
    endpoints: Vec<Endpoints>,
    /// The number of dedicated voters, which are the first members.
    dedicated: usize,
    busy: Busy,
}

#[derive(Clone, Copy, Debug)]
struct Endpoints {
    /// The order in which the member was configured.
    number: usize,
    api: SocketAddr,
    health: SocketAddr,
    replicate: SocketAddr,
    peers: SocketAddr,
}

impl Drop for Group {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Group {
    /// Starts `count` members, whose sidecar configuration is changed by `edit`.
    pub async fn start_with(sidecar: &Path, count: usize, edit: impl Fn(Value) -> Value) -> Result<Self> {
        Self::start_apart(sidecar, count, Duration::ZERO, edit).await
    }

    /// Like [`Self::start_with`], with this round trip between the members.
    pub async fn start_apart(
        sidecar: &Path,
        count: usize,
        round_trip: Duration,
        edit: impl Fn(Value) -> Value,
    ) -> Result<Self> {
        let mut group =
            Self::spawn(&vec![sidecar; count], 0, round_trip, &CertificateAuthority::new()?, edit, |_| {})
                .await?;
        group.leader_first().await?;
        Ok(group)
    }

    /// Starts one member for each of `sidecars`. At most three vote, as under the operator. Member 0 is the first leader.
    pub async fn start_with_learners(
        sidecars: &[&Path],
        edit: impl Fn(Value) -> Value,
    ) -> Result<(Self, Operator)> {
        Self::start_managed(sidecars, 0, edit).await
    }

    /// Starts three dedicated voters, and `learners` members with an application.
    pub async fn start_with_dedicated_voters(sidecar: &Path, learners: usize) -> Result<Self> {
        let sidecars = vec![sidecar; MEMBERS + learners];
        let (group, _) = Self::start_managed(&sidecars, MEMBERS, |config| config).await?;
        Ok(group)
    }

    async fn start_managed(
        sidecars: &[&Path],
        dedicated: usize,
        edit: impl Fn(Value) -> Value,
    ) -> Result<(Self, Operator)> {
        let authority = CertificateAuthority::new()?;
        let settings = Cell::new(Value::Null);
        let remove_members =
            |config: &mut Value| settings.set(config["group"]["fixed"].take()["settings"].take());
        let group =
            Self::spawn(sidecars, dedicated, Duration::ZERO, &authority, edit, remove_members).await?;
        let peers = group.endpoints.iter().map(|endpoints| endpoints.peers).collect();
        let operator = Operator::new(&authority, peers)?;
        operator.form_group(&settings.take()).await?;
        group.all_ready(Instant::now()).await?;
        Ok((group, operator))
    }

    /// `finish` is the last edit of each configuration. A sidecar expects a hook if the settings have one before that.
    async fn spawn(
        sidecars: &[&Path],
        dedicated: usize,
        round_trip: Duration,
        authority: &CertificateAuthority,
        edit: impl Fn(Value) -> Value,
        finish: impl Fn(&mut Value),
    ) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let endpoint = |number| {
            Ok(Endpoints {
                number,
                api: free_address()?,
                health: free_address()?,
                replicate: free_address()?,
                peers: free_address()?,
            })
        };
        let endpoints = (0..sidecars.len()).map(endpoint).collect::<Result<Vec<_>>>()?;
        let mut members = Vec::new();
        for Endpoints { number, peers, .. } in &endpoints {
            members.push(
                json!({"pod": pod(*number), "address": relay::delayed(*peers, round_trip)?.to_string()}),
            );
        }
        let mut children = Vec::new();
        let busy = Busy::default();
        for (n, (member_endpoints, sidecar)) in endpoints.iter().zip(sidecars).enumerate() {
            let (application, _) = receiver::start(busy.clone()).await?;
            let at = directory.path().join(n.to_string());
            let mut config = edit(config(&members, application));
            let has_hook =
                config.pointer("/group/fixed/settings/classes/bench/extensions/deterministic").is_some();
            finish(&mut config);
            install(&at, &config, authority, &peer(n))?;
            let mut command = Command::new(sidecar);
            if n < dedicated {
                command.arg(decree_wire::pod::VOTE);
            }
            command
                .env_clear()
                .env("DECREE_POD", pod(n))
                .env("DECREE_POD_UID", peer(n).uid)
                .env("DECREE_CLASS", "bench")
                .env("DECREE_RESTART", "Container")
                .env("DECREE_LOG", "error");
            if has_hook {
                // The application plays the hook's part itself, so any runtime will do.
                command.env("DECREE_DETERMINISTIC", "node");
            }
            for flag in ["document", "state", "run"] {
                command.arg(format!("--{flag}")).arg(at.join(flag));
            }
            let Endpoints { api, health, replicate, peers, .. } = member_endpoints;
            for (flag, at) in [("api", api), ("health", health), ("replicate", replicate), ("peers", peers)] {
                command.arg(format!("--{flag}")).arg(at.to_string());
            }
            command.stdout(std::io::stderr());
            children.push(command.spawn().with_context(|| format!("start {}", sidecar.display()))?);
        }
        Ok(Self { children, directory, endpoints, dedicated, busy })
    }

    /// Waits until all members are voters, then moves the leader to the front.
    async fn leader_first(&mut self) -> Result<()> {
        let started = Instant::now();
        let count = self.endpoints.len();
        loop {
            for n in 0..count {
                if let Some(exit) = self.children[n].try_wait()? {
                    bail!("the sidecar of {} ended with {exit}", pod(n));
                }
                let url = format!("http://{}/status", self.endpoints[n].health);
                let status = tokio::task::spawn_blocking(move || status(&url)).await?.unwrap_or_default();
                let group = &status["group"];
                let voters = group["members"].as_array().into_iter().flatten();
                let voters = voters.filter(|member| member["voter"] == true).count();
                if group["leader"].is_number() && group["leader"] == group["member"] && voters == count {
                    self.children.swap(0, n);
                    self.endpoints.swap(0, n);
                    return self.all_ready(started).await;
                }
            }
            ensure!(
                started.elapsed() < READY_TIMEOUT,
                "the group lacks a leader or voters after {READY_TIMEOUT:?}"
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn all_ready(&self, started: Instant) -> Result<()> {
        for member_endpoints in &self.endpoints {
            while HttpConnection::connect(member_endpoints.health).await?.get("/readyz").await? != 200 {
                ensure!(started.elapsed() < READY_TIMEOUT, "a sidecar is not ready after {READY_TIMEOUT:?}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }

    /// Orders commands with the applications blocked on their first one, so that delivery uses no CPU.
    pub async fn order_only(&self, load: Load) -> Result<Sample> {
        let busy = self.busy.write().await;
        let sample = load.propose(&self.apis(), &self.pids(), 202).await?;
        drop(busy);
        sample.settle(&self.apis()).await
    }

    /// Orders commands while the replicas apply as many as they can.
    pub async fn order(&self, load: Load) -> Result<Sample> {
        let sample = load.propose(&self.apis(), &self.pids(), 202).await?;
        sample.settle(&self.apis()).await
    }

    /// Posts `body` to `path` and waits for status 200.
    pub async fn post(&self, path: &'static str, body: &Bytes, load: Load) -> Result<Sample> {
        let body = body.clone();
        let request = move || with_json(hyper::Request::post(path), body.clone());
        let sample = load.send(&self.apis(), &self.pids(), 200, request).await?;
        sample.settle(&self.apis()).await
    }

    /// The directory with the leader's state.
    pub fn leader_state(&self) -> PathBuf {
        self.directory.path().join(self.endpoints[0].number.to_string()).join("state")
    }

    /// The local APIs, leader first. A dedicated voter has none.
    pub fn apis(&self) -> Vec<SocketAddr> {
        self.endpoints[self.dedicated..].iter().map(|endpoints| endpoints.api).collect()
    }

    /// The replicating proxies, leader first. A dedicated voter has none.
    pub fn proxies(&self) -> Vec<SocketAddr> {
        self.endpoints[self.dedicated..].iter().map(|endpoints| endpoints.replicate).collect()
    }

    /// The leader's status.
    pub async fn status(&self) -> Result<Value> {
        let url = format!("http://{}/status", self.endpoints[0].health);
        tokio::task::spawn_blocking(move || status(&url)).await?
    }

    pub fn pids(&self) -> Vec<u32> {
        self.children.iter().map(Child::id).collect()
    }
}

fn status(url: &str) -> Result<Value> {
    Ok(ureq::get(url).call()?.body_mut().read_json()?)
}
