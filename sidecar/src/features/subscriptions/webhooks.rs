//! Posts a subscription's event to its endpoint, as a CloudEvent in binary or structured mode.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use axum::body::Body;
use decree_wire::attributes::{CONTENT_TYPE, TRACEPARENT, TRACESTATE};
use decree_wire::document::Document;
use decree_wire::subscription::{self, Webhook};
use http::{HeaderMap, Method, Request, header};
use parking_lot::RwLock;

use super::Response;
use crate::config::credentials::FeatureCredentials;
use crate::config::signing_key::SigningKeys;
use crate::protocol::cloud_event::structured;
use crate::protocol::subscriptions::record::Event;
use crate::upstream::{Error, Upstreams};
use crate::util::ambient::now_ms;

mod excerpt;
mod retry_after;

use excerpt::{excerpt, redirect_target};
use retry_after::retry_after;

/// The configured endpoints.
#[derive(Debug, Default)]
pub(crate) struct Webhooks {
    by_subscription: RwLock<BTreeMap<String, Arc<Endpoint>>>,
    is_stopped: AtomicBool,
}

#[derive(Debug)]
struct Endpoint {
    settings: Webhook,
    key: Option<SigningKeys>,
}

impl Webhooks {
    pub(crate) fn configure(&self, document: &Document, credentials: &FeatureCredentials) {
        let endpoints = document.webhooks.clone().into_iter().map(|(name, settings)| {
            let key = credentials.signing_keys.get(&name).cloned();
            (name, Arc::new(Endpoint { settings, key }))
        });
        *self.by_subscription.write() = endpoints.collect();
    }

    /// Pauses every endpoint until the process exits.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_paused(&self, subscription: &str) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
            || self.by_subscription.read().get(subscription).is_none_or(|endpoint| endpoint.settings.paused)
    }

    pub(crate) fn request(&self, subscription: &str) -> Option<subscription::Request> {
        self.by_subscription.read().get(subscription)?.settings.request.clone()
    }

    /// Makes one attempt, and follows no redirect. An error says why there is no response.
    pub(crate) async fn post(
        &self,
        upstreams: &Upstreams,
        subscription: &str,
        event: &Event,
    ) -> Result<Response, String> {
        let endpoint = self.by_subscription.read().get(subscription).cloned().ok_or("it has no endpoint")?;
        let Webhook { upstream: name, path, .. } = &endpoint.settings;
        let describe = |error: Error| format!("upstream {name} {error}");
        let mut request = endpoint.request(subscription, event)?;
        let mut credentials = HeaderMap::new();
        let upstream = upstreams.add_headers(name, &mut credentials).map_err(describe)?;
        request.headers_mut().extend(credentials.clone());
        let response = upstream.send_event(path, request).await.map_err(describe)?;
        let status = response.status();
        if status.is_success() {
            return Ok(Response { status: status.as_u16(), ..Response::default() });
        }
        Ok(Response {
            status: status.as_u16(),
            retry_after: retry_after(response.headers(), SystemTime::now()),
            location: if status.is_redirection() { redirect_target(response.headers()) } else { None },
            excerpt: excerpt(response.body(), &credentials),
        })
    }
}

impl Endpoint {
    fn request(&self, subscription: &str, event: &Event) -> Result<Request<Body>, String> {
        let id = event.idempotency_key(subscription);
        let is_structured = self.settings.structured;
        let body = if is_structured { event.content.to_json().into() } else { event.content.data.clone() };
        let mut request = Request::builder()
            .method(Method::POST)
            .header(header::USER_AGENT, concat!("decree/", env!("CARGO_PKG_VERSION")))
            // The client would omit it for an empty body, to which some servers respond with 411.
            .header(header::CONTENT_LENGTH, body.len())
            .header("idempotency-key", &id);
        if is_structured {
            request = request.header(CONTENT_TYPE, structured::MEDIA_TYPE);
        }
        for (name, value) in event.content.with_short_headers().http_headers() {
            if !is_structured || [TRACEPARENT, TRACESTATE].contains(&name.as_str()) {
                request = request.header(name, &*value);
            }
        }
        if self.settings.signing_secret.is_some() {
            let key = self
                .key
                .as_ref()
                .ok_or("its signing secret is missing, or is not whsec_ followed by Base64")?;
            let timestamp = now_ms() / 1000;
            request = request
                .header("webhook-id", &id)
                .header("webhook-timestamp", timestamp)
                .header("webhook-signature", key.sign(&id, timestamp, &body));
        }
        request.body(Body::from(body)).map_err(|error| format!("an event is not valid in HTTP: {error}"))
    }
}
