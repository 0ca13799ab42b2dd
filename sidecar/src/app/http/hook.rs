//! Checks that the application has loaded its hook, and passes each command's time and entropy to it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use decree_wire::attributes::{header, name};
use decree_wire::hook::{GENERATOR, GENERATOR_8, PROBE_PATH, decode_entropy};
use decree_wire::position::Position;
use http::header::HOST;
use http::{HeaderMap, HeaderValue, Request};
use http_body_util::Full;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::connection::{Connection, Failure};
use super::health::connect_error;
use crate::app::loopback::Origin;
use crate::app::{Delivery, HealthError};
use crate::hook::Installed;

pub(crate) mod clock;
pub(crate) mod report;
pub(crate) mod routes;

use clock::ReplayClock;
use report::Report;
use routes::RouteHeaders;

pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// What the client knows about the application's hook.
#[derive(Debug, Default)]
pub(super) struct HookClient {
    installed: OnceLock<Installed>,
    /// The hook has responded since the application was last found unreachable.
    is_verified: AtomicBool,
    /// The newest generator of the hook that last responded, or 0. An application that outlives an upgrade of its
    /// sidecar still has the earlier hook, which would ignore a header with a newer generator.
    supported: AtomicU32,
    /// The newest generator that a command has needed, or 0.
    needed: AtomicU32,
    /// The last fields of the header for the next delivery of each position.
    guards: Mutex<BTreeMap<Position, String>>,
    pub(super) routes: RouteHeaders,
    pub(super) clock: Arc<ReplayClock>,
}

/// A command has entropy, which this pod cannot pass on.
#[derive(Debug)]
pub(super) struct Missing;

impl HookClient {
    pub(super) fn require(&self, hook: Installed) {
        self.installed.get_or_init(|| hook);
    }

    pub(super) fn token(&self) -> Option<HeaderValue> {
        sensitive(self.installed.get()?.token().to_owned())
    }

    /// The token, if the loaded hook can set a read's clock.
    pub(super) fn token_for_reads(&self) -> Option<&str> {
        self.installed.get().filter(|_| self.supports(GENERATOR_8)).map(Installed::token)
    }

    /// The `decree-hook` header for one of the sidecar's own reads, during a replay.
    pub(super) fn replay_header(&self) -> Option<HeaderValue> {
        sensitive(format!("{} {}", self.installed.get()?.token(), self.clock.instruction()?))
    }

    /// Makes the next check ask again if `error` shows that the application is being restarted.
    pub(super) fn observe(&self, error: &HealthError) {
        if matches!(error, HealthError::Unreachable { .. }) {
            self.is_verified.store(false, Ordering::Relaxed);
        }
    }

    /// Succeeds if the application may receive commands: its hook responds, or it needs none.
    pub(super) async fn check(&self, port: u16) -> Result<(), HealthError> {
        let needed = self.needed.load(Ordering::Relaxed);
        let Some(hook) = self.installed.get() else {
            return match needed {
                0 => Ok(()),
                _ => Err(HealthError::Hook(
                    "the log has commands that were applied with a hook, and this pod has none; set \
                     agents[].app.deterministic and recreate the pod"
                        .into(),
                )),
            };
        };
        let may_have_failed = hook.may_have_failed();
        if may_have_failed || !self.is_verified.load(Ordering::Relaxed) || !self.supports(needed) {
            let probed = newest_generator(hook, port).await;
            if may_have_failed && probed.is_err() {
                // This also stops deliveries on connections that are already open.
                self.supported.store(0, Ordering::Relaxed);
                self.is_verified.store(false, Ordering::Relaxed);
            }
            let newest = probed?;
            self.supported.store(newest, Ordering::Relaxed);
            self.is_verified.store(true, Ordering::Relaxed);
        }
        if !self.supports(needed) {
            return Err(HealthError::Hook(format!(
                "the application has loaded an older hook, without generator {needed}; restart the application"
            )));
        }
        Ok(())
    }

