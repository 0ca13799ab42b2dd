//! Posts a subscription's event to its endpoint, as a CloudEvent in binary mode.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use axum::body::Body;
use decree_wire::subscription::Webhook;
use http::{HeaderMap, Method, Request, header};
use parking_lot::RwLock;

use super::{Error, Upstreams};
use crate::config::signing_key::SigningKey;
use crate::config::watcher::LoadedExtensions;
use crate::events::subscriptions::Response;
use crate::events::subscriptions::record::Event;
use crate::util::ambient::now_ms;

/// The configured endpoints.
#[derive(Debug, Default)]
pub(crate) struct Webhooks {
    by_subscription: RwLock<BTreeMap<String, Arc<Endpoint>>>,
    is_stopped: AtomicBool,
}

#[derive(Debug)]
struct Endpoint {
    settings: Webhook,
    key: Option<SigningKey>,
}

impl Webhooks {
    pub(crate) fn configure(&self, LoadedExtensions { extensions, mut signing_keys, .. }: LoadedExtensions) {
        let endpoints = extensions.webhooks.into_iter().map(|(name, settings)| {
            let key = signing_keys.remove(&name);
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
        let upstream = upstreams.add_headers(name, request.headers_mut()).map_err(describe)?;
        let head = upstream.send_event(path, request).await.map_err(describe)?;
        Ok(Response {
            status: head.status.as_u16(),
            retry_after: retry_after(&head.headers, SystemTime::now()),
        })
    }
}

impl Endpoint {
    fn request(&self, subscription: &str, event: &Event) -> Result<Request<Body>, String> {
        let (id, data) = (event.idempotency_key(subscription), &event.content.data);
        let mut request = Request::builder()
            .method(Method::POST)
            .header(header::USER_AGENT, concat!("decree/", env!("CARGO_PKG_VERSION")))
            // The client would omit it for an empty body, to which some servers respond with 411.
            .header(header::CONTENT_LENGTH, data.len())
            .header("idempotency-key", &id);
        for (name, value) in event.content.http_headers() {
            request = request.header(name, value);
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
                .header("webhook-signature", key.sign(&id, timestamp, data));
        }
        request
            .body(Body::from(data.clone()))
            .map_err(|error| format!("an event is not valid in HTTP: {error}"))
    }
}

/// A date counts from the response's `Date`, if it has one, because the clocks may differ.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = |name: header::HeaderName| headers.get(name)?.to_str().ok();
    let date = |name: header::HeaderName| httpdate::parse_http_date(text(name)?).ok();
    match text(header::RETRY_AFTER)?.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => date(header::RETRY_AFTER)?.duration_since(date(header::DATE).unwrap_or(now)).ok(),
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn retry_after_is_a_number_of_seconds_or_a_date() {
        let (earlier, later) = ("Thu, 01 Jan 1970 00:01:00 GMT", "Thu, 01 Jan 1970 00:02:00 GMT");
        for (value, date, seconds) in [
            ("7", earlier, Some(7)),
            (later, "", Some(120)),
            (later, earlier, Some(60)),
            (earlier, later, None),
            ("-1", "", None),
        ] {
            let headers = [(header::RETRY_AFTER, value), (header::DATE, date)];
            let headers =
                HeaderMap::from_iter(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
            assert_eq!(
                retry_after(&headers, SystemTime::UNIX_EPOCH),
                seconds.map(Duration::from_secs),
                "{value}"
            );
        }
    }
}
