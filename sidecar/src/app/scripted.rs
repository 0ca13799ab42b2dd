//! A fake application for tests. It follows a script and records its deliveries.

use std::collections::VecDeque;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use decree_wire::position::Position;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{App, Connected, Delivery, DeliveryError, HealthError, Omitted, Outcome};

/// The scripted result of one delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScriptedResponse {
    /// Respond with this status and body.
    Answer(u16, &'static str),
    /// Respond with this status and no body after a delay.
    Late(u16, Duration),
    /// Respond with this status and an omitted body of this many bytes.
    Large(u16, u64),
    /// Drop the connection before the first byte of the request.
    NotConnected,
    /// Drop the connection after the request has arrived.
    Lost,
    /// Do not respond until [`ScriptedApp::release`].
    Hang,
}

/// A scripted [`App`]. Once the script is exhausted, it echoes the payload with status 200.
#[derive(Debug, Default)]
pub struct ScriptedApp {
    state: Mutex<State>,
    released: Notify,
}

#[derive(Debug, Default)]
struct State {
    script: VecDeque<ScriptedResponse>,
    health_error: Option<HealthError>,
    has_credentials: bool,
    has_previous_credentials: bool,
    connected: bool,
    /// Number of connections opened.
    connections: usize,
    delivered: Vec<(Position, Bytes)>,
    /// Number of leading entries in `delivered` that went to earlier instances.
    lost: usize,
}

impl ScriptedApp {
    /// Appends to the script.
    pub fn then(&self, script: impl IntoIterator<Item = ScriptedResponse>) {
        self.state.lock().script.extend(script);
    }

    /// Makes the application unhealthy, or healthy with `None`.
    pub fn set_health_error(&self, health_error: Option<HealthError>) {
        let mut state = self.state.lock();
        state.connected = false;
        state.health_error = health_error;
    }

    /// Makes deliveries carry credentials.
    pub fn enable_credentials(&self) {
        self.state.lock().has_credentials = true;
    }

    /// Simulates a credential rotation, after which previous credentials exist.
    pub fn rotate_credentials(&self) {
        self.state.lock().has_previous_credentials = true;
    }

    /// Closes the keep-alive connection, as a restarting application would.
    pub fn close_connection(&self) {
        self.state.lock().connected = false;
    }

    /// Simulates a restart: closes the connection and loses everything delivered so far.
    pub fn restart(&self) {
        let mut state = self.state.lock();
        state.connected = false;
        state.lost = state.delivered.len();
    }

    /// Number of connections opened so far.
    pub fn connections(&self) -> usize {
        self.state.lock().connections
    }

    /// The positions delivered to the current instance.
    pub fn current_positions(&self) -> Vec<u64> {
        let state = self.state.lock();
        state.delivered.iter().skip(state.lost).map(|(position, _)| position.0).collect()
    }

    /// Lets one [`ScriptedResponse::Hang`] respond.
    pub fn release(&self) {
        self.released.notify_one();
    }

    /// Every delivery received so far, in order, including retries.
    pub fn delivered(&self) -> Vec<(Position, Bytes)> {
        self.state.lock().delivered.clone()
    }

    /// The positions of [`ScriptedApp::delivered`].
    pub fn positions(&self) -> Vec<u64> {
        self.state.lock().delivered.iter().map(|(position, _)| position.0).collect()
    }
}

fn outcome_of(status: u16, body: Bytes) -> Outcome {
    Outcome {
        status,
        headers: vec![("content-type".into(), "text/plain".into())],
        body: body.into(),
        omitted: None,
    }
}

#[async_trait]
impl App for ScriptedApp {
    async fn connect(&self) -> Result<Connected, HealthError> {
        let mut state = self.state.lock();
        let connected = match state.health_error.clone() {
            None => Connected::Fresh,
            Some(silent @ HealthError::Silent { .. }) => Connected::Silent(silent),
            Some(health_error) => return Err(health_error),
        };
        let reused = std::mem::replace(&mut state.connected, true);
        state.connections += usize::from(!reused);
        Ok(if reused { Connected::Kept } else { connected })
    }

    async fn disconnect(&self) {
        self.close_connection();
    }

    async fn deliver(&self, delivery: &Delivery<'_>) -> Result<Outcome, DeliveryError> {
        let step = {
            let mut state = self.state.lock();
            let step = state.script.pop_front();
            if step == Some(ScriptedResponse::NotConnected) {
                state.connected = false;
                return Err(DeliveryError::NotConnected("scripted failure".into()));
            }
            state.delivered.push((delivery.place.position, delivery.command.payload.clone()));
            if step == Some(ScriptedResponse::Lost) {
                state.connected = false;
                return Err(DeliveryError::Lost("scripted failure".into()));
            }
            step
        };
        match step {
            Some(ScriptedResponse::Answer(status, body)) => {
                Ok(outcome_of(status, Bytes::from_static(body.as_bytes())))
            }
            Some(ScriptedResponse::Late(status, after)) => {
                tokio::time::sleep(after).await;
                Ok(outcome_of(status, Bytes::new()))
            }
            Some(ScriptedResponse::Large(status, bytes)) => Ok(Outcome {
                omitted: Some(Omitted { bytes, sha256: [0; 32] }),
                ..outcome_of(status, Bytes::new())
            }),
            Some(ScriptedResponse::Hang) => {
                self.released.notified().await;
                Ok(outcome_of(200, delivery.command.payload.clone()))
            }
            _ => Ok(outcome_of(200, delivery.command.payload.clone())),
        }
    }

    async fn healthy(&self) -> Result<(), HealthError> {
        self.state.lock().health_error.clone().map_or(Ok(()), Err)
    }

    fn has_credentials(&self) -> bool {
        self.state.lock().has_credentials
    }

    fn swap_credentials(&self) -> bool {
        self.state.lock().has_previous_credentials
    }

    fn overdue_after(&self) -> Duration {
        Duration::from_secs(30)
    }
}
