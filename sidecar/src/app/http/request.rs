//! Builds the HTTP request for a delivery.

use bytes::Bytes;
use decree_wire::delivery::{apply_headers, replicate_headers};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, HeaderValue};
use http::uri::PathAndQuery;
use http::{HeaderMap, Method, Request, Uri};
use http_body_util::Full;

use super::events;
use super::response::HOP_BY_HOP;
use super::settings::{Settings, Target};
use crate::app::Delivery;

/// Returns `None` if no request can be built, as when the class replicates HTTP and the command holds no
/// request.
pub(super) fn build(delivery: &Delivery<'_>, settings: &Settings) -> Option<Request<Full<Bytes>>> {
    let Delivery { command, identity, place } = *delivery;
    let (method, target, mut headers) = match &settings.target {
        Target::Apply { path } => (Method::POST, path.as_str(), apply_headers(command, identity, place)),
        Target::Replicate => {
            let request = command.request.as_ref()?;
            let method = Method::from_bytes(request.method.as_bytes()).ok()?;
            (method, request.target.as_str(), replicate_headers(command, identity, place))
        }
    };
    if command.request.is_some() {
        // A client that writes to the log directly can set any header. Removing one parses its name, so look first.
        if headers.keys().any(|name| HOP_BY_HOP.contains(&name.as_str())) {
            for header in HOP_BY_HOP {
                headers.remove(header);
            }
        }
        headers.remove(EXPECT); // the body is sent immediately
    }
    assemble(method, target, headers, command.payload.clone(), settings)
}

/// Returns `None` if the class has no `apply` endpoint.
pub(super) fn build_batch(batch: &[Delivery<'_>], settings: &Settings) -> Option<Request<Full<Bytes>>> {
    let Target::Apply { path } = &settings.target else { return None };
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(events::MEDIA_TYPE))]);
    assemble(Method::POST, path, headers, events::encode(batch).ok()?.into(), settings)
}

fn assemble(
    method: Method,
    target: &str,
    mut headers: HeaderMap,
    body: Bytes,
    settings: &Settings,
) -> Option<Request<Full<Bytes>>> {
    if !headers.contains_key(HOST) {
        headers.insert(HOST, HeaderValue::try_from(format!("127.0.0.1:{}", settings.port)).ok()?);
    }
    for (name, value) in &settings.deliver_headers {
        headers.insert(name, value.clone()); // overrides a header of the same name in the command
    }
    // Send the length of an empty body too (RFC 9110, section 8.6). Many handlers fail without it.
    if body.is_empty() && !method.is_safe() {
        headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = method;
    *request.uri_mut() = Uri::from(target.parse::<PathAndQuery>().ok()?);
    *request.headers_mut() = headers;
    Some(request)
}
