//! A Raft group of sidecars on loopback, each with an application that responds immediately.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use decree_e2e::util::usage;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::ca::Authority;
use crate::document::{document, install, peer, pod};
use crate::http::Caller;
use crate::receiver::{self, Busy};
use crate::{MEMBERS, PAYLOAD, Turn, again, free, side_by_side};

const READY_LIMIT: Duration = Duration::from_secs(60);
const SETTLE_LIMIT: Duration = Duration::from_secs(120);

/// The sidecar processes, killed on drop.
pub(crate) struct Group {
    children: Vec<Child>,
    _folder: tempfile::TempDir,
    /// Listener addresses, leader first.
    endpoints: Vec<Endpoints>,
    busy: Busy,
}

#[derive(Clone, Copy)]
struct Endpoints {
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
    /// `features` has the optional features of the sidecar configuration, or is null.
    pub(crate) async fn start(sidecar: &Path, features: &Value) -> Result<Self> {
        Self::start_with(sidecar, MEMBERS, |document| with_features(document, features)).await
    }

    /// Starts `count` members, whose sidecar configuration is changed by `edit`.
    pub(crate) async fn start_with(
        sidecar: &Path,
        count: usize,
        edit: impl Fn(Value) -> Value,
    ) -> Result<Self> {
        let (folder, authority) = (tempfile::tempdir()?, Authority::new()?);
        let endpoint =
            |_| Ok(Endpoints { api: free()?, health: free()?, replicate: free()?, peers: free()? });
        let endpoints = (0..count).map(endpoint).collect::<Result<Vec<_>>>()?;
        let members: Vec<_> = endpoints
            .iter()
            .enumerate()
            .map(|(n, own)| json!({"pod": pod(n), "address": own.peers.to_string()}))
            .collect();
        let (mut children, busy) = (Vec::new(), Busy::default());
        for (n, own) in endpoints.iter().enumerate() {
            let (application, _) = receiver::start(busy.clone()).await?;
            let at = folder.path().join(n.to_string());
            let document = edit(document(&members, application));
            install(&at, &document, &authority, &peer(n))?;
            let mut command = Command::new(sidecar);
            command
                .env_clear()
                .env("DECREE_POD", pod(n))
                .env("DECREE_CLASS", "bench")
                .env("DECREE_RESTART", "Container")
                .env("DECREE_LOG", "warn");
            for flag in ["document", "state", "run"] {
                command.arg(format!("--{flag}")).arg(at.join(flag));
            }
            let Endpoints { api, health, replicate, peers } = own;
            for (flag, at) in [("api", api), ("health", health), ("replicate", replicate), ("peers", peers)] {
                command.arg(format!("--{flag}")).arg(at.to_string());
            }
            command.stdout(Stdio::null());
            children.push(command.spawn().with_context(|| format!("start {}", sidecar.display()))?);
        }
        let mut group = Self { children, _folder: folder, endpoints, busy };
        group.leader_first().await?;
        Ok(group)
    }

