//! Converts a replicated HTTP request into a command, leaving out headers that no delivery may carry.

use bytes::Bytes;
use decree_wire::attributes::{CONTENT_TYPE, HTTP_PREFIX, TRACEPARENT, TRACESTATE, header, name};
use decree_wire::command::{Command, Request};
use decree_wire::proposal;
use http::HeaderMap;
use http::request::Parts;

use crate::server::hop_by_hop::{self, is_hop_by_hop};

/// Headers that are never stored. A proxy's credentials are not meant for the application. Content encoding is not
/// negotiated, so that responses stay comparable. Length and framing are set again for each delivery.
const EXCLUDED_HEADERS: [&str; 4] = ["proxy-authorization", "accept-encoding", "content-length", "expect"];
/// Headers that identify a command.
const IDENTITY_HEADERS: [&str; 4] = ["ce-id", "ce-source", header::IDEMPOTENCY_KEY, CONTENT_TYPE];
/// Headers stored in dedicated command fields.
const FIELD_HEADERS: [&str; 5] = [CONTENT_TYPE, TRACEPARENT, TRACESTATE, "ce-id", "ce-source"];

/// Converts the request into a command. It has no id unless the client sent `Idempotency-Key`, `ce-id` or a
/// structured-mode CloudEvent. It still has the client's [credentials](super::credentials).
///
/// # Errors
/// Fails if the headers that identify the command are invalid. This is always a client error.
pub(super) fn capture(parts: &Parts, body: Bytes, delivered: &HeaderMap) -> Result<Command, proposal::Error> {
    let Command { id, source, content_type, .. } = parse_identity(&parts.headers)?;
    let (traceparent, tracestate) = proposal::trace_context(&parts.headers);
    let mut command = Command {
        id,
        source,
        content_type,
        traceparent,
        tracestate,
        request: Some(Request {
            method: parts.method.as_str().to_owned(),
            target: target(parts),
            headers: stored_headers(parts, delivered),
        }),
        payload: body,
        ..Command::default()
    };
    proposal::adopt_event_identity(&mut command)?;
    Ok(command)
}

/// Parses the id, source and content type by the same rules as the local API.
fn parse_identity(headers: &HeaderMap) -> Result<Command, proposal::Error> {
    // Other attributes belong to the application, and must not be validated.
    if headers.keys().any(|header| header.as_str().starts_with(HTTP_PREFIX)) {
        return proposal::from_http(&identity_headers(headers), Bytes::new());
    }
    proposal::from_http(headers, Bytes::new())
}

fn identity_headers(headers: &HeaderMap) -> HeaderMap {
    let selected = headers.iter().filter(|(header, _)| IDENTITY_HEADERS.contains(&header.as_str()));
    selected.map(|(header, value)| (header.clone(), value.clone())).collect()
}

/// Removes the hop-by-hop headers, except that the command keeps its identity even if `Connection` lists that.
pub(super) fn strip_hop_by_hop(headers: &mut HeaderMap) {
    let identity = identity_headers(headers);
    hop_by_hop::strip(headers);
    headers.extend(identity);
}

fn target(parts: &Parts) -> String {
    let target = parts.uri.path_and_query().map_or("/", http::uri::PathAndQuery::as_str);
    if target.starts_with('/') { target.to_owned() } else { format!("/{target}") }
}

/// Selects the headers to store. Those in `delivered` are left out, because each delivery replaces them.
fn stored_headers(parts: &Parts, delivered: &HeaderMap) -> Vec<(String, Bytes)> {
    let is_own_attribute =
        |attribute: &str| attribute.starts_with(name::RESERVED) || attribute == name::ENRICHED;
    let is_stored = |header: &str| {
        !is_hop_by_hop(&parts.headers, header)
            && !EXCLUDED_HEADERS.contains(&header)
            && !FIELD_HEADERS.contains(&header)
            && !delivered.contains_key(header)
            && !header::is_reserved(header)
            && !header.strip_prefix(HTTP_PREFIX).is_some_and(is_own_attribute)
    };
    let stored = parts
        .headers
        .iter()
        .filter(|(header, _)| is_stored(header.as_str()))
        .map(|(header, value)| (header.as_str().to_owned(), Bytes::copy_from_slice(value.as_bytes())));
    stored.collect()
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn captured(headers: &[(&str, &str)]) -> Result<Command, proposal::Error> {
        let mut request = http::Request::builder().method("PUT").uri("/v1/data/x?pretty=1");
        for (header, value) in headers {
            request = request.header(*header, *value);
        }
        let delivered = HeaderMap::from_iter([(
            http::HeaderName::from_static("x-token"),
            HeaderValue::from_static("secret"),
        )]);
        capture(&request.body(()).unwrap().into_parts().0, Bytes::from_static(b"5"), &delivered)
    }

    fn names(command: &Command) -> Vec<&str> {
        command.request.as_ref().unwrap().headers.iter().map(|(name, _)| name.as_str()).collect()
    }

    #[test]
    fn a_command_stores_the_requests_end_to_end_headers() {
        let command = captured(&[
            ("host", "policy"),
            ("x-a", "1"),
            ("x-a", "2"),
            ("content-type", "application/json"),
            ("traceparent", "00-1"),
            ("if-match", "\"3\""),
            ("ce-type", "sale"),
        ])
        .unwrap();
        assert_eq!(names(&command), ["host", "x-a", "x-a", "if-match", "ce-type"]);
        assert_eq!(command.content_type.as_deref(), Some("application/json"));
        assert_eq!(command.traceparent.as_deref(), Some("00-1"));
        assert_eq!((command.kind, command.id, command.source), (None, None, None));
        let request = command.request.unwrap();
        assert_eq!((request.method.as_str(), request.target.as_str()), ("PUT", "/v1/data/x?pretty=1"));
    }

    #[test]
    fn replaced_hop_by_hop_and_reserved_headers_are_not_stored() {
        let command = captured(&[
            ("proxy-authorization", "x"),
            ("x-token", "the engine adds one at delivery"),
            ("accept-encoding", "gzip"),
            ("content-length", "1"),
            ("expect", "100-continue"),
            ("connection", "keep-alive, X-Mine"),
            ("x-mine", "1"),
            ("keep-alive", "1"),
            ("te", "trailers"),
            ("transfer-encoding", "chunked"),
            ("upgrade", "h2c"),
            ("decree-position", "9"),
            ("decree_time", "2030-01-01T00:00:00.000Z"),
            ("decree.seed", "0"),
            ("decree-hook", "x"),
            ("decree-read", "barrier"),
            ("ce-decreehead", "9"),
            ("ce-enrichedbydecree", "9"),
        ])
        .unwrap();
        assert_eq!(names(&command), [""; 0]);
    }

    #[test]
    fn the_clients_id_and_source_become_the_commands_identity() {
        let command = captured(&[("idempotency-key", "\"k 1\""), ("ce-source", "till")]).unwrap();
        assert_eq!((command.id.as_deref(), command.source.as_deref()), (Some("k 1"), Some("till")));
        assert_eq!(captured(&[("ce-id", "a")]).unwrap().id.as_deref(), Some("a"));
        assert_eq!(captured(&[("ce-id", "a"), ("idempotency-key", "b")]), Err(proposal::Error::TwoIds));
    }
}
