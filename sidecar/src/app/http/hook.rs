//! Checks that the application has loaded its hook, and passes each command's time and entropy to it.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use decree_wire::attributes::{header, name};
use decree_wire::hook::{GENERATOR, PROBE_PATH};
use http::header::HOST;
use http::{HeaderValue, Request};
use http_body_util::Full;
use tokio::time::timeout;

use super::connection::{Connection, Failure};
use super::health::connect_error;
use crate::app::{Delivery, HealthError};
use crate::hook::Installed;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// What the client knows about the application's hook.
#[derive(Debug, Default)]
pub(super) struct HookClient {
    installed: OnceLock<Installed>,
    /// The hook has responded since the application was last found unreachable.
    is_verified: AtomicBool,
    /// A command needed a hook, and this pod has none.
    is_missing: AtomicBool,
}

/// A command has entropy, which this pod cannot pass on.
#[derive(Debug)]
pub(super) struct Missing;

impl HookClient {
    pub(super) fn require(&self, hook: Installed) {
        self.installed.get_or_init(|| hook);
    }

    /// Makes the next check ask again if `error` shows that the application is being restarted.
    pub(super) fn observe(&self, error: &HealthError) {
        if matches!(error, HealthError::Unreachable { .. }) {
            self.is_verified.store(false, Ordering::Relaxed);
        }
    }

    /// Succeeds if the application may receive commands: its hook responds, or it needs none.
    pub(super) async fn check(&self, port: u16) -> Result<(), HealthError> {
        let Some(hook) = self.installed.get() else {
            return match self.is_missing.load(Ordering::Relaxed) {
                false => Ok(()),
                true => Err(HealthError::hook(
                    "the log has commands that were applied with a hook, and this pod has none; set \
                     agents[].app.deterministic and recreate the pod",
                )),
            };
        };
        if !self.is_verified.load(Ordering::Relaxed) {
            probe(hook, port).await?;
            self.is_verified.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// The `decree-hook` header for a delivery, if the command has entropy.
    pub(super) fn header(&self, delivery: &Delivery<'_>) -> Result<Option<HeaderValue>, Missing> {
        let Delivery { command, place, .. } = delivery;
        let Some(entropy) = command.extensions.get(name::ENTROPY) else { return Ok(None) };
        let value = self.installed.get().and_then(|hook| {
            sensitive(format!("{} {GENERATOR} {} {} {entropy}", hook.token(), place.position, place.log_time))
        });
        self.is_missing.store(value.is_none(), Ordering::Relaxed);
        value.map(Some).ok_or(Missing)
    }
}

fn sensitive(text: String) -> Option<HeaderValue> {
    let mut value = HeaderValue::try_from(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

async fn probe(hook: &Installed, port: u16) -> Result<(), HealthError> {
    let mut connection = Connection::open(port).await.map_err(|error| connect_error(port, &error))?;
    let request = Request::get(PROBE_PATH)
        .header(HOST, format!("127.0.0.1:{port}"))
        .header(header::HOOK, format!("{} probe", hook.token()))
        .body(Full::default())
        .map_err(|_| HealthError::hook("the hook's token file is damaged; recreate the pod"))?;
    let response = match timeout(PROBE_TIMEOUT, connection.send(request)).await {
        Ok(Ok(response)) => response,
        Ok(Err(Failure::Unsent(detail) | Failure::Sent(detail))) => {
            return Err(HealthError::Unhealthy { detail: format!("GET {PROBE_PATH}: {detail}") });
        }
        Err(_) => {
            return Err(HealthError::Unhealthy {
                detail: format!("GET {PROBE_PATH} timed out after {PROBE_TIMEOUT:?}"),
            });
        }
    };
    let generators = response.headers().get(header::HOOK).and_then(|value| value.to_str().ok());
    match generators.unwrap_or_default().split(',').any(|version| version.trim().parse() == Ok(GENERATOR)) {
        true => Ok(()),
        false => Err(HealthError::hook(&hook.diagnosis())),
    }
}
