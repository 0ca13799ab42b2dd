//! Streamed answers: the time to the first token, and the longest gap between tokens.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use decree_bench::clients::{Load, Sample};
use decree_bench::http::HttpConnection;
use decree_bench::numbers::median;
use decree_bench::rates::{Rates, with_clients};
use decree_bench::report::{Row, Series};
use decree_bench::results::Quantity;
use decree_bench::rounds::{Turn, turns};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::group::{self, CONVERSATIONS};
use crate::hook::{self, Body, ModelClient};
use crate::model::{EVENT, Model};

pub(crate) const TOKENS: usize = 20;
pub(crate) const TOKEN_INTERVAL: Duration = Duration::from_millis(50);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// What the clients saw of one answer, or of all answers in a round. Both are in seconds.
#[derive(Clone, Copy, Debug)]
struct Timing {
    first_token: f64,
    longest_gap: f64,
}

pub(crate) async fn run(rates: Rates, sidecar: &Path) -> Result<()> {
    let model = Model::start_streaming(TOKENS, TOKEN_INTERVAL).await?;
    let alone = [serve(&model).await?];
    let group = group::start(sidecar, &model, serve, configure).await?;
    let with_decree = async |load| {
        let timing = measure(&group.proxies(), load).await?;
        Sample::default().settle(&group.apis()).await?;
        anyhow::Ok(timing)
    };
    for &clients in &rates.clients {
        let load = rates.load(clients);
        let warm_up = Load { duration: load.duration / 2, ..load };
        measure(&alone, warm_up).await?;
        with_decree(warm_up).await?;
        let mut measured = Vec::new();
        let mut baseline = Vec::new();
        for turn in turns(rates.report.rounds, 1) {
            match turn {
                Turn::Baseline => baseline.push(measure(&alone, load).await?),
                Turn::Build(_) => measured.push(with_decree(load).await?),
            }
        }
        let report = |work, figure: fn(&Timing) -> f64| {
            let series = |rounds: &[Timing]| Series {
                values: rounds.iter().map(figure).collect(),
                details: Vec::new(),
            };
            let row = Row { build: "Decree", measured: series(&measured), baseline: series(&baseline) };
            rates.report.add(&with_clients(work, clients), "Without Decree", Quantity::Time, &[row])
        };
        report("First token", |timing| timing.first_token)?;
        report("Longest gap", |timing| timing.longest_gap)?;
    }
    Ok(())
}

/// Runs one round. Returns the median time to the first token, and the longest gap in any answer.
async fn measure(servers: &[SocketAddr], load: Load) -> Result<Timing> {
    let answer_time = TOKEN_INTERVAL.mul_f64(TOKENS as f64);
    let mut conversations = Vec::new();
    for (user, server) in load.servers(servers).enumerate() {
        // Conversations that start together would stay in step.
        let delay = answer_time.mul_f64(user as f64 / load.clients as f64);
        conversations.push(tokio::spawn(converse(server, user, delay, load.duration)));
    }
    let mut answers = Vec::new();
    for conversation in conversations {
        answers.extend(conversation.await.context("a client panicked")??);
    }
    Ok(Timing {
        first_token: median(answers.iter().map(|answer| answer.first_token)),
        longest_gap: answers.iter().map(|answer| answer.longest_gap).fold(0.0, f64::max),
    })
}

/// After `delay`, asks one question after another until the round ends.
async fn converse(server: SocketAddr, user: usize, delay: Duration, round: Duration) -> Result<Vec<Timing>> {
    sleep(delay).await;
    let mut connection = HttpConnection::connect(server).await?;
    let mut answers = Vec::new();
    let started = Instant::now();
    while started.elapsed() < round {
        answers.push(
            timeout(ANSWER_TIMEOUT, ask(&mut connection, user)).await.context("an answer timed out")??,
        );
    }
    Ok(answers)
}

async fn ask(connection: &mut HttpConnection, user: usize) -> Result<Timing> {
    let request =
        Request::post(format!("/chat/user{user}")).header("host", "bench").body(Full::from("Why?"))?;
    let sent = Instant::now();
    let response = connection.open(request).await?;
    ensure!(response.status() == 200, "a command returned status {}", response.status());
    let mut body = response.into_body();
    let mut received = 0;
    let mut arrivals = Vec::new();
    while let Some(frame) = body.frame().await {
        received += frame?.data_ref().map_or(0, |data| data.len());
        // A frame can have several tokens, or part of one.
        arrivals.resize(received / EVENT.len(), sent.elapsed().as_secs_f64());
    }
    ensure!(received == TOKENS * EVENT.len(), "an answer has {received} bytes");
    let longest_gap = arrivals.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max);
    Ok(Timing { first_token: arrivals[0], longest_gap })
}

pub(crate) fn configure(config: &mut Value) {
    let rule = json!({"methods": ["POST"], "pathPrefix": "/chat/"});
    config["classes"][0]["mode"] = json!({"replicate": {"rules": [rule], "reads": "Local"}});
    let mut keyed = rule;
    keyed["key"] = json!({"segment": 2});
    group::extensions(config)["concurrency"] = json!({"limit": CONVERSATIONS, "rules": [keyed]});
}

async fn serve(model: &Model) -> Result<SocketAddr> {
    hook::serve(model, apply).await
}

async fn apply(client: ModelClient, request: Request<Incoming>) -> Result<Response<Body>> {
    relay(client, request.into_body().collect().await?.to_bytes()).await
}

/// Responds with the model's answer as it arrives.
pub(crate) async fn relay(client: ModelClient, prompt: Bytes) -> Result<Response<Body>> {
    let answer = client.call(prompt).await?;
    let response = Response::builder().status(answer.status()).header("content-type", "text/event-stream");
    Ok(response.body(answer.into_body().boxed())?)
}