    /// Asks which process serves, and whether the `other` one still runs.
    pub(super) async fn report(
        &self,
        port: u16,
        other: Option<&str>,
        limit: Duration,
    ) -> Result<Option<Report>, HealthError> {
        let Some(hook) = self.installed.get() else { return Ok(None) };
        let headers = probe(hook, port, other, limit).await?;
        if !headers.contains_key(header::HOOK) {
            self.is_verified.store(false, Ordering::Relaxed);
            return Err(HealthError::Hook(hook.diagnosis()));
        }
        Ok(Report::read(&headers))
    }

    pub(super) fn guard(&self, position: Position, fields: String) {
        self.guards.lock().insert(position, fields);
    }

    /// The `decree-hook` header for a delivery, if the command has entropy.
    pub(super) fn header(&self, delivery: &Delivery<'_>) -> Result<Option<HeaderValue>, Missing> {
        let Delivery { command, place, .. } = delivery;
        let Some(attribute) = command.extensions.get(name::ENTROPY) else { return Ok(None) };
        let guard = self.guards.lock().remove(&place.position).unwrap_or_default();
        let (generator, entropy) = decode_entropy(attribute).ok_or(Missing)?;
        self.needed.fetch_max(generator, Ordering::Relaxed);
        let Some(hook) = self.installed.get() else { return Err(Missing) };
        if !self.supports(generator) {
            return Err(Missing);
        }
        let value = sensitive(format!(
            "{} {generator} {} {} {entropy}{guard}",
            hook.token(),
            place.position,
            place.log_time
        ));
        value.map(Some).ok_or(Missing)
    }

    fn supports(&self, generator: u32) -> bool {
        generator <= self.supported.load(Ordering::Relaxed)
    }
}

pub(super) fn sensitive(text: String) -> Option<HeaderValue> {
    let mut value = HeaderValue::try_from(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

async fn newest_generator(hook: &Installed, port: u16) -> Result<u32, HealthError> {
    let headers = probe(hook, port, None, PROBE_TIMEOUT).await?;
    let generators = headers.get(header::HOOK).and_then(|value| value.to_str().ok());
    newest_listed(generators.unwrap_or_default()).ok_or_else(|| HealthError::Hook(hook.diagnosis()))
}

/// Returns the response's headers.
async fn probe(
    hook: &Installed,
    port: u16,
    other: Option<&str>,
    limit: Duration,
) -> Result<HeaderMap, HealthError> {
    let mut connection =
        Connection::open(port, Origin::Sidecar).await.map_err(|error| connect_error(port, &error))?;
    let other = other.map(|process| format!(" {process}")).unwrap_or_default();
    let request = Request::get(PROBE_PATH)
        .header(HOST, format!("127.0.0.1:{port}"))
        .header(header::HOOK, format!("{} probe{other}", hook.token()))
        .body(Full::default())
        .map_err(|_| HealthError::Hook("the hook's token file is damaged; recreate the pod".into()))?;
    match timeout(limit, connection.send(request)).await {
        Ok(Ok(response)) => Ok(response.into_parts().0.headers),
        Ok(Err(Failure::Unsent(detail) | Failure::Sent(detail))) => {
            Err(HealthError::Unhealthy { detail: format!("GET {PROBE_PATH}: {detail}") })
        }
        Err(_) => {
            Err(HealthError::Unhealthy { detail: format!("GET {PROBE_PATH} timed out after {limit:?}") })
        }
    }
}

/// The newest generator that `list` has together with all earlier ones, which a replay may need.
fn newest_listed(list: &str) -> Option<u32> {
    let listed: Vec<u32> = list.split(',').filter_map(|version| version.trim().parse().ok()).collect();
    (GENERATOR..u32::MAX).take_while(|generator| listed.contains(generator)).last()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generator_counts_only_with_all_earlier_ones() {
        let lists = ["", "1", "1,2", "2, 1", "2", "1,3"];
        assert_eq!(lists.map(newest_listed), [None, Some(1), Some(2), Some(2), None, Some(1)]);
    }
}
