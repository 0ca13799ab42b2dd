//! Serves `/livez` and `/readyz` for the kubelet, and `/metrics` for Prometheus.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::connection_limit::{self, ConnectionLimiter};
use crate::telemetry::metrics::Metrics;

/// Connection limit: enough for the kubelet and a few scrapers. Idle connections are evicted to admit them.
const CONNECTIONS: usize = 64;

/// The operator's readiness gates. It is ready when all are open. Clones share the gates.
#[derive(Clone, Debug, Default)]
pub struct Readiness {
    gates: Arc<Mutex<Vec<Gate>>>,
}

/// The readiness of one component. Initially closed.
#[derive(Clone, Debug)]
pub struct Gate {
    name: &'static str,
    open: Arc<AtomicBool>,
}

impl Readiness {
    /// Adds a gate. The operator is not ready until it is opened.
    pub fn gate(&self, name: &'static str) -> Gate {
        let gate = Gate { name, open: Arc::default() };
        self.gates.lock().push(gate.clone());
        gate
    }

    /// The names of the closed gates.
    pub fn closed(&self) -> Vec<&'static str> {
        let gates = self.gates.lock();
        gates.iter().filter(|gate| !gate.open.load(Ordering::Relaxed)).map(|gate| gate.name).collect()
    }
}

impl Gate {
    /// Marks the component as ready.
    pub fn open(&self) {
        self.open.store(true, Ordering::Relaxed);
    }

    /// Marks the component as not ready.
    pub fn close(&self) {
        self.open.store(false, Ordering::Relaxed);
    }
}

/// A failure of the health listener.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Binding failed, for example because the port is in use.
    #[error("cannot listen on {address} for probes and metrics")]
    Listen {
        /// The listen address.
        address: SocketAddr,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The listener failed while serving.
    #[error("cannot serve probes and metrics")]
    Serve(#[source] std::io::Error),
}

/// Serves the endpoints until `stop` is cancelled.
///
/// # Errors
/// Fails if `address` cannot be bound or the listener fails.
pub async fn serve(
    address: SocketAddr,
    readiness: Readiness,
    metrics: Metrics,
    stop: CancellationToken,
) -> Result<(), Error> {
    let listener = TcpListener::bind(address).map_err(|source| Error::Listen { address, source })?;
    serve_routes(listener, routes(readiness, metrics), stop).await
}

async fn serve_routes(listener: TcpListener, routes: Router, stop: CancellationToken) -> Result<(), Error> {
    let server =
        axum_server::from_tcp(listener).map_err(Error::Serve)?.acceptor(ConnectionLimiter::of(CONNECTIONS));
    let serving = connection_limit::apply_http_limits(server).serve(routes.into_make_service());
    tokio::select! {
        result = serving => result.map_err(Error::Serve),
        () = stop.cancelled() => Ok(()),
    }
}

fn routes(readiness: Readiness, metrics: Metrics) -> Router {
    let readyz = get(|State(readiness): State<Readiness>| async move { ready(&readiness) });
    let text = get(|State(metrics): State<Metrics>| async move { exported(&metrics) });
    Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", readyz.with_state(readiness))
        .route("/metrics", text.with_state(metrics))
}

fn ready(readiness: &Readiness) -> Response {
    match readiness.closed().as_slice() {
        [] => "ok\n".into_response(),
        closed => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("waiting for {}\n", closed.join(", "))).into_response()
        }
    }
}

fn exported(metrics: &Metrics) -> Response {
    const TEXT: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    match metrics.text() {
        Ok(text) => ([(header::CONTENT_TYPE, TEXT)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn malformed_requests_are_rejected_and_idle_connections_do_not_block_probes() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let served =
            tokio::spawn(serve_routes(listener, routes(Readiness::default(), Metrics::new()), stop.clone()));
        let mut idle = Vec::new();
        for _ in 0..3 * CONNECTIONS {
            idle.push(tokio::net::TcpStream::connect(address).await.unwrap());
        }
        let send = async |request: &[u8]| {
            let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
            let (mut read, mut write) = stream.split();
            write.write_all(request).await.unwrap();
            let mut response = Vec::new();
            let _ =
                tokio::time::timeout(Duration::from_secs(30), read.read_to_end(&mut response)).await.unwrap();
            String::from_utf8_lossy(&response).into_owned()
        };
        let livez = b"GET /livez HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
        assert!(send(livez).await.ends_with("ok\n"), "with {} connections open", idle.len());
        assert!(send(b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03").await.starts_with("HTTP/1.1 400"));
        let large = format!("GET /livez HTTP/1.1\r\nhost: a\r\nx: {}\r\n\r\n", "y".repeat(40 << 10));
        assert!(send(large.as_bytes()).await.starts_with("HTTP/1.1 431"));
        assert!(send(livez).await.ends_with("ok\n"));
        stop.cancel();
        served.await.unwrap().unwrap();
    }

    #[test]
    fn ready_when_every_gate_is_open() {
        let readiness = Readiness::default();
        let engines = readiness.gate("engines");
        let webhook = readiness.gate("webhook");
        engines.open();
        assert_eq!(readiness.closed(), ["webhook"]);
        assert_eq!(ready(&readiness).status(), StatusCode::SERVICE_UNAVAILABLE);
        webhook.open();
        assert_eq!(ready(&readiness).status(), StatusCode::OK);
    }
}
