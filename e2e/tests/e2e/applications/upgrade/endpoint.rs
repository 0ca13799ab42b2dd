//! A subscription's endpoint that keeps the events it receives.

use std::sync::Arc;

use anyhow::{Result, anyhow};
use parking_lot::Mutex;
use serde_json::Value;
use tiny_http::{Response, Server};

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Event {
    pub(super) idempotency_key: Option<String>,
    /// The body, as a string if it is not JSON.
    pub(super) decision: Value,
}

pub(super) struct Endpoint {
    server: Arc<Server>,
    state: Arc<Mutex<State>>,
}

struct State {
    status: u16,
    /// The decision that gets 422 instead.
    refused: Option<Value>,
    /// Repetitions are left out.
    received: Vec<Event>,
}

impl State {
    fn new(status: u16, refused: Option<Value>) -> Self {
        Self { status, refused, received: Vec::new() }
    }
}

impl Endpoint {
    /// It responds with 503 at first.
    pub(super) fn start() -> Result<Self> {
        let server = Arc::new(Server::http("127.0.0.1:0").map_err(|error| anyhow!("listen: {error}"))?);
        let state = Arc::new(Mutex::new(State::new(503, None)));
        let endpoint = Self { server: Arc::clone(&server), state: Arc::clone(&state) };
        std::thread::spawn(move || {
            for mut request in server.incoming_requests() {
                let body = std::io::read_to_string(request.as_reader()).unwrap_or_default();
                let decision = serde_json::from_str(&body).unwrap_or(Value::String(body));
                let key = request.headers().iter().find(|header| header.field.equiv("idempotency-key"));
                let event = Event { idempotency_key: key.map(|header| header.value.to_string()), decision };
                let mut state = state.lock();
                let status = if state.refused.as_ref() == Some(&event.decision) { 422 } else { state.status };
                if !state.received.contains(&event) {
                    state.received.push(event);
                }
                let _ = request.respond(Response::empty(status));
            }
        });
        Ok(endpoint)
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.server.server_addr())
    }

    /// Also forgets the events so far.
    pub(super) fn respond_with(&self, status: u16) {
        *self.state.lock() = State::new(status, None);
    }

    /// Accepts every other event, and forgets those so far.
    pub(super) fn refuse(&self, decision: Value) {
        *self.state.lock() = State::new(200, Some(decision));
    }

    pub(super) fn received(&self) -> Vec<Event> {
        self.state.lock().received.clone()
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.server.unblock();
    }
}
