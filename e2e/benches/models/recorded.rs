//! The time that an application waits for a recorded call, beside the same call without `record`.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use decree_bench::http::HttpConnection;
use decree_bench::numbers::{ms, percentile};
use decree_bench::rates::Rates;
use decree_bench::rounds::{MEMBERS, PAYLOAD, alternate};
use decree_bench::server;
use decree_bench::sidecars::Group;
use decree_wire::settings::RECORDING_LEVEL;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use serde_json::json;
use tokio::sync::Mutex;

use crate::model::Model;

const CLIENTS: [usize; 2] = [1, 64];

/// An application that passes each command to the model.
#[derive(Default)]
struct Application {
    sidecar: Option<HttpConnection>,
    waits: Vec<Duration>,
}

type Shared = Arc<Mutex<Application>>;

pub(crate) async fn run(rates: &Rates, sidecar: &Path, model: &Model) -> Result<()> {
    let groups = [start(sidecar, model, false).await?, start(sidecar, model, true).await?];
    let body = Bytes::from(vec![b'x'; PAYLOAD]);
    println!("\neach command makes one call; the wait is measured in all {MEMBERS} applications");
    println!("clients | calls      | wait p50  wait p99  per second");
    for clients in CLIENTS {
        for (group, _) in alternate(rates.report.rounds, groups.iter().collect()) {
            group.post("/v1/commands", &body, rates.load(clients)).await?;
        }
        let mut medians = Vec::new();
        for (name, (_, applications)) in ["unrecorded", "recorded"].into_iter().zip(&groups) {
            let mut waits = Vec::new();
            for application in applications {
                waits.append(&mut application.lock().await.waits);
            }
            let bound = waits.len() as f64 / waits.iter().sum::<Duration>().as_secs_f64();
            let [p50, p99] = [0.5, 0.99].map(|share| percentile(&mut waits, share));
            println!("{clients:>7} | {name:<10} | {:>6}ms {:>7}ms {bound:>11.1}", ms(p50), ms(p99));
            medians.push(p50);
        }
        println!("{clients:>7} | added      | {:>6}ms", ms(medians[1].saturating_sub(medians[0])));
    }
    println!("per second: the most commands that these waits allow");
    Ok(())
}

async fn start(sidecar: &Path, model: &Model, records: bool) -> Result<(Group, Vec<Shared>)> {
    let mut ports = Vec::new();
    let mut applications = Vec::new();
    for _ in 0..MEMBERS {
        let application = Shared::default();
        ports.push(serve(Arc::clone(&application)).await?.port());
        applications.push(application);
    }
    let next = Cell::new(0);
    let group = Group::start_with(sidecar, MEMBERS, |mut config| {
        config["classes"][0]["port"] = json!(ports[next.replace(next.get() + 1)]);
        config["upstreams"] = json!([model.upstream()]);
        let settings = &mut config["group"]["fixed"]["settings"];
        settings["level"] = json!(RECORDING_LEVEL);
        settings["classes"]["bench"]["extensions"] =
            json!({"recorded": Vec::from_iter(records.then_some("model"))});
        config
    });
    let group = group.await?;
    for (number, application) in applications.iter().enumerate() {
        let api = group.api(number).context("find the sidecar")?;
        application.lock().await.sidecar = Some(HttpConnection::connect(api).await?);
    }
    Ok((group, applications))
}

async fn serve(application: Shared) -> Result<SocketAddr> {
    server::start(move |request| apply(Arc::clone(&application), request)).await
}

async fn apply(application: Shared, request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
    let body = request.into_body().collect().await?.to_bytes();
    let Application { sidecar, waits } = &mut *application.lock().await;
    if let Some(sidecar) = sidecar.as_mut()
        && !body.is_empty()
    {
        let call = Request::post("/v1/upstreams/model").header("host", "bench");
        let started = Instant::now();
        let status = sidecar.send(call.body(body.into())?).await?;
        ensure!(status == 200, "a call returned status {status}");
        waits.push(started.elapsed());
    }
    Ok(Response::default())
}
