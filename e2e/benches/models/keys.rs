//! Commands with keys: many conversations that each wait for a model, and quick commands beside a slow one.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use decree_bench::clients::{Load, Sample, run_clients};
use decree_bench::http::HttpConnection;
use decree_bench::numbers::{ms, percentile};
use decree_bench::rates::Rates;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::http::request::Builder;
use hyper::{Request, Response};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::group::{self, CONVERSATIONS};
use crate::hook::{self, Body, ModelClient};
use crate::model::Model;

const MODEL_TIME: Duration = Duration::from_secs(1);
const SLOW_TIME: Duration = Duration::from_secs(30);
/// Keeps the quick commands within the distance that delivery may run ahead of the slow one.
const QUICK_PAUSE: Duration = Duration::from_millis(10);

// The bodies of the commands.
pub(crate) const CHAT: &[u8] = b"chat";
const SLOW: &[u8] = b"slow";
pub(crate) const QUICK: &[u8] = b"quick";

pub(crate) async fn run(rates: Rates, sidecar: &Path) -> Result<()> {
    let model = Model::start(MODEL_TIME).await?;
    let alone = serve(&model).await?;
    let group = group::start(sidecar, &model, serve, configure).await?;
    let apis = group.apis();
    let keyed = async |apis: &Vec<_>, load| converse(apis, load).await?.settle(apis).await;
    let direct = async |load| converse(&[alone], load).await;
    rates.compare("Conversations", &[("Decree", apis.clone())], keyed, "Without Decree", direct).await?;

    let idle = quick_latency(apis[0], rates.duration).await?;
    let slow = command("slow").header("prefer", "respond-async").body(Full::from(SLOW))?;
    let status = HttpConnection::connect(apis[0]).await?.send(slow).await?;
    ensure!(status == 202, "the slow command returned status {status}");
    let beside = quick_latency(apis[0], SLOW_TIME - Duration::from_secs(1)).await?;
    println!("| A quick command beside one of {SLOW_TIME:?} | {beside} | Without the slow one: {idle} | |");
    Ok(())
}

async fn converse(servers: &[SocketAddr], load: Load) -> Result<Sample> {
    let client = |(user, server)| repeat(server, format!("user{user}"), CHAT, load.duration);
    run_clients(&[], load.servers(servers).enumerate().map(client)).await
}

async fn quick_latency(api: SocketAddr, round: Duration) -> Result<String> {
    let mut latencies = repeat(api, "quick".to_owned(), QUICK, round).await?;
    let [p50, p99] = [0.5, 0.99].map(|share| ms(percentile(&mut latencies, share)));
    Ok(format!("p50 {p50} ms, p99 {p99} ms"))
}

/// Sends one command after another until the round ends, and returns their latencies.
async fn repeat(
    server: SocketAddr,
    key: String,
    body: &'static [u8],
    round: Duration,
) -> Result<Vec<Duration>> {
    let mut connection = HttpConnection::connect(server).await?;
    let mut latencies = Vec::new();
    let started = Instant::now();
    while started.elapsed() < round {
        let request = command(&key).body(Full::from(body))?;
        let sent = Instant::now();
        let status = connection.send(request).await?;
        ensure!(status == 200, "a command returned status {status}");
        latencies.push(sent.elapsed());
        if body == QUICK {
            sleep(QUICK_PAUSE).await;
        }
    }
    Ok(latencies)
}

pub(crate) fn command(key: &str) -> Builder {
    let request = Request::post("/v1/commands").header("host", "bench");
    request.header("content-type", "text/plain").header("ce-partitionkey", key)
}

pub(crate) fn configure(config: &mut Value) {
    group::extensions(config)["concurrency"] = json!({"limit": CONVERSATIONS});
}

pub(crate) async fn serve(model: &Model) -> Result<SocketAddr> {
    hook::serve(model, apply).await
}

async fn apply(client: ModelClient, request: Request<Incoming>) -> Result<Response<Body>> {
    let body = request.into_body().collect().await?.to_bytes();
    if body == SLOW {
        sleep(SLOW_TIME).await;
    } else if body == CHAT {
        let response = client.call(body).await?;
        let status = response.status();
        response.into_body().collect().await?;
        ensure!(status == 200, "a call returned status {status}");
    }
    Ok(Response::new(hook::whole("")))
}
