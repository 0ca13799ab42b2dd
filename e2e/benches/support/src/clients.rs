//! Closed-loop clients, and what they measure in one turn.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use decree_e2e::util::usage::Usage;
use http_body_util::Full;
use hyper::Request;

use crate::http::{self, HttpConnection};
use crate::numbers::percentile;
use crate::rounds::PAYLOAD;

/// The clients of one turn. Each sends its next request when it has the previous response.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub clients: usize,
    pub duration: Duration,
    /// Whether the clients use all servers, or only the first.
    pub is_spread: bool,
}

impl Load {
    /// Each client's server. In a group, the first of `all` is the leader.
    pub fn servers(self, all: &[SocketAddr]) -> impl Iterator<Item = SocketAddr> {
        let used = if self.is_spread { all } else { &all[..1] };
        used.iter().copied().cycle().take(self.clients)
    }

    /// Sends requests that must get the status `expected`, and measures the usage of the processes `pids`.
    pub async fn send(
        self,
        servers: &[SocketAddr],
        pids: &[u32],
        expected: u16,
        request: impl Fn() -> Result<Request<Full<Bytes>>> + Send + Sync + 'static,
    ) -> Result<Sample> {
        let request = Arc::new(request);
        let mut clients = Vec::new();
        for server in self.servers(servers) {
            let mut connection = HttpConnection::connect(server).await?;
            let request = Arc::clone(&request);
            clients.push(async move {
                let mut latencies = Vec::new();
                let started = Instant::now();
                while started.elapsed() < self.duration {
                    let sent = Instant::now();
                    let status = connection.send(request()?).await?;
                    ensure!(status == expected, "{server} returned status {status} instead of {expected}");
                    latencies.push(sent.elapsed());
                }
                Ok(latencies)
            });
        }
        run_clients(pids, clients).await
    }

    /// Sends commands whose response waits only until they are ordered.
    pub async fn propose(self, servers: &[SocketAddr], pids: &[u32], expected: u16) -> Result<Sample> {
        static IDS: AtomicU64 = AtomicU64::new(0);
        let request = || {
            let id = format!("p-{}", IDS.fetch_add(1, Ordering::Relaxed));
            http::proposal(&id, Bytes::from_static(&[7; PAYLOAD]))
        };
        self.send(servers, pids, expected, request).await
    }
}

/// The result of one turn.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    pub requests: usize,
    /// From the first request to the last response.
    pub elapsed: Duration,
    pub p50: Duration,
    pub p99: Duration,
    /// The CPU time of each measured process.
    pub cpu: Vec<Duration>,
    /// The resident memory of the largest of them.
    pub memory_mb: f64,
    /// The further time until every replica had applied everything.
    pub catch_up: Duration,
}

impl Sample {
    pub fn rate(&self) -> f64 {
        self.requests as f64 / self.elapsed.as_secs_f64()
    }

    /// The seconds of CPU that one request took in a process.
    pub(crate) fn cpu_per_request(&self, process: usize) -> f64 {
        self.cpu[process].as_secs_f64() / self.requests as f64
    }

    /// Waits until the sidecars with these local APIs have applied their backlog, which would slow the next turn.
    pub async fn settle(self, apis: &[SocketAddr]) -> Result<Self> {
        let started = Instant::now();
        for api in apis {
            HttpConnection::connect(*api).await?.barrier().await?;
        }
        Ok(Self { catch_up: started.elapsed(), ..self })
    }
}

/// Runs clients that return their latencies, and measures the usage of the processes `pids`.
pub async fn run_clients<F>(pids: &[u32], clients: impl IntoIterator<Item = F>) -> Result<Sample>
where
    F: Future<Output = Result<Vec<Duration>>> + Send + 'static,
{
    let monitors = pids.iter().map(|pid| Usage::of(*pid)).collect::<Result<Vec<_>>>()?;
    let started = Instant::now();
    let running: Vec<_> = clients.into_iter().map(tokio::spawn).collect();
    let mut latencies = Vec::new();
    for client in running {
        latencies.extend(client.await.context("a client panicked")??);
    }
    let mut sample = Sample { requests: latencies.len(), elapsed: started.elapsed(), ..Sample::default() };
    for monitor in monitors {
        let (memory_mb, _) = monitor.read()?;
        sample.memory_mb = sample.memory_mb.max(memory_mb);
        sample.cpu.push(monitor.cpu_time()?);
    }
    sample.p50 = percentile(&mut latencies, 0.5);
    sample.p99 = percentile(&mut latencies, 0.99);
    Ok(sample)
}

/// Repeats a request for `duration`, and returns the latencies.
pub async fn repeat_for<F>(duration: Duration, mut request: impl FnMut() -> F) -> Result<Vec<Duration>>
where
    F: Future<Output = Result<()>>,
{
    let mut latencies = Vec::new();
    let started = Instant::now();
    while started.elapsed() < duration {
        let sent = Instant::now();
        request().await?;
        latencies.push(sent.elapsed());
    }
    Ok(latencies)
}
