//! Follows the redirects of a recorded call. If the application did, every replica and replay would call the new URL.

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use decree_wire::shown::truncate;
use http::{HeaderName, Method, Request, StatusCode, header};
use url::Url;

use super::forward::Destination;
use super::location;
use crate::features::calls::CommandCalls;
use crate::upstream::Error;

const MAX_REDIRECTS: usize = 10;
/// What another origin receives besides `Content-*`. Any other header may hold an API key.
const CROSS_ORIGIN_HEADERS: [&str; 7] =
    ["accept", "accept-encoding", "idempotency-key", "range", "traceparent", "tracestate", "user-agent"];

/// Returns the first response that is not a redirect. Connects only to the origins of configured upstreams.
///
/// The application made a routed call with the real URL, so it gets the real URLs back. That includes a redirect to any
/// other origin, which it then follows as it would without Decree.
pub(super) async fn follow(
    destination: &Destination,
    command: &CommandCalls,
    mut request: Request<Bytes>,
) -> Result<Response, Error> {
    let mut name = destination.name.clone();
    let mut uri = destination.url()?;
    let mut url = Url::parse(&uri.to_string()).map_err(|_| Error::BadRequest("the URL is invalid"))?;
    let mut upstreams = destination.agent.features().upstreams.base_urls();
    let is_routed = destination.origin.is_some();
    for redirects in 0..=MAX_REDIRECTS {
        let mut response = destination.send_to(&name, uri, request.clone().map(Body::from)).await?;
        let is_redirect = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
        let target = if is_redirect { response.headers().get(header::LOCATION) } else { None };
        let Some(value) = target else {
            if !is_routed {
                upstreams.retain(|(name, _)| command.records(name));
                location::rewrite(response.headers_mut(), &upstreams, &name, &url);
            } else if redirects > 0 {
                location::make_absolute(response.headers_mut(), &url);
            }
            return Ok(response);
        };
        let invalid = || Error::Failed("it redirected to an invalid URL".into());
        let next = location::resolve(&url, value).ok_or_else(invalid)?;
        let Some((owner, _)) = location::find(&upstreams, &name, &next) else {
            if is_routed {
                location::make_absolute(response.headers_mut(), &url);
                return Ok(response);
            }
            let origin = next.origin().ascii_serialization();
            let origin = truncate(&origin);
            return Err(Error::Failed(format!("it redirected to {origin}; add that URL to spec.upstreams")));
        };
        adapt(&mut request, response.status(), next.origin() == url.origin());
        name = owner.to_owned();
        uri = next.as_str().parse().map_err(|_| invalid())?;
        url = next;
    }
    Err(Error::Failed(format!("it redirected more than {MAX_REDIRECTS} times")))
}

/// Turns `request` into the one that follows a redirect with `status`.
fn adapt(request: &mut Request<Bytes>, status: StatusCode, is_same_origin: bool) {
    let becomes_get = match status.as_u16() {
        301 | 302 => request.method() == Method::POST,
        303 => request.method() != Method::HEAD,
        _ => false,
    };
    if becomes_get {
        *request.method_mut() = Method::GET;
        *request.body_mut() = Bytes::new();
    }
    let is_dropped = |name: &&HeaderName| match name.as_str().starts_with("content-") {
        true => becomes_get,
        false => !is_same_origin && !CROSS_ORIGIN_HEADERS.contains(&name.as_str()),
    };
    let dropped: Vec<_> = request.headers().keys().filter(is_dropped).cloned().collect();
    for name in dropped {
        request.headers_mut().remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_decides_whether_the_method_and_the_body_are_kept() {
        for (method, status, expected) in [
            ("POST", 301, "GET"),
            ("PUT", 302, "PUT"),
            ("PUT", 303, "GET"),
            ("HEAD", 303, "HEAD"),
            ("POST", 308, "POST"),
        ] {
            let mut request =
                Request::builder().method(method).header("content-length", 1).body(Bytes::from("x")).unwrap();
            adapt(&mut request, StatusCode::from_u16(status).unwrap(), true);
            let kept = usize::from(method == expected);
            assert_eq!(
                (request.method().as_str(), request.body().len(), request.headers().len()),
                (expected, kept, kept)
            );
        }
    }
}
