//! The HTTPS server for the admission webhook and for sidecar certificate requests. Its certificate is
//! reloaded without a restart.
//!
//! ```text
//!  API server ──HTTPS──▶ admission review ──▶ injection (no I/O)
//!                          └─ reads the engine cache
//!  sidecars ────HTTPS──▶ certificate issuance
//! ```

pub mod engines;
pub mod review;

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderValue, header};
use axum::middleware::map_response;
use axum::response::Response;
use axum_server::Handle;
use axum_server::tls_rustls::{RustlsAcceptor, RustlsConfig};
use decree_crds::DecisionEngine;
use k8s_openapi::api::core::v1::ResourceRequirements;
use kube::Client;
use kube::runtime::reflector::Store;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::admission::inject::sidecar::Sidecar;
use crate::connection_limit::{self, ConnectionLimiter};
use crate::model::conditions::ValidationErrors;
use crate::model::validate::pod::check_resources;
use crate::pki::webhook;
use crate::telemetry::metrics::Metrics;
use engines::Cached;
use review::Reviewer;

/// Timeout for the TLS handshake, and for a connection's first request.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Connection limit. Each API server uses one or two, and idle connections are evicted to admit them.
const CONNECTIONS: usize = 128;
/// How long in-flight requests may take at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The webhook's startup options.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Config {
    /// Port that the webhook listens on.
    #[arg(long, env = "DECREE_WEBHOOK_LISTEN_PORT", default_value_t = 8443)]
    pub webhook_port: u16,
    /// Image pull policy for the sidecar.
    #[arg(long, env = "DECREE_SIDECAR_PULL_POLICY", default_value = "IfNotPresent")]
    pub sidecar_pull_policy: String,
    /// Sidecar resource requests and limits as JSON, for engines that do not specify them.
    #[arg(long, env = "DECREE_SIDECAR_RESOURCES", value_parser = resources)]
    pub sidecar_resources: Option<ResourceRequirements>,
    /// Leave the sidecar's user ID unset. Use this if the cluster assigns user IDs per namespace and rejects
    /// others, as OpenShift does.
    #[arg(long, env = "DECREE_CLUSTER_GIVES_USERS")]
    pub cluster_gives_users: bool,
    /// Certificate options.
    #[command(flatten)]
    pub certs: webhook::Config,
}

fn resources(text: &str) -> Result<ResourceRequirements, serde_json::Error> {
    serde_json::from_str(text)
}

impl Config {
    /// Logs what is wrong with the default resources. This is not fatal, because engines may override them.
    pub(crate) fn log_invalid_resources(&self) {
        let Some(resources) = &self.sidecar_resources else { return };
        let mut errors = ValidationErrors::default();
        check_resources("sidecar.resources", resources, &mut errors);
        if let Some(error) = errors.into_message() {
            tracing::error!(%error, "pods with the default sidecar resources cannot run; correct the Helm values");
        }
    }

    /// The default sidecar settings, which an engine may override.
    pub fn sidecar(&self, image: String) -> Sidecar {
        let defaults = Sidecar::new(image);
        Sidecar {
            pull_policy: self.sidecar_pull_policy.clone(),
            resources: self.sidecar_resources.clone().unwrap_or(defaults.resources),
            image: defaults.image,
            volume: None,
            env: Vec::new(),
            user: if self.cluster_gives_users { None } else { defaults.user },
        }
    }
}

/// A failure of the webhook listener.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Binding failed, for example because the port is in use.
    #[error("cannot listen on {address} for the webhook")]
    Listen {
        /// The listen address.
        address: SocketAddr,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The listener failed while serving.
    #[error("cannot serve the webhook")]
    Serve(#[source] std::io::Error),
}

/// The admission routes. The caller keeps the `engines` store up to date.
pub(crate) fn admission_routes(
    sidecar: Sidecar,
    client: Client,
    engines: Store<DecisionEngine>,
    metrics: Metrics,
) -> Router {
    let engines = Arc::new(Cached::new(engines, client.clone()));
    Reviewer::new(engines, sidecar, metrics).with_pacing(client).routes()
}

/// Adds `Connection: close` to responses once `shutdown` is cancelled, so that clients reconnect to another
/// replica.
pub(crate) fn close_on_shutdown(routes: Router, shutdown: CancellationToken) -> Router {
    routes.layer(map_response(move |mut response: Response| {
        if shutdown.is_cancelled() {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        std::future::ready(response)
    }))
}

/// Waits for `certificates`, then serves `routes` until `stop` is cancelled. Returns without serving if the
/// sender is dropped.
///
/// # Errors
/// Fails if `address` cannot be bound or the listener fails.
pub async fn run(
    address: SocketAddr,
    routes: Router,
    certificates: oneshot::Receiver<RustlsConfig>,
    stop: CancellationToken,
) -> Result<(), Error> {
    let listener = listen(address).map_err(|source| Error::Listen { address, source })?;
    let Ok(certificates) = certificates.await else { return Ok(()) };
    serve(listener, certificates, routes, stop).await
}

fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Serves `routes` over HTTPS until `stop` is cancelled, then drains in-flight requests.
///
/// # Errors
/// Fails if the listener fails.
pub async fn serve(
    listener: TcpListener,
    certificates: RustlsConfig,
    routes: Router,
    stop: CancellationToken,
) -> Result<(), Error> {
    let handle = Handle::new();
    let acceptor = RustlsAcceptor::new(certificates).handshake_timeout(HANDSHAKE_TIMEOUT);
    let server = axum_server::from_tcp(listener)
        .map_err(Error::Serve)?
        .acceptor(acceptor.acceptor(ConnectionLimiter::of(CONNECTIONS)))
        .handle(handle.clone())
        .first_request_timeout(HANDSHAKE_TIMEOUT);
    let server = connection_limit::apply_http_limits(server).serve(routes.into_make_service());
    let drained = async {
        stop.cancelled().await;
        handle.graceful_shutdown(Some(DRAIN_TIMEOUT));
        std::future::pending().await
    };
    tokio::select! {
        result = server => result.map_err(Error::Serve),
        () = drained => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_response_during_shutdown_closes_the_connection() {
        let shutdown = CancellationToken::new();
        let routes = close_on_shutdown(Router::new().route("/", get(|| async { "ok" })), shutdown.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        tokio::spawn(async move { axum::serve(listener, routes).await });
        let mut response = vec![0; 512];
        client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        let read = client.read(&mut response).await.unwrap();
        assert!(response[..read].ends_with(b"ok"), "{}", String::from_utf8_lossy(&response));
        shutdown.cancel();
        client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        response.clear();
        client.read_to_end(&mut response).await.unwrap();
        assert!(response.ends_with(b"ok"), "{}", String::from_utf8_lossy(&response));
    }
}
