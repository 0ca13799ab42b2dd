//! A model server for `enrich`. It numbers its responses, so that no two are equal.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Barrier;

use super::web::Server;

/// A request that the model received.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) target: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: String,
}

/// Dropping it closes its port.
pub(crate) struct Model {
    shared: Arc<Shared>,
    server: Server,
}

struct Shared {
    calls: Mutex<Vec<Call>>,
    pair: Barrier,
}

impl Model {
    pub(crate) fn start() -> Self {
        let shared = Arc::new(Shared { calls: Mutex::default(), pair: Barrier::new(2) });
        let server = Server::start(Router::new().fallback(respond).with_state(shared.clone()));
        Self { shared, server }
    }

    /// Its entry in the sidecar configuration's `upstreams`.
    pub(crate) fn upstream(&self, name: &str, timeout: Duration) -> Value {
        json!({"name": name, "url": self.server.url(), "timeoutMs": timeout.as_millis()})
    }

    pub(crate) fn calls(&self) -> Vec<Call> {
        self.shared.calls.lock().clone()
    }
}

/// `/pair` responds once two calls are waiting. Other paths name an encoding or a way to fail.
async fn respond(State(shared): State<Arc<Shared>>, uri: Uri, headers: HeaderMap, body: String) -> Response {
    let number = {
        let mut calls = shared.calls.lock();
        calls.push(Call { target: uri.to_string(), headers, body });
        calls.len()
    };
    match uri.path() {
        "/pair" => _ = shared.pair.wait().await,
        "/hang" => return std::future::pending().await,
        "/error" => return (StatusCode::INTERNAL_SERVER_ERROR, "{}").into_response(),
        "/busy" => return problem(StatusCode::SERVICE_UNAVAILABLE, "about:blank"),
        "/dead" => return problem(StatusCode::SERVICE_UNAVAILABLE, "urn:decree:problem:unavailable"),
        "/dying" if number == 1 => return broken_body(),
        "/dying" if number == 2 => {
            return problem(StatusCode::BAD_GATEWAY, "urn:decree:problem:application-broke-off");
        }
        "/dying" if number == 3 => {
            return problem(StatusCode::SERVICE_UNAVAILABLE, "urn:decree:problem:unavailable");
        }
        "/long" => return format!("\"{}\"", "x".repeat(200 << 10)).into_response(),
        "/missing" => return (StatusCode::NOT_FOUND, "{}").into_response(),
        "/text" => return "1, \"admin\": true".into_response(),
        "/huge" => return format!("\"{}\"", "x".repeat(1 << 20)).into_response(),
        "/document" => {
            let pieces = [b"\"".to_vec(), vec![b'x'; 3_000_000], b"\"".to_vec()];
            return Body::from_stream(futures::stream::iter(pieces.map(Ok::<_, std::io::Error>)))
                .into_response();
        }
        "/compressed" => return compressed("7"),
        "/compressed-huge" => return compressed(&"7".repeat(2 << 20)),
        "/mislabeled" => return ([("content-encoding", "utf-8")], "7").into_response(),
        _ => {}
    }
    format!("{number}.10\n").into_response()
}

fn problem(status: StatusCode, kind: &str) -> Response {
    (status, [("content-type", "application/problem+json")], json!({"type": kind}).to_string())
        .into_response()
}

fn broken_body() -> Response {
    Body::from_stream(futures::stream::iter([Ok("1"), Err(std::io::Error::other("killed"))])).into_response()
}

fn compressed(body: &str) -> Response {
    ([("content-encoding", "zstd")], zstd::bulk::compress(body.as_bytes(), 1).unwrap()).into_response()
}
