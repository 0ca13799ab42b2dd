//! A thousand conversations that each wait for a slow model: with equal turns, and with uneven ones and snapshots.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use decree_bench::clients::{Load, Sample};
use decree_bench::http::HttpConnection;
use decree_bench::numbers::{percentile, rate, time};
use decree_bench::rates::Rates;
use decree_bench::sidecars::Group;
use decree_e2e::util::usage::{Usage, peak_resident_kib};
use decree_wire::key::MAX_CONCURRENCY;
use fastrand::Rng;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::group;
use crate::hook::{self, Body, ModelClient};
use crate::model::Model;

pub(crate) const CONVERSATIONS: usize = 1000;
const EQUAL_TURN: Duration = Duration::from_secs(5);
/// One uneven turn in a hundred takes this long.
const LONGEST_TURN: Duration = Duration::from_secs(20);
const TURN_TIMEOUT: Duration = Duration::from_secs(300);
const SAVE_PATH: &str = "/save";

/// Chooses how long the model takes for a turn.
type TurnLength = fn(&mut Rng) -> Duration;

fn equal(_: &mut Rng) -> Duration {
    EQUAL_TURN
}

fn uneven(rng: &mut Rng) -> Duration {
    if rng.u8(..100) == 0 { LONGEST_TURN } else { Duration::from_millis(rng.u64(1000..9000)) }
}

struct Turn {
    length: Duration,
    latency: Duration,
}

pub(crate) async fn run_equal(rates: Rates, sidecar: &Path) -> Result<()> {
    let model = Model::start_with_delay_in_prompt().await?;
    let alone = serve(&model).await?;
    let group = group::start(sidecar, &model, serve, configure).await?;
    let replicated = async |group: &&Group, load| {
        let (sample, _) = converse(&group.apis(), &group.pids(), load, equal).await?;
        sample.settle(&group.apis()).await
    };
    let direct = async |load| Ok(converse(&[alone], &[], load, equal).await?.0);
    rates.compare("Turns of 5 s", &[("Decree", &group)], replicated, "Without Decree", direct).await?;
    println!("| The largest sidecar's peak memory | {} | | |", peak_memory(&group)?);

    let sample = replicated(&&group, Load { is_spread: false, ..rates.load(CONVERSATIONS) }).await?;
    println!("| The same through one pod | {}, {} | | |", describe(&sample), peak_memory(&group)?);
    Ok(())
}

/// One round of `duration`, because the default settings take a snapshot only every 10,000 commands.
pub(crate) async fn run_uneven(duration: Duration, sidecar: &Path) -> Result<()> {
    let model = Model::start_with_delay_in_prompt().await?;
    let alone = serve(&model).await?;
    let load = Load { clients: CONVERSATIONS, duration, is_spread: true };
    let (baseline, baseline_stall) = converse(&[alone], &[], load, uneven).await?;
    let group = group::start(sidecar, &model, serve, configure_snapshots).await?;
    let (sample, stall) = converse(&group.apis(), &group.pids(), load, uneven).await?;
    println!(
        "| Uneven turns with snapshots, {CONVERSATIONS} clients | {}, {} | Without Decree: {} | {:.2} |",
        describe(&sample),
        peak_memory(&group)?,
        describe(&baseline),
        sample.rate() / baseline.rate()
    );
    let [stall, baseline_stall] = [stall, baseline_stall].map(|stall| time(stall.as_secs_f64()));
    println!("| Their longest stall | {stall} | Without Decree: {baseline_stall} | |");
    let status = group.status().await?;
    eprintln!("snapshots: {}; paced: {}", status["snapshots"], status["paced"]);
    Ok(())
}

fn describe(sample: &Sample) -> String {
    format!("{}, {}", rate(sample.rate()), time(sample.p50.as_secs_f64()))
}

fn peak_memory(group: &Group) -> Result<String> {
    let peaks = group.pids().into_iter().map(peak_resident_kib).collect::<Result<Vec<_>>>()?;
    Ok(format!("{} MiB", peaks.into_iter().max().unwrap_or(0) / 1024))
}

/// Also returns the longest stall: the most that any turn took beyond its model's time.
///
/// The conversations start evenly over five seconds. So that neither this nor the last turns dilute the rate, the sample's
/// `elapsed` is the average duration of a conversation.
async fn converse(
    servers: &[SocketAddr],
    pids: &[u32],
    load: Load,
    length: TurnLength,
) -> Result<(Sample, Duration)> {
    let monitors = pids.iter().map(|pid| Usage::of(*pid)).collect::<Result<Vec<_>>>()?;
    let clients = (0..).zip(load.servers(servers)).map(|(user, server)| {
        tokio::spawn(async move {
            sleep(EQUAL_TURN * user / load.clients as u32).await;
            take_turns(server, user, load.duration, length).await
        })
    });
    let mut turns = Vec::new();
    for client in clients.collect::<Vec<_>>() {
        turns.extend(client.await.context("a client panicked")??);
    }
    let mut latencies: Vec<_> = turns.iter().map(|turn| turn.latency).collect();
    let mut sample = Sample {
        requests: turns.len(),
        elapsed: latencies.iter().sum::<Duration>() / load.clients as u32,
        p50: percentile(&mut latencies, 0.5),
        p99: percentile(&mut latencies, 0.99),
        ..Sample::default()
    };
    for monitor in monitors {
        sample.memory_mb = sample.memory_mb.max(monitor.read()?.0);
        sample.cpu.push(monitor.cpu_time()?);
    }
    let stall = turns.iter().map(|turn| turn.latency.saturating_sub(turn.length)).max();
    Ok((sample, stall.unwrap_or_default()))
}

async fn take_turns(server: SocketAddr, user: u32, round: Duration, length: TurnLength) -> Result<Vec<Turn>> {
    let mut connection = HttpConnection::connect(server).await?;
    let mut rng = Rng::with_seed(user.into());
    let mut turns = Vec::new();
    let started = Instant::now();
    while started.elapsed() < round {
        let length = length(&mut rng);
        let request = Request::post("/v1/commands")
            .header("host", "bench")
            .header("content-type", "text/plain")
            .header("ce-partitionkey", format!("user{user}"))
            .body(Full::from(length.as_millis().to_string()))?;
        let sent = Instant::now();
        let response =
            timeout(TURN_TIMEOUT, connection.open(request)).await.context("a turn timed out")??;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        ensure!(status == 200, "a command returned status {status}: {body:?}");
        turns.push(Turn { length, latency: sent.elapsed() });
    }
    Ok(turns)
}

fn configure(config: &mut Value) {
    group::extensions(config)["concurrency"] = json!({"limit": MAX_CONCURRENCY});
}

fn configure_snapshots(config: &mut Value) {
    configure(config);
    config["snapshots"] = json!({"sources": {"bench": {"http": {"save": SAVE_PATH, "load": "/load"}}}});
}

async fn serve(model: &Model) -> Result<SocketAddr> {
    hook::serve(model, apply).await
}

async fn apply(client: ModelClient, request: Request<Incoming>) -> Result<Response<Body>> {
    if request.uri().path() == SAVE_PATH {
        return Ok(Response::new(hook::whole("{}")));
    }
    let prompt = request.into_body().collect().await?.to_bytes();
    // A health check has no body.
    if !prompt.is_empty() {
        let response = client.call(prompt).await?;
        let status = response.status();
        response.into_body().collect().await?;
        ensure!(status == 200, "a call returned status {status}");
    }
    Ok(Response::new(hook::whole("")))
}
