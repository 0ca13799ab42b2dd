//! The time to stop a streamed answer, and to resume one at another pod.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use decree_bench::http::HttpConnection;
use decree_bench::report::{Report, Row, Series};
use decree_bench::results::Quantity;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::group::{self, CONVERSATIONS};
use crate::hook::{self, Body, ModelClient};
use crate::model::Model;
use crate::streams::{TOKEN_INTERVAL, TOKENS, relay};

const ROUND_TIMEOUT: Duration = Duration::from_secs(30);
const PROMPT: &str = r#"{"model":"bench","messages":[{"role":"user","content":"Why?"}]}"#;

pub(crate) async fn run(report: &Report, sidecar: &Path) -> Result<()> {
    let model = Model::start_streaming(TOKENS, TOKEN_INTERVAL).await?;
    let alone = serve(&model).await?;
    let group = group::start(sidecar, &model, serve, configure).await?;
    let proxies = group.proxies();
    let mut times = [const { Vec::new() }; 4];
    for round in 0..report.rounds as usize {
        let first = proxies[round % proxies.len()];
        let second = proxies[(round + 1) % proxies.len()];
        let measure = async {
            let hang_up = hang_up(&model, alone).await?;
            let stop = stop(&model, first, second, &format!("stop-{round}")).await?;
            let id = format!("resume-{round}");
            let first_token = resume(alone, &id).await?;
            drop(ask(first, &id).await?);
            anyhow::Ok([hang_up, stop, first_token, resume(second, &id).await?])
        };
        let measured = timeout(ROUND_TIMEOUT, measure).await.context("a round timed out")??;
        for (values, time) in times.iter_mut().zip(measured) {
            values.push(time.as_secs_f64());
        }
    }
    let [hang_up, stop, first_token, resume] = times.map(|values| Series { values, details: Vec::new() });
    let row = |measured, baseline| [Row { build: "Decree", measured, baseline }];
    report.add("Stop an answer", "Hang up without Decree", Quantity::Time, &row(stop, hang_up))?;
    report.add("Resume an answer", "First token without Decree", Quantity::Time, &row(resume, first_token))
}

/// Returns the rest of the answer after its first token.
async fn ask(server: SocketAddr, id: &str) -> Result<Incoming> {
    let request = Request::post("/chat/ann").header("host", "bench").header("idempotency-key", id);
    let response = HttpConnection::connect(server).await?.open(request.body(Full::default())?).await?;
    ensure!(response.status() == 200, "a command returned status {}", response.status());
    let mut body = response.into_body();
    body.frame().await.context("the answer is empty")??;
    Ok(body)
}

async fn hang_up(model: &Model, server: SocketAddr) -> Result<Duration> {
    let answer = ask(server, "hang-up").await?;
    let cut = model.cut.notified();
    let started = Instant::now();
    drop(answer);
    cut.await;
    Ok(started.elapsed())
}

/// The time from a request to `other` until the model's connection is closed.
async fn stop(model: &Model, server: SocketAddr, other: SocketAddr, id: &str) -> Result<Duration> {
    let _answer = ask(server, id).await?;
    let request = Request::post("/stop/ann").header("host", "bench").body(Full::default())?;
    let cut = model.cut.notified();
    let started = Instant::now();
    let (status, took) =
        tokio::join!(async { HttpConnection::connect(other).await?.send(request).await }, async {
            cut.await;
            started.elapsed()
        });
    ensure!(status? == 200, "the request to stop has failed");
    Ok(took)
}

/// The time until the first token. It then reads the rest.
async fn resume(server: SocketAddr, id: &str) -> Result<Duration> {
    let started = Instant::now();
    let answer = ask(server, id).await?;
    let took = started.elapsed();
    answer.collect().await?;
    Ok(took)
}

fn configure(config: &mut Value) {
    let rule = |prefix| json!({"methods": ["POST"], "pathPrefix": prefix});
    let with = |prefix, field: &str, value| {
        let mut rule = rule(prefix);
        rule[field] = value;
        rule
    };
    config["classes"][0]["mode"] =
        json!({"replicate": {"rules": [rule("/stop/"), rule("/chat/")], "reads": "Local"}});
    config["proxies"] = json!({"bench": {"rules": [with("/stop/", "cancels", json!(true)), rule("/chat/")]}});
    let keyed = ["/stop/", "/chat/"].map(|prefix| with(prefix, "key", json!({"segment": 2})));
    group::extensions(config)["concurrency"] = json!({"limit": CONVERSATIONS, "rules": keyed});
}

async fn serve(model: &Model) -> Result<SocketAddr> {
    hook::serve(model, apply).await
}

async fn apply(client: ModelClient, request: Request<Incoming>) -> Result<Response<Body>> {
    if request.uri().path().starts_with("/stop/") {
        return Ok(Response::new(hook::whole("")));
    }
    relay(client, Bytes::from_static(PROMPT.as_bytes())).await
}
