//! The application's health check: an HTTP GET if a path is configured, otherwise a TCP connect.

use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::Bytes;
use decree_wire::attributes::header::HOOK;
use http::Request;
use http::header::{HOST, HeaderValue};
use http_body_util::Full;
use tokio::time::timeout;

use super::connection::{Connection, Failure};
use super::settings::Settings;
use super::tls::TlsDetector;
use crate::app::HealthError;
use crate::app::loopback::Origin;

/// Timeout for the health check's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Classifies a failure of [`Connection::open`]. A timeout means that the application is running but busy.
pub(super) fn connect_error(port: u16, error: &io::Error) -> HealthError {
    let detail = error.to_string();
    match error.kind() {
        ErrorKind::TimedOut => HealthError::Silent { detail },
        _ => HealthError::Unreachable { port, detail },
    }
}

/// Runs one health check on a separate connection.
pub(super) async fn check(
    settings: &Settings,
    tls: &TlsDetector,
    replay_header: Option<HeaderValue>,
) -> Result<(), HealthError> {
    let has_replay_time = replay_header.is_some();
    let mut health = request(settings, tls, replay_header).await;
    // The replay's time is frozen until the check passes, so a warm-up period or a rate limit would never end.
    if has_replay_time && matches!(health, Err(HealthError::Unhealthy { .. })) {
        health = request(settings, tls, None).await;
    }
    if tls.expects_tls(settings.port).await { Err(HealthError::Tls { port: settings.port }) } else { health }
}

async fn request(
    settings: &Settings,
    tls: &TlsDetector,
    replay_header: Option<HeaderValue>,
) -> Result<(), HealthError> {
    let port = settings.port;
    let mut connection =
        Connection::open(port, Origin::Sidecar).await.map_err(|error| connect_error(port, &error))?;
    let Some(path) = &settings.health_path else { return Ok(()) };
    let unhealthy = |detail| HealthError::Unhealthy { detail };
    let mut request = Request::new(Full::new(Bytes::new()));
    *request.uri_mut() = path.parse().map_err(|_| unhealthy(format!("{path:?} is not a valid path")))?;
    let host = HeaderValue::from_str(&format!("127.0.0.1:{port}"));
    request.headers_mut().insert(HOST, host.map_err(|e| unhealthy(e.to_string()))?);
    if let Some(value) = replay_header {
        request.headers_mut().insert(HOOK, value);
    }
    let response = match timeout(RESPONSE_TIMEOUT, connection.send(request)).await {
        Ok(Ok(response)) => response,
        Ok(Err(Failure::Unsent(detail) | Failure::Sent(detail))) => {
            tls.observe(None);
            return Err(unhealthy(format!("GET {path}: {detail}")));
        }
        Err(_) => {
            let detail = format!("GET {path} timed out after {RESPONSE_TIMEOUT:?}");
            return Err(HealthError::Silent { detail });
        }
    };
    let status = response.status();
    tls.observe(Some(status.as_u16()));
    if status.is_success() || status.is_redirection() {
        Ok(())
    } else {
        Err(unhealthy(format!("GET {path} returned {status}")))
    }
}
