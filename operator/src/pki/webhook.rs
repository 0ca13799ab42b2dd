//! The webhook's TLS certificates: creation, renewal, hot reload, and the CA bundle that the API server
//! trusts.
//!
//! ```text
//!  Secret ─▶ plan ─▶ sign ─▶ Secret ─▶ TLS configuration ─▶ webhook listener
//!                               └────▶ caBundle ─▶ MutatingWebhookConfiguration
//! ```

pub mod ca_bundle;
pub mod tls;

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use axum_server::tls_rustls::RustlsConfig;
use futures::StreamExt;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::core::v1::Secret;
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, watch_object};
use kube::{Api, Client};
use prometheus_client::metrics::gauge::Gauge;
use rustls::ServerConfig;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::ca_store;
use super::secret;
use crate::kubernetes::lease::Leadership;
use crate::pki::ca::Material;
use crate::pki::ca_store::{CaStore, REQUEST_TIMEOUT};
use crate::pki::profile::Profile;
use crate::telemetry::health::Gate;

/// Interval between checks for a due renewal or rotation step. The check uses cached objects.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before the next check after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The operator becomes unready after the Secret's watch has been broken this long, because the certificate
/// it serves may be outdated.
const MAX_WATCH_OUTAGE: Duration = Duration::from_secs(60);

/// Names of the operator's own Kubernetes objects.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Config {
    /// Namespace that the operator runs in.
    #[arg(long, env = "DECREE_OPERATOR_NAMESPACE", default_value = "decree")]
    pub operator_namespace: String,
    /// Service through which the API server reaches the webhook.
    #[arg(long, env = "DECREE_WEBHOOK_SERVICE", default_value = "decree-webhook")]
    pub webhook_service: String,
    /// Secret that stores the webhook's certificates. The chart creates it empty.
    #[arg(long, env = "DECREE_WEBHOOK_SECRET", default_value = "decree-webhook-tls")]
    pub webhook_secret: String,
    /// Secret that stores the CA for sidecar certificates. The chart creates it empty.
    #[arg(long, env = "DECREE_PEERS_SECRET", default_value = "decree-peers")]
    pub peers_secret: String,
    /// Name of the webhook's MutatingWebhookConfiguration.
    #[arg(long, env = "DECREE_WEBHOOK_CONFIGURATION", default_value = "decree")]
    pub webhook_configuration: String,
}

impl Config {
    /// The `host:port` at which sidecars reach the operator.
    pub fn address(&self) -> String {
        format!("{}.{}.svc:443", self.webhook_service, self.operator_namespace)
    }

    /// The DNS names that the webhook's certificate must cover.
    fn names(&self) -> Vec<String> {
        let name = format!("{}.{}.svc", self.webhook_service, self.operator_namespace);
        vec![name.clone(), format!("{name}.cluster.local")]
    }
}

/// A failure to maintain the webhook's certificates.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The certificates could not be read from or stored in the Secret.
    #[error(transparent)]
    Custody(#[from] ca_store::Error),
    /// The MutatingWebhookConfiguration could not be patched.
    #[error("cannot set the caBundle of MutatingWebhookConfiguration {0}")]
    Bundle(String, #[source] kube::Error),
    /// The MutatingWebhookConfiguration does not exist.
    #[error("MutatingWebhookConfiguration {0} does not exist; reinstall the chart with helm upgrade")]
    NoConfiguration(String),
    /// The certificate cannot be served.
    #[error(transparent)]
    Tls(#[from] tls::Error),
    /// The request to the API server timed out.
    #[error(
        "cannot set the caBundle of MutatingWebhookConfiguration {0}: no response within {REQUEST_TIMEOUT:?}"
    )]
    TooSlow(String),
}

/// Maintains the webhook's certificates. Every operator replica serves them; only the leader creates and
/// renews them.
#[derive(Clone)]
pub(crate) struct WebhookCertManager {
    client: Client,
    config: Config,
    store: CaStore,
    leadership: Leadership,
    gate: Gate,
    trusted: Gauge,
}

/// The most recently observed state.
#[derive(Default)]
struct ObservedState {
    secret: Option<Secret>,
    configuration: Option<MutatingWebhookConfiguration>,
    /// When the Secret's watch broke, if it is broken.
    watch_broken_since: Option<Instant>,
    served: Option<Material>,
    /// The required CA bundle, and when the webhook configuration was first seen to contain it.
    trusted: Option<(String, Instant)>,
}

impl WebhookCertManager {
    /// Performs no I/O. `gate` opens once the API server can call the webhook.
    pub(crate) fn new(client: Client, config: Config, leadership: Leadership, gate: Gate) -> Self {
        let namespace = config.operator_namespace.clone();
        let name = config.webhook_secret.clone();
        let profile = Profile::webhook(config.names());
        let store = CaStore::new(client.clone(), namespace, name, profile, leadership.clone());
        Self { client, config, store, leadership, gate, trusted: Gauge::default() }
    }

    /// Keeps `trusted` at 1 while the API server trusts this replica's certificate.
    pub(crate) fn with_gauge(self, trusted: Gauge) -> Self {
        Self { trusted, ..self }
    }

    /// Waits for the initial certificate, creating it if needed. Returns `None` if `stop` is cancelled first.
    pub(crate) async fn initialize(&self, stop: &CancellationToken) -> Option<RustlsConfig> {
        loop {
            match self.initial_config().await {
                Ok(Some(server)) => return Some(RustlsConfig::from_config(server)),
                Ok(None) => {}
                Err(error) => report(&error),
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return None,
                () = sleep(RETRY_DELAY) => {}
            }
        }
    }

