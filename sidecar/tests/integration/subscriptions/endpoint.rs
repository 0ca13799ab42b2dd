//! An HTTP endpoint that records the requests that it gets.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use parking_lot::Mutex;

use crate::support::ports::free_port;
use crate::support::web::Server;

pub(super) struct Endpoint {
    pub(super) port: u16,
    pub(super) state: Arc<Mutex<EndpointState>>,
    server: Option<Server>,
}

pub(super) struct EndpointState {
    pub(super) attempts: Vec<Attempt>,
    /// The status for a request's body.
    pub(super) respond: fn(&str) -> u16,
    pub(super) delay: Duration,
}

#[derive(Clone, Debug)]
pub(super) struct Attempt {
    headers: HeaderMap,
    pub(super) body: String,
    pub(super) status: u16,
}

impl Attempt {
    pub(super) fn header(&self, name: &str) -> &str {
        self.headers[name].to_str().unwrap()
    }
}

impl Endpoint {
    pub(super) fn start() -> Self {
        let state = EndpointState { attempts: Vec::new(), respond: |_| 200, delay: Duration::ZERO };
        let mut endpoint = Self { port: free_port(), state: Arc::new(Mutex::new(state)), server: None };
        endpoint.listen();
        endpoint
    }

    pub(super) fn listen(&mut self) {
        let router = Router::new().route("/base/hook", post(receive)).with_state(self.state.clone());
        self.server = Some(Server::at(self.port, router));
    }

    /// Closes the port and all connections.
    pub(super) fn stop(&mut self) {
        self.server = None;
    }

    pub(super) fn count(&self) -> usize {
        self.state.lock().attempts.len()
    }
}

async fn receive(
    State(state): State<Arc<Mutex<EndpointState>>>,
    headers: HeaderMap,
    body: String,
) -> StatusCode {
    let (status, delay) = {
        let mut state = state.lock();
        let status = (state.respond)(&body);
        state.attempts.push(Attempt { headers, body, status });
        (status, state.delay)
    };
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    StatusCode::from_u16(status).unwrap()
}