    /// Waits until all members are voters, then moves the leader to the front.
    async fn leader_first(&mut self) -> Result<()> {
        let (begun, count) = (Instant::now(), self.endpoints.len());
        loop {
            for n in 0..count {
                let url = format!("http://{}/status", self.endpoints[n].health);
                let status = tokio::task::spawn_blocking(move || status(&url)).await?.unwrap_or_default();
                let group = &status["group"];
                let voters = group["members"].as_array().into_iter().flatten();
                let voters = voters.filter(|member| member["voter"] == true).count();
                if group["leader"].is_number() && group["leader"] == group["member"] && voters == count {
                    self.children.swap(0, n);
                    self.endpoints.swap(0, n);
                    return self.all_ready(begun).await;
                }
            }
            ensure!(
                begun.elapsed() < READY_LIMIT,
                "the group lacks a leader or voters after {READY_LIMIT:?}"
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn all_ready(&self, begun: Instant) -> Result<()> {
        for own in &self.endpoints {
            while Caller::connect(own.health).await?.get("/readyz").await? != 200 {
                ensure!(begun.elapsed() < READY_LIMIT, "a sidecar is not ready after {READY_LIMIT:?}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }

    /// Runs a round with the applications blocked on their first command, so that delivery uses no CPU.
    pub(crate) async fn turn_unapplied(&self, clients: usize, turn: Duration) -> Result<Turn> {
        let busy = self.busy.write().await;
        let turn = self.ordered(clients, turn).await?;
        drop(busy);
        Ok(Turn { settled: self.settle().await?, ..turn })
    }

    pub(crate) async fn turn(&self, clients: usize, turn: Duration) -> Result<Turn> {
        let turn = self.ordered(clients, turn).await?;
        Ok(Turn { settled: self.settle().await?, ..turn })
    }

    /// Posts `body` to `path` and waits for status 200.
    pub(crate) async fn turn_posting(
        &self,
        (path, body): (&'static str, &Bytes),
        clients: usize,
        turn: Duration,
    ) -> Result<Turn> {
        let mut running = Vec::new();
        for own in self.endpoints.iter().cycle().take(clients) {
            let caller = Arc::new(Mutex::new(Caller::connect(own.api).await?));
            let body = body.clone();
            running.push(again(turn, move || {
                let (caller, body) = (caller.clone(), body.clone());
                async move {
                    let request = hyper::Request::post(path).header("host", "bench").body(body.into())?;
                    let status = caller.lock().await.send(request).await?;
                    ensure!(status == 200, "{path} returned status {status}");
                    Ok(())
                }
            }));
        }
        let turn = side_by_side(&[], turn, running).await?;
        Ok(Turn { settled: self.settle().await?, ..turn })
    }

    /// The process IDs of the leader and of a follower.
    pub(crate) fn leader_and_follower(&self) -> [u32; 2] {
        [0, 1].map(|n| self.children[n].id())
    }

    /// The resident memory of the largest sidecar.
    pub(crate) fn resident_mb(&self) -> Result<f64> {
        let largest = self
            .children
            .iter()
            .try_fold(0, |most, child| usage::resident_kib(child.id()).map(|kib| kib.max(most)));
        largest.map(usage::mb)
    }

    async fn ordered(&self, clients: usize, turn: Duration) -> Result<Turn> {
        let endpoints: Vec<_> = self.endpoints.iter().map(|own| own.api).collect();
        let pids: Vec<_> = self.children.iter().map(Child::id).collect();
        proposed(&endpoints, &pids, 202, clients, turn).await
    }

    /// Waits until all replicas have caught up, so that the backlog does not affect the next round.
    async fn settle(&self) -> Result<Duration> {
        let begun = Instant::now();
        for own in &self.endpoints {
            loop {
                let url = format!("http://{}/status", own.health);
                let status = tokio::task::spawn_blocking(move || status(&url)).await??;
                if status["replica"]["lag"] == 0 {
                    break;
                }
                ensure!(begun.elapsed() < SETTLE_LIMIT, "replicas still lag after {SETTLE_LIMIT:?}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        Ok(begun.elapsed())
    }
}

/// Sends proposals to these endpoints and expects the status `expected`.
pub(crate) async fn proposed(
    endpoints: &[SocketAddr],
    pids: &[u32],
    expected: u16,
    clients: usize,
    turn: Duration,
) -> Result<Turn> {
    static IDS: AtomicU64 = AtomicU64::new(0);
    let payload = Bytes::from(vec![7_u8; PAYLOAD]);
    let mut running = Vec::new();
    for endpoint in endpoints.iter().cycle().take(clients) {
        let caller = Arc::new(Mutex::new(Caller::connect(*endpoint).await?));
        let payload = payload.clone();
        running.push(again(turn, move || {
            let (caller, payload) = (caller.clone(), payload.clone());
            async move {
                let id = format!("p-{}", IDS.fetch_add(1, Ordering::Relaxed));
                // The lock is uncontended: one client sends one request at a time.
                let status = caller.lock().await.propose(&id, payload).await?;
                ensure!(status == expected, "a proposal returned status {status}");
                Ok(())
            }
        }));
    }
    side_by_side(pids, turn, running).await
}

fn status(url: &str) -> Result<Value> {
    Ok(ureq::get(url).call()?.body_mut().read_json()?)
}

fn with_features(mut document: Value, features: &Value) -> Value {
    for (name, settings) in features.as_object().into_iter().flatten() {
        document[name] = settings.clone();
    }
    if features.get("conflictFree").is_some() {
        let settings = &mut document["group"]["fixed"]["settings"];
        (settings["level"], settings["totals"]) = (json!(3), json!({}));
    }
    document
}