    async fn initial_config(&self) -> Result<Option<Arc<ServerConfig>>, Error> {
        let stored = self.store.fetch().await?;
        let material = self.store.reconcile(stored, None, None).await?;
        Ok(material.map(|material| tls::server(&material)).transpose()?)
    }

    /// Watches the Secret and serves its current certificate until `stop` is cancelled.
    pub(crate) async fn run(self, serving: RustlsConfig, stop: CancellationToken) {
        let mut secrets = watch_object(self.store.secrets(), self.store.name()).default_backoff().boxed();
        let all: Api<MutatingWebhookConfiguration> = Api::all(self.client.clone());
        let mut configurations =
            watch_object(all, &self.config.webhook_configuration).default_backoff().boxed();
        let mut observed = ObservedState::default();
        let mut pause = CHECK_INTERVAL;
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(secret) = secrets.next() => observed.update_secret(secret),
                Some(configuration) = configurations.next() => match configuration {
                    Ok(configuration) => observed.configuration = configuration,
                    Err(error) => tracing::warn!(%error, "cannot watch the MutatingWebhookConfiguration"),
                },
                () = sleep(pause) => {}
            }
            if observed.watch_broken_since.is_some() {
                // A watch that resumes after an error emits nothing until the Secret changes, so poll it.
                match self.store.fetch().await {
                    Ok(secret) => observed.update_secret(Ok(Some(secret))),
                    Err(ca_store::Error::Gone(_)) => observed.update_secret(Ok(None)),
                    Err(
                        ca_store::Error::Secret(..)
                        | ca_store::Error::Authority(_)
                        | ca_store::Error::TooSlow(_),
                    ) => {}
                }
            }
            pause = match self.maintain(&serving, &mut observed).await {
                Ok(()) => CHECK_INTERVAL,
                Err(error) => {
                    report(&error);
                    RETRY_DELAY
                }
            };
            observed.update_readiness(&self.gate);
            self.trusted.set(observed.is_trusted().into());
        }
    }

    async fn maintain(&self, serving: &RustlsConfig, observed: &mut ObservedState) -> Result<(), Error> {
        let secret = match observed.secret.clone() {
            Some(secret) => secret,
            // A deleted Secret fails here, which warns the administrator before the served certificate
            // expires.
            None => self.store.fetch().await?,
        };
        // Count only the time for which this Secret's bundle has been trusted, not an earlier bundle.
        let wanted = secret::read(&secret).map(|material| material.ca_bundle());
        let trusted = observed.trusted.as_ref().filter(|(trusted, _)| Some(trusted) == wanted.as_ref());
        let trusted = trusted.map(|(_, since)| since.elapsed());
        let Some(material) = self.store.reconcile(secret, observed.served.as_ref(), trusted).await? else {
            return Ok(());
        };
        if observed.served.as_ref() != Some(&material) {
            serving.reload_from_config(tls::server(&material)?);
            observed.served = Some(material.clone());
        }
        let name = &self.config.webhook_configuration;
        let Some(configuration) = &observed.configuration else {
            return Err(Error::NoConfiguration(name.clone()));
        };
        if self.leadership.is_leader() {
            let authorities = material.ca_bundle();
            let ensured =
                timeout(REQUEST_TIMEOUT, ca_bundle::ensure(&self.client, configuration, &authorities));
            let ensured = ensured.await.map_err(|_| Error::TooSlow(name.clone()))?;
            if ensured.map_err(|source| Error::Bundle(name.clone(), source))? {
                tracing::info!(configuration = %name, "set the caBundle");
            }
        }
        observed.update_trust(&material);
        Ok(())
    }
}

impl ObservedState {
    fn update_secret(&mut self, secret: Result<Option<Secret>, watcher::Error>) {
        match secret {
            Ok(secret) => {
                self.secret = secret;
                self.watch_broken_since = None;
            }
            Err(error) => {
                self.watch_broken_since.get_or_insert_with(Instant::now);
                tracing::warn!(%error, "cannot watch the webhook's certificate Secret");
            }
        }
    }

    /// Tracks since when the `caBundle` has contained every CA of `material`.
    fn update_trust(&mut self, material: &Material) {
        let wanted = material.ca_bundle();
        let is_trusted = self.configuration.as_ref().is_some_and(|found| ca_bundle::trusts(found, &wanted));
        self.trusted = match self.trusted.take() {
            _ if !is_trusted => None,
            Some((trusted, since)) if trusted == wanted => Some((trusted, since)),
            Some(_) | None => Some((wanted, Instant::now())),
        };
    }

    fn is_trusted(&self) -> bool {
        let known = self.served.as_ref().zip(self.configuration.as_ref());
        known.is_some_and(|(served, found)| ca_bundle::trusts(found, &served.ca))
    }

    /// Updates readiness. A replica is ready if the API server trusts its certificate and it can observe
    /// changes to the Secret.
    fn update_readiness(&self, gate: &Gate) {
        let is_watching = self.watch_broken_since.is_none_or(|since| since.elapsed() < MAX_WATCH_OUTAGE);
        match self.is_trusted() {
            true if is_watching => gate.open(),
            // Leave readiness unchanged: a removed bundle is restored shortly, and affects all replicas
            // alike.
            _ if is_watching => {}
            _ => gate.close(),
        }
    }
}

fn report(error: &Error) {
    let cause = error.source().map(ToString::to_string);
    tracing::warn!(%error, cause, "cannot maintain the webhook's certificates");
}
