//! Passes connection upgrades, such as WebSockets, through to the local application. Their traffic is not replicated.

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode, Version, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

use crate::server::problem::Problem;
use crate::util::task;

/// Interval between checks that the application may still serve clients.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Protocols that carry HTTP requests, which would bypass the log. Clients continue without such an upgrade (RFC
/// 9110, section 7.8).
const CARRIES_HTTP: [&str; 4] = ["h2", "h2c", "http", "tls"];

/// The `Upgrade` header to forward, if the client offers a protocol that may be tunneled.
pub(super) fn offer(parts: &Parts) -> Option<HeaderValue> {
    let carries_http = |protocol: &&str| {
        let name = protocol.split('/').next().unwrap_or_default();
        CARRIES_HTTP.iter().any(|known| known.eq_ignore_ascii_case(name))
    };
    let allowed: Vec<&str> = protocols(&parts.headers).filter(|protocol| !carries_http(protocol)).collect();
    let is_possible = parts.version == Version::HTTP_11 && !allowed.is_empty();
    is_possible.then(|| HeaderValue::from_str(&allowed.join(", ")).ok())?
}

pub(super) fn is_websocket(headers: &HeaderMap) -> bool {
    protocols(headers).any(|protocol| protocol.eq_ignore_ascii_case("websocket"))
}

fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let values = headers.get_all(header::UPGRADE).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|protocol| !protocol.is_empty())
}

/// Sets the headers that request or confirm an upgrade.
pub(super) fn announce(headers: &mut HeaderMap, protocols: HeaderValue) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, protocols);
}

/// The limit on upgraded connections.
#[derive(Debug)]
pub(super) struct Tunnels {
    slots: Arc<Semaphore>,
    limit: usize,
}

/// The client's side of a requested upgrade.
#[derive(Debug)]
pub(super) struct Tunnel {
    client: OnUpgrade,
    slot: OwnedSemaphorePermit,
}

impl Tunnels {
    pub(super) fn new(limit: usize) -> Self {
        Self { slots: Arc::new(Semaphore::new(limit)), limit }
    }

    /// Reserves a tunnel if the request asks for one.
    pub(super) fn reserve(&self, parts: &mut Parts) -> Result<Option<Tunnel>, Problem> {
        let Some(client) = offer(parts).and_then(|_| parts.extensions.remove()) else { return Ok(None) };
        let slot = Arc::clone(&self.slots).try_acquire_owned().map_err(|_| {
            Problem::over_quota(format!(
                "this agent already has {} upgraded connections; try again",
                self.limit
            ))
        })?;
        Ok(Some(Tunnel { client, slot }))
    }
}

impl Tunnel {
    /// If the application accepted the upgrade, copies bytes both ways until either side closes or `is_serving`
    /// returns false.
    pub(super) fn open(self, response: &mut Response, is_serving: impl Fn() -> bool + Send + 'static) {
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return;
        }
        let Self { client, slot } = self;
        let application = hyper::upgrade::on(response);
        let copy = async {
            let (client, application) =
                tokio::try_join!(client, application).map_err(std::io::Error::other)?;
            tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(application)).await
        };
        let stale = async move {
            while is_serving() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        task::spawn(async move {
            tokio::select! {
                result = copy => tracing::debug!(?result, "an upgraded connection ended"),
                () = stale => {}
            }
            drop(slot);
        });
    }
}

/// 501: the request needs a kind of connection that the proxy cannot provide.
pub(super) fn unsupported(detail: &str) -> Problem {
    Problem::new(
        StatusCode::NOT_IMPLEMENTED,
        "upgrade-not-supported",
        "this kind of connection is not supported",
        detail,
    )
}
