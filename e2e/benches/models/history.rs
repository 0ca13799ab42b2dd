//! What the log stores for a turn of a conversation that sends its whole history to the model each time.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use decree_bench::clients::Sample;
use decree_bench::http::HttpConnection;
use decree_bench::sidecars::Group;
use fastrand::Rng;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::group;
use crate::hook::{self, Body, ModelClient};
use crate::model::{EVENT, Model};
use crate::streams::{self, TOKEN_INTERVAL, TOKENS};

const MEASURED_TURNS: [usize; 2] = [10, 100];
const QUESTION_BYTES: usize = 200;
/// The sidecars append their notes about a command within this time.
const NOTES_DELAY: Duration = Duration::from_secs(3);
/// The response header in which the server gives the size of its request to the model.
const REQUEST_BYTES: &str = "request-bytes";

pub(crate) async fn run(sidecar: &Path) -> Result<()> {
    let model = Model::start_streaming(TOKENS, TOKEN_INTERVAL).await?;
    let group = group::start(sidecar, &model, serve, streams::configure).await?;
    let mut rng = Rng::with_seed(0);
    let mut turns = 0;
    println!("| Turn | Request to the model | Stored in the log |\n| --- | --- | --- |");
    for measured in MEASURED_TURNS {
        for _ in turns + 1..measured {
            take_turn(&group, &mut rng).await?;
        }
        let before = settled_log_bytes(&group).await?;
        let request = take_turn(&group, &mut rng).await?;
        let stored = settled_log_bytes(&group).await?.saturating_sub(before);
        ensure!(stored > 0, "the log's journal has not grown, so it was probably rotated");
        println!("| {measured} | {:.1} kB | {:.1} kB |", request as f64 / 1000.0, stored as f64 / 1000.0);
        turns = measured;
    }
    Ok(())
}

/// Returns the size of the request to the model. The question is random, so that compression hides no repeat of it.
async fn take_turn(group: &Group, rng: &mut Rng) -> Result<usize> {
    let question: String = (0..QUESTION_BYTES).map(|_| rng.alphanumeric()).collect();
    let request = Request::post("/chat/user").header("host", "bench").body(Full::from(question))?;
    let response = HttpConnection::connect(group.proxies()[0]).await?.open(request).await?;
    ensure!(response.status() == 200, "a command returned status {}", response.status());
    let size = response.headers().get(REQUEST_BYTES).context("find the request's size")?.to_str()?.parse()?;
    let answer = response.into_body().collect().await?.to_bytes();
    ensure!(answer.len() == TOKENS * EVENT.len(), "an answer has {} bytes", answer.len());
    Ok(size)
}

async fn settled_log_bytes(group: &Group) -> Result<usize> {
    Sample::default().settle(&group.apis()).await?;
    sleep(NOTES_DELAY).await;
    journal_bytes(&group.leader_state().join("raft/log/store"))
}

/// The bytes in the journals of the Raft log's store. A journal may be preallocated, and then ends with zeros.
fn journal_bytes(store: &Path) -> Result<usize> {
    let mut bytes = 0;
    for entry in fs::read_dir(store).context("find the Raft log")? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "jnl") {
            bytes += fs::read(&path)?.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        }
    }
    Ok(bytes)
}

async fn serve(model: &Model) -> Result<SocketAddr> {
    let messages = Arc::<Mutex<Vec<Value>>>::default();
    hook::serve(model, move |client, request| converse(client, request, Arc::clone(&messages))).await
}

async fn converse(
    client: ModelClient,
    request: Request<Incoming>,
    messages: Arc<Mutex<Vec<Value>>>,
) -> Result<Response<Body>> {
    let question = request.into_body().collect().await?.to_bytes();
    let prompt = {
        let mut messages = messages.lock();
        messages.push(json!({"role": "user", "content": str::from_utf8(&question)?}));
        let prompt = json!({"model": "bench", "stream": true, "messages": *messages}).to_string();
        // The model's answer is always the same.
        messages.push(json!({"role": "assistant", "content": " word".repeat(TOKENS)}));
        Bytes::from(prompt)
    };
    let size = prompt.len();
    let mut response = streams::relay(client, prompt).await?;
    response.headers_mut().insert(REQUEST_BYTES, size.into());
    Ok(response)
}
