//! The connection for deliveries, and the application instance behind it. It knows nothing about commands.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::heartbeat::Trouble;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::app::instance::InstanceId;
use crate::app::instance::verdict::{Observation, Verdict, verdict};
use crate::app::{App, Connected, HealthError};
use crate::replica::diagnosis;
use crate::replica::halt::Halt;
use crate::replica::state::ReplicaState;

/// How long the first instance's listeners must stay unchanged. A starting application may open them one by
/// one.
const LISTENER_SETTLE_TIME: Duration = Duration::from_millis(500);

pub(super) enum Peer {
    /// This instance may receive the next command.
    Ready(InstanceId),
    /// The application is starting, or busy with other requests.
    Pending,
    Unreachable(Trouble),
}

#[derive(Debug)]
pub(super) struct Connection {
    app: Arc<dyn App>,
    state: Arc<ReplicaState>,
    /// Identified once, right after connecting.
    pub(super) instance: Option<InstanceId>,
    /// The observed instance and when it was first seen. Used only until a command has been applied.
    first: Option<(InstanceId, Instant)>,
    /// The health check timed out on connect, so the next delivery does not excuse further timeouts.
    pub(super) is_silent: bool,
}

impl Connection {
    pub(super) fn new(app: Arc<dyn App>, state: Arc<ReplicaState>) -> Self {
        Self { app, state, instance: None, first: None, is_silent: false }
    }

    pub(super) async fn close(&mut self) {
        self.app.disconnect().await;
        self.instance = None;
        self.first = None;
    }

    pub(super) async fn open(&mut self, stop: &CancellationToken) -> Result<Peer, Halt> {
        let started = Instant::now();
        let mut connected = self.reach_application(stop).await?;
        if connected == Ok(Connected::Kept) {
            if let Some(instance) = &self.instance {
                return Ok(Peer::Ready(instance.clone()));
            }
            // The current listeners do not identify the peer of an older connection, so reconnect.
            self.app.disconnect().await;
            connected = self.reach_application(stop).await?;
        }
        self.instance = None;
        let is_busy = self.state.traffic.responded_since(started, self.app.overdue_after())
            || self.state.status.read().delivery.lanes.values().any(|lane| lane.is_working);
        match connected {
            Ok(fresh) => self.is_silent = matches!(fresh, Connected::Silent(_)),
            Err(HealthError::Silent { .. }) if is_busy => return Ok(Peer::Pending),
            Err(unhealthy) => return Ok(Peer::Unreachable(diagnosis::unhealthy(&unhealthy))),
        }
        self.identify_instance()
    }

    async fn reach_application(
        &self,
        stop: &CancellationToken,
    ) -> Result<Result<Connected, HealthError>, Halt> {
        let connected = tokio::select! {
            biased;
            () = stop.cancelled() => return Err(Halt::Stopped),
            connected = self.app.connect() => connected,
        };
        Ok(match connected {
            // A silent instance may still be starting. One that has accepted commands is merely busy, and
            // would get no deliveries for as long as it stayed so.
            Ok(Connected::Silent(silent)) if !self.has_accepted_command() => {
                self.app.disconnect().await;
                Err(silent)
            }
            connected => connected,
        })
    }

    /// Whether the listening instance has accepted a command before.
    fn has_accepted_command(&self) -> bool {
        let instance = self.state.recorded().life;
        instance.is_some_and(|instance| self.state.observe() == Observation::Life(instance))
    }

    /// Identifies the instance behind a new connection, if it may receive the next command.
    fn identify_instance(&mut self) -> Result<Peer, Halt> {
        let observation = self.state.observe();
        let recorded = self.state.recorded();
        if verdict(&recorded, &observation) != Verdict::Known {
            return Err(Halt::StateUnknown);
        }
        let instance = match observation {
            Observation::Nobody => return Ok(Peer::Unreachable(diagnosis::nothing_listens())),
            Observation::Life(instance) => instance,
            Observation::Hidden => InstanceId::unidentified(),
        };
        let has_received = recorded.life.is_some() || recorded.begun.is_some();
        self.instance = (has_received || self.settled(&instance)).then_some(instance);
        Ok(self.instance.clone().map_or(Peer::Pending, Peer::Ready))
    }

    /// Whether the first instance's listeners have been stable for [`LISTENER_SETTLE_TIME`].
    fn settled(&mut self, instance: &InstanceId) -> bool {
        match &self.first {
            Some((observation, since)) if observation == instance => since.elapsed() >= LISTENER_SETTLE_TIME,
            _ => {
                self.first = Some((instance.clone(), Instant::now()));
                false
            }
        }
    }
}
