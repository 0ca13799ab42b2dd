//! Calls from the application to named upstreams, each behind a circuit breaker, and the POSTs of subscriptions.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::Body;
use decree_wire::document::Document;
use decree_wire::document::features::Upstream as Settings;
use decree_wire::hook::ANY_UPSTREAM;
use http::{HeaderMap, Request, Response, Uri};
use parking_lot::RwLock;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use url::Url;

use crate::config::credentials::FeatureCredentials;
use crate::scale::Scale;

mod breaker;
mod client;
mod error;
mod guard;
mod limits;
mod pool;
mod routed;
#[cfg(not(decree_quickstart))]
mod sigv4;
#[cfg(decree_quickstart)]
mod without_sigv4;

use breaker::State;
pub(crate) use client::CallOptions;
use client::{Config, Upstream};
pub(crate) use error::Error;
pub(crate) use guard::UpstreamStatus;
pub(crate) use limits::{CALL_TIMEOUT, ClientTimeouts};
use routed::RoutedClients;
#[cfg(decree_quickstart)]
use without_sigv4 as sigv4;

#[derive(Debug, Default)]
pub(crate) struct Upstreams {
    /// By name, each with the headers to add to its calls.
    configured: RwLock<BTreeMap<String, (Arc<Upstream>, HeaderMap)>>,
    /// Has the settings of [`ANY_UPSTREAM`].
    any: OnceLock<Arc<Upstream>>,
    routed: RoutedClients,
}

impl Upstreams {
    /// Lets routed calls trust the certificates that the hook leaves in its status `directory`.
    pub(crate) fn follow_hook(&self, directory: PathBuf) {
        self.routed.directory.get_or_init(|| directory);
    }

    fn any(&self) -> Arc<Upstream> {
        let any = self.any.get_or_init(|| {
            let settings = Settings {
                name: ANY_UPSTREAM.into(),
                // Each call has its own URL, and one with `https` has another client.
                url: "http://any".into(),
                timeout_ms: CALL_TIMEOUT.as_secs() * 1000,
                breaker: Default::default(),
                tls: None,
            };
            let config =
                Config { settings, tls: Default::default(), egress: Default::default(), access_key: None };
            Arc::new(Upstream::new(config, Scale::default()))
        });
        Arc::clone(any)
    }

    /// Replaces the set of upstreams. An unchanged upstream keeps its breaker and its connections.
    pub(crate) fn configure(&self, document: &Document, credentials: &FeatureCredentials, scale: &Scale) {
        let mut current = self.configured.write();
        let next = document.features.upstreams.iter().map(|settings| {
            let name = &settings.name;
            let config = Config {
                settings: settings.clone(),
                tls: credentials.upstream_tls.get(name).cloned().unwrap_or_default(),
                egress: document.upstream_egress.get(name).cloned().unwrap_or_default(),
                access_key: credentials.upstream_keys.get(name).cloned(),
            };
            let unchanged = current.get(name).map(|(old, _)| old).filter(|old| old.config == config);
            let upstream =
                unchanged.cloned().unwrap_or_else(|| Arc::new(Upstream::new(config, scale.clone())));
            (name.clone(), (upstream, credentials.upstream_headers.get(name).cloned().unwrap_or_default()))
        });
        *current = next.collect();
        self.routed.clear();
    }

    /// The URL of `target` in upstream `name`. `target` is empty or starts with `/` or `?`.
    pub(crate) fn url(&self, name: &str, target: &str) -> Result<Uri, Error> {
        client::resolve(
            &self.configured.read().get(name).ok_or(Error::Unknown)?.0.config.settings.url,
            target,
        )
    }

    /// The name and base URL of each upstream.
    pub(crate) fn base_urls(&self) -> Vec<(String, Url)> {
        let all = self.configured.read();
        all.iter()
            .filter_map(|(name, (upstream, _))| {
                Some((name.clone(), upstream.config.settings.url.parse().ok()?))
            })
            .collect()
    }

    /// Sends `request` with the credentials of upstream `name`, so `url` must have that upstream's origin.
    pub(crate) async fn send_to(
        &self,
        name: &str,
        url: Uri,
        mut request: Request<Body>,
        options: &CallOptions,
    ) -> Result<Response<Body>, Error> {
        let upstream = match name {
            ANY_UPSTREAM => self.any(),
            _ => self.add_headers(name, request.headers_mut())?,
        };
        let client = match options.is_routed && url.scheme_str() == Some("https") {
            true => self.routed.client(&upstream, &url, options.proxy.clone())?,
            false => upstream.client()?,
        };
        upstream.send(client, url, request, options).await
    }

    /// Adds the configured headers of upstream `name`, and returns that upstream.
    pub(crate) fn add_headers(&self, name: &str, headers: &mut HeaderMap) -> Result<Arc<Upstream>, Error> {
        let (upstream, configured) = self.configured.read().get(name).cloned().ok_or(Error::Unknown)?;
        // They replace the placeholder key that a client library insists on.
        headers.extend(configured);
        Ok(upstream)
    }

    /// The time limit of upstream `name`, if it is configured.
    pub(crate) fn timeout(&self, name: &str) -> Option<Duration> {
        self.configured
            .read()
            .get(name)
            .map(|(upstream, _)| Duration::from_millis(upstream.config.settings.timeout_ms))
    }

    pub(crate) fn status(&self) -> Vec<UpstreamStatus> {
        let all = self.configured.read();
        all.values().map(|(upstream, _)| upstream.guard.status()).collect()
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        let all = self.status();
        if all.is_empty() {
            return;
        }
        let states = Family::<[(&str, String); 2], Gauge>::default();
        let calls = Family::<[(&str, String); 2], Counter>::default();
        for UpstreamStatus { name, state, successes, failures, rejections, .. } in all {
            let labels = |key, value: &str| [("upstream", name.clone()), (key, value.to_owned())];
            for (each, label) in
                [(State::Closed, "closed"), (State::Open, "open"), (State::HalfOpen, "half-open")]
            {
                states.get_or_create(&labels("state", label)).set(i64::from(each == state));
            }
            for (count, label) in [(successes, "success"), (failures, "failure"), (rejections, "rejected")] {
                calls.get_or_create(&labels("result", label)).inc_by(count);
            }
        }
        registry.register("decree_breaker_state", "Circuit breaker state (1 for the current state)", states);
        registry.register("decree_upstream_calls", "Calls to upstreams by result", calls);
    }
}
