//! Benchmark application that responds immediately and records each command's arrival time.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::Result;
use bytes::Bytes;
use http_body_util::{BodyExt, Collected, Full};
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use tokio::net::TcpListener;
use tokio::sync::RwLock;

use crate::server;

/// The media type of a batch.
pub const BATCH: &str = "application/cloudevents-batch+json";

/// Arrival time per command number.
pub type Arrivals = Arc<Mutex<Vec<Option<Instant>>>>;
/// Holding the write lock blocks the responses of all applications that share it.
pub type Busy = Arc<RwLock<()>>;

/// Listens on an ephemeral port until the process exits.
pub async fn start(busy: Busy) -> Result<(SocketAddr, Arrivals)> {
    start_on(0, busy).await
}

pub async fn start_on(port: u16, busy: Busy) -> Result<(SocketAddr, Arrivals)> {
    let listener = TcpListener::bind(("127.0.0.1", port)).await?;
    let address = listener.local_addr()?;
    let arrivals = Arrivals::default();
    let shared = Arc::clone(&arrivals);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let _ = stream.set_nodelay(true);
            let shared = Arc::clone(&shared);
            let busy = Arc::clone(&busy);
            tokio::spawn(async move {
                let service = service_fn(|request| handle(request, &shared, &busy));
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service)
                    .await
            });
        }
    });
    Ok((address, arrivals))
}

/// Like [`start`], but only counts the commands, including those in batches.
pub async fn start_counting(applied: Arc<AtomicUsize>) -> Result<SocketAddr> {
    let handler = move |request| {
        let applied = Arc::clone(&applied);
        async move {
            let (commands, response) = apply(request).await;
            applied.fetch_add(commands, Ordering::Relaxed);
            Ok(response)
        }
    };
    server::start(handler).await
}

async fn handle(
    request: Request<Incoming>,
    arrivals: &Arrivals,
    busy: &Busy,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let now = Instant::now();
    let id = request.headers().get("ce-id").and_then(|id| id.to_str().ok()?.parse::<usize>().ok());
    let (_, response) = apply(request).await;
    if let Some(id) = id {
        record_arrival(arrivals, id, now);
    }
    drop(busy.read().await);
    Ok(response)
}

/// Returns the number of commands in the request, and the response.
async fn apply(request: Request<Incoming>) -> (usize, Response<Full<Bytes>>) {
    let is_batch = request.headers().get(CONTENT_TYPE).is_some_and(|media| media == BATCH);
    let body = request.into_body().collect().await.map(Collected::to_bytes).unwrap_or_default();
    if !is_batch {
        return (1, Response::new(Full::from("ok")));
    }
    let events: Vec<IgnoredAny> = serde_json::from_slice(&body).unwrap_or_default();
    let outcomes = vec![r#"{"status":200,"data":"ok"}"#; events.len()].join(",");
    (events.len(), Response::new(Full::from(format!("[{outcomes}]"))))
}

/// Records the arrival of command `id`.
pub fn record_arrival(arrivals: &Arrivals, id: usize, now: Instant) {
    let mut arrivals = arrivals.lock();
    if arrivals.len() <= id {
        arrivals.resize(id + 1, None);
    }
    arrivals[id] = Some(now);
}
