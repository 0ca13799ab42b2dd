//! Clients that arrive at a fixed rate, send no ID, and disconnect after [`PATIENCE`] without having said so.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use decree_bench::http::{HttpConnection, json_payload, with_json};
use decree_bench::rounds::PAYLOAD;
use http_body_util::Full;
use hyper::Request;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::engine::CAPACITY;

pub(crate) const SPIKE_SECONDS: u32 = 20;
const PATIENCE: Duration = Duration::from_secs(5);
const KEYS: usize = 20;
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const MAX_OUTAGE: Duration = Duration::from_secs(400);
const BURST: usize = 150;
const ATTEMPTS: usize = 3;
/// At half the capacity, these arrive in the minute after the burst.
const EARLY_CLIENTS: usize = 60 * CAPACITY as usize / 2;
pub(crate) const LATE_CLIENTS: usize = 100;

/// Ends with whether it got a result.
type Client = JoinHandle<Result<bool>>;

/// Offers `load` times the capacity. Returns how many clients got a result.
pub(crate) async fn spike(apis: &[SocketAddr], load: f64) -> Result<usize> {
    let count = (load * f64::from(CAPACITY * SPIKE_SECONDS)) as usize;
    count_served(arrive(apis, count, interval_at(load), 1).await).await
}

/// The time from the end of a spike that begins now until a new client gets a result.
pub(crate) async fn outage_after_spike(api: SocketAddr) -> Result<Duration> {
    sleep(Duration::from_secs(SPIKE_SECONDS.into())).await;
    let ended = Instant::now();
    while !request(api, 0, 1).await? {
        ensure!(ended.elapsed() < MAX_OUTAGE, "no result within {MAX_OUTAGE:?} after the spike");
        sleep(PROBE_INTERVAL).await;
    }
    Ok(ended.elapsed())
}

/// Sends one burst, and then half the capacity. Returns how many of the [`LATE_CLIENTS`] got a result.
pub(crate) async fn burst_with_retries(apis: &[SocketAddr]) -> Result<usize> {
    let mut early = arrive(apis, BURST, Duration::ZERO, ATTEMPTS).await;
    early.extend(arrive(apis, EARLY_CLIENTS, interval_at(0.5), ATTEMPTS).await);
    let late = arrive(apis, LATE_CLIENTS, interval_at(0.5), ATTEMPTS).await;
    count_served(early).await?;
    count_served(late).await
}

/// A class without keys ignores `key`.
pub(crate) fn command(key: usize) -> Result<Request<Full<Bytes>>> {
    with_json(Request::post("/v1/commands").header("ce-partitionkey", key), json_payload(PAYLOAD))
}

fn interval_at(load: f64) -> Duration {
    Duration::from_secs(1).div_f64(load * f64::from(CAPACITY))
}

async fn arrive(apis: &[SocketAddr], count: usize, interval: Duration, attempts: usize) -> Vec<Client> {
    let mut due = Instant::now();
    let mut clients = Vec::new();
    for n in 0..count {
        clients.push(tokio::spawn(request(apis[n % apis.len()], n % KEYS, attempts)));
        due += interval;
        sleep_until(due).await;
    }
    clients
}

async fn count_served(clients: Vec<Client>) -> Result<usize> {
    let mut served = 0;
    for client in clients {
        served += usize::from(client.await??);
    }
    Ok(served)
}

/// Retries at once, whatever `Retry-After` says.
async fn request(api: SocketAddr, key: usize, attempts: usize) -> Result<bool> {
    for _ in 0..attempts {
        let attempt = async { HttpConnection::connect(api).await?.send(command(key)?).await };
        let Ok(response) = timeout(PATIENCE, attempt).await else { continue };
        match response? {
            200 => return Ok(true),
            status => ensure!(status == 429, "{api} returned status {status}"),
        }
    }
    Ok(false)
}
