//! Builds the HTTP request for a delivery.

use bytes::Bytes;
use decree_wire::delivery::{apply_headers, replicate_headers};
use http::header::{CONTENT_LENGTH, EXPECT, HOST, HeaderValue};
use http::uri::PathAndQuery;
use http::{Method, Request, Uri};
use http_body_util::Full;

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
    let authority = format!("127.0.0.1:{}", settings.port);
    if !headers.contains_key(HOST) {
        headers.insert(HOST, HeaderValue::from_str(&authority).ok()?);
    }
    if command.request.is_some() {
        for header in HOP_BY_HOP {
            headers.remove(header); // a client that writes to the log directly can set any header
        }
        headers.remove(EXPECT); // the body is sent immediately
    }
    for (name, value) in &settings.deliver_headers {
        headers.insert(name, value.clone()); // overrides a header of the same name in the command
    }
    // Send the length of an empty body too (RFC 9110, section 8.6). Many handlers fail without it.
    if command.payload.is_empty() && !method.is_safe() {
        headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    let mut request = Request::new(Full::new(command.payload.clone()));
    *request.method_mut() = method;
    *request.uri_mut() = Uri::from(target.parse::<PathAndQuery>().ok()?);
    *request.headers_mut() = headers;
    Some(request)
}
