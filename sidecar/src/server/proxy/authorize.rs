//! Asks a forward-auth endpoint whether a client's request may be ordered. Anything but a 2xx response refuses it.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use decree_kafka::Tls;
use decree_wire::document::proxy::Authorize;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, Uri, header};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::forward::Forwarder;
use super::forwarded_for::{append_forwarded_for, original_scheme};
use super::pool::Destination;
use crate::server::header_names::{is_same_header, remove_if};
use crate::server::hop_by_hop;
use crate::server::listener::Client;
use crate::server::problem::Problem;
use crate::util::https::{self, HttpsClient};

/// Timeout for the endpoint's response head.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The endpoint's decision.
#[derive(Debug)]
pub(super) enum Decision {
    /// The request may be ordered. Holds the headers of the endpoint's response.
    Allow(HeaderMap),
    /// The client gets this response.
    Deny(Response),
}

/// Calls the endpoint.
#[derive(Debug, Default)]
pub(super) struct Authorizer {
    /// The client for `authorize.url`, and the settings that it was built from.
    remote: Mutex<Option<(Uri, Tls, HttpsClient)>>,
}

impl Authorizer {
    /// Checks the request with the head `parts`. `application` is used for `authorize.path`.
    pub(super) async fn check(
        &self,
        settings: &Authorize,
        tls: &Tls,
        application: &Forwarder,
        to: &Destination,
        parts: &Parts,
    ) -> Result<Decision, Problem> {
        let mut check = subrequest(parts);
        let target = settings.url.as_ref().or(settings.path.as_ref());
        check.uri = target.and_then(|target| target.parse().ok()).ok_or_else(|| failed("it is invalid"))?;
        let call = async {
            match settings.url {
                Some(_) => self.call_remote(tls, check).await,
                None => application.send(to, check, Body::empty()).await,
            }
        };
        let response = timeout(TIMEOUT, call)
            .await
            .map_err(|_| failed(&format!("it timed out after {TIMEOUT:?}")))??;
        match response.status().as_u16() {
            200..300 => Ok(Decision::Allow(response.into_parts().0.headers)),
            // A redirect leads to a login page.
            300..=399 | 401 | 403 | 429 => Ok(Decision::Deny(response)),
            status => Err(failed(&format!("it responded with status {status}"))),
        }
    }

    async fn call_remote(&self, tls: &Tls, mut check: Parts) -> Result<Response, Problem> {
        let client = self.client(&check.uri, tls).map_err(|why| failed(&why))?;
        check.headers.remove(header::HOST);
        append_forwarded_for(&mut check);
        let response = client.request(Request::from_parts(check, Body::empty())).await;
        let mut response = response.map_err(|error| failed(&https::describe(&error)))?;
        hop_by_hop::strip(response.headers_mut());
        Ok(response.map(Body::new))
    }

    fn client(&self, url: &Uri, tls: &Tls) -> Result<HttpsClient, String> {
        let mut cached = self.remote.lock();
        if let Some((_, _, client)) = cached.as_ref().filter(|(at, with, _)| at == url && with == tls) {
            return Ok(client.clone());
        }
        let client = https::client(url, tls)?;
        *cached = Some((url.clone(), tls.clone(), client.clone()));
        Ok(client)
    }
}

fn failed(why: &str) -> Problem {
    let detail =
        format!("the request was not ordered, because the replicate.authorize endpoint failed: {why}");
    Problem::new(StatusCode::BAD_GATEWAY, "authorization-failed", "cannot authorize the request", detail)
}

/// Builds a GET with the client's headers, and with the headers in which nginx and Traefik describe the request.
fn subrequest(parts: &Parts) -> Parts {
    let (mut check, ()) = Request::new(()).into_parts();
    parts.extensions.get::<Client>().map(|client| check.extensions.insert(*client));
    check.headers = parts.headers.clone();
    hop_by_hop::strip(&mut check.headers);
    // These concern the client's body and resource, not the endpoint's.
    remove_if(&mut check.headers, |name| {
        name.starts_with("if-") || ["content-length", "content-encoding", "expect", "range"].contains(&name)
    });
    let target = parts.uri.path_and_query().map_or("/", http::uri::PathAndQuery::as_str).as_bytes();
    let method = parts.method.as_str().as_bytes();
    let host = parts.headers.get(header::HOST);
    let host = host.map_or(&[][..], HeaderValue::as_bytes);
    let url = [original_scheme(&check.headers).as_bytes(), b"://", host, target].concat();
    for (name, value) in [
        ("x-forwarded-method", method),
        ("x-forwarded-uri", target),
        ("x-forwarded-host", host),
        ("x-original-method", method),
        ("x-original-uri", target),
        ("x-original-url", &url),
    ] {
        remove_if(&mut check.headers, |sent| is_same_header(sent, name));
        check
            .headers
            .extend(HeaderValue::from_bytes(value).ok().map(|value| (HeaderName::from_static(name), value)));
    }
    check.headers.entry("x-forwarded-proto").or_insert(HeaderValue::from_static("http"));
    check
}

/// Removes the identity headers that a client sent, which the application would otherwise trust.
pub(super) fn remove_identity(settings: &Authorize, headers: &mut HeaderMap) {
    remove_if(headers, |sent| settings.identity_headers.iter().any(|name| is_same_header(sent, name)));
}

/// The identity headers in the endpoint's `response`.
pub(super) fn identity(settings: &Authorize, response: &HeaderMap) -> Vec<(String, Bytes)> {
    let mut identity = Vec::new();
    for name in settings.identity_headers.iter().map(|name| name.to_ascii_lowercase()) {
        let values = response.get_all(&name).iter();
        identity.extend(values.map(|value| (name.clone(), Bytes::copy_from_slice(value.as_bytes()))));
    }
    identity
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_original_url_has_the_scheme_that_the_ingress_reports() {
        for (forwarded, scheme) in [
            (None, "http"),
            (Some("https"), "https"),
            (Some("HTTPS , http"), "https"),
            (Some("http, https"), "http"),
            (Some("https://other.example/?"), "http"),
        ] {
            let mut request = Request::put("/a?b").header("host", "shop.example");
            if let Some(value) = forwarded {
                request = request.header("x-forwarded-proto", value);
            }
            let check = subrequest(&request.body(()).unwrap().into_parts().0);
            assert_eq!(check.headers["x-original-url"], format!("{scheme}://shop.example/a?b"));
        }
    }
}
