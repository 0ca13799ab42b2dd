//! Builds the HTTP headers with which a command is delivered. They are identical in every agent.

use std::borrow::Cow;

use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::attributes::{
    HTTP_PREFIX, SPEC_VERSION, TRACEPARENT, TRACESTATE, TYPE_COMMAND, TYPE_HTTP, header, name,
};
use crate::command::{Command, Identity};
use crate::position::{Incarnation, Position, seed};

/// ASCII characters that the CloudEvents HTTP binding percent-encodes. Non-ASCII characters are always
/// encoded.
const PERCENT_ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');

// Header names used in every delivery are static, because parsing a name costs more than inserting the
// header.
static CE_SPECVERSION: HeaderName = HeaderName::from_static("ce-specversion");
static CE_ID: HeaderName = HeaderName::from_static("ce-id");
static CE_SOURCE: HeaderName = HeaderName::from_static("ce-source");
static CE_TYPE: HeaderName = HeaderName::from_static("ce-type");
static POSITION: HeaderName = HeaderName::from_static(header::POSITION);
static TIME: HeaderName = HeaderName::from_static(header::TIME);
static SEED: HeaderName = HeaderName::from_static(header::SEED);
static VERSION: HeaderName = HeaderName::from_static(header::VERSION);

/// The epoch, position and time of the entry being delivered.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    /// The epoch in which the position was assigned.
    pub incarnation: &'a Incarnation,
    /// The entry's position.
    pub position: Position,
    /// Monotonic log time, in milliseconds since the Unix epoch.
    pub log_time: i64,
}

/// Builds the headers for a POST of `command` to an `apply` endpoint.
///
/// All CloudEvents attributes are included. A record without an ID or source gets its derived identity.
#[must_use]
pub fn apply_headers(command: &Command, identity: &Identity, place: Place<'_>) -> HeaderMap {
    let mut out = preallocate(command);
    let default_type = if command.request.is_some() { TYPE_HTTP } else { TYPE_COMMAND };
    for (header, value) in command.request.iter().flat_map(|r| &r.headers) {
        append(&mut out, header, value);
    }
    out.insert(&CE_SPECVERSION, HeaderValue::from_static(SPEC_VERSION));
    insert_encoded(&mut out, &CE_ID, &identity.id);
    insert_encoded(&mut out, &CE_SOURCE, &identity.source);
    insert_encoded(&mut out, &CE_TYPE, command.kind.as_deref().unwrap_or(default_type));
    for (attribute, value) in command.extensions.iter().filter(|(attribute, _)| *attribute != name::ENTROPY) {
        extension(&mut out, attribute, value);
    }
    if let Some(time) = &command.time {
        extension(&mut out, name::TIME, time);
    }
    if let Some(request) = &command.request {
        extension(&mut out, name::METHOD, &request.method);
        extension(&mut out, name::TARGET, &request.target);
    }
    place_headers(&mut out, command, place);
    out
}

/// Builds the headers for a replicated request: the original headers plus the command's identity and log
/// metadata.
#[must_use]
pub fn replicate_headers(command: &Command, identity: &Identity, place: Place<'_>) -> HeaderMap {
    let mut out = preallocate(command);
    for (header, value) in command.request.iter().flat_map(|r| &r.headers) {
        append(&mut out, header, value);
    }
    insert_encoded(&mut out, &CE_ID, &identity.id);
    insert_encoded(&mut out, &CE_SOURCE, &identity.source);
    place_headers(&mut out, command, place);
    out
}

/// Encodes the value of a CloudEvents attribute for an HTTP header.
#[must_use]
pub fn encode_attribute(value: &str) -> Cow<'_, str> {
    utf8_percent_encode(value, PERCENT_ENCODED).into()
}

/// Formats log time as RFC 3339 in UTC, with milliseconds.
#[must_use]
pub fn format_time(milliseconds: i64) -> String {
    match jiff::Timestamp::from_millisecond(milliseconds) {
        Ok(time) => format!("{time:.3}"),
        Err(_) => String::from("1970-01-01T00:00:00.000Z"), // no usable timestamp
    }
}

/// Parses the output of [`format_time`] into milliseconds since the Unix epoch.
#[must_use]
pub fn parse_time(text: &str) -> Option<i64> {
    text.parse::<jiff::Timestamp>().ok().map(jiff::Timestamp::as_millisecond)
}

fn place_headers(out: &mut HeaderMap, command: &Command, place: Place<'_>) {
    for (header, value) in [
        (CONTENT_TYPE, &command.content_type),
        (HeaderName::from_static(TRACEPARENT), &command.traceparent),
        (HeaderName::from_static(TRACESTATE), &command.tracestate),
    ] {
        if let Some(value) = value {
            insert_plain(out, &header, value);
        }
    }
    out.insert(&POSITION, place.position.0.into());
    insert_plain(out, &TIME, &format_time(place.log_time));
    insert_plain(out, &SEED, &format!("{:016x}", seed(place.incarnation, place.position)));
    out.insert(&VERSION, command.version.unwrap_or(1).into());
}

/// Allocates a map large enough for all headers of a delivery, to avoid rehashing.
fn preallocate(command: &Command) -> HeaderMap {
    const FIXED_HEADERS: usize = 16;
    let request = command.request.as_ref().map_or(0, |request| request.headers.len());
    HeaderMap::with_capacity(FIXED_HEADERS + command.extensions.len() + request)
}

/// Inserts an optional CloudEvents attribute, whose header name is built at run time.
fn extension(out: &mut HeaderMap, attribute: &str, value: &str) {
    if let Ok(header) = HeaderName::from_bytes(format!("{HTTP_PREFIX}{attribute}").as_bytes()) {
        insert_encoded(out, &header, value);
    }
}

fn insert_encoded(out: &mut HeaderMap, header: &HeaderName, value: &str) {
    insert_plain(out, header, &encode_attribute(value));
}

fn insert_plain(out: &mut HeaderMap, header: &HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        out.insert(header, value);
    }
}

/// Appends a header of a replicated request. A Kafka producer or an older sidecar may have stored any name.
fn append(out: &mut HeaderMap, header: &str, value: &[u8]) {
    if header::is_set_at_delivery(header) {
        return;
    }
    if let Ok(header) = HeaderName::from_bytes(header.as_bytes())
        && let Ok(value) = HeaderValue::from_bytes(value)
    {
        out.append(header, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Request;

    fn lines(headers: &HeaderMap) -> Vec<String> {
        let mut lines: Vec<_> =
            headers.iter().map(|(k, v)| format!("{k}: {}", v.to_str().unwrap())).collect();
        lines.sort();
        lines
    }

    fn identity() -> Identity {
        Identity { source: "/decree/shop/policy".into(), id: "é 1".into() }
    }

    #[test]
    fn apply_headers_match_the_golden_list() {
        let incarnation = Incarnation("topic".into());
        let command = Command {
            kind: Some("sale".into()),
            content_type: Some("application/json".into()),
            ..Command::default()
        };
        let place = Place { incarnation: &incarnation, position: Position(7), log_time: 1_767_323_045_678 };
        assert_eq!(
            lines(&apply_headers(&command, &identity(), place)),
            [
                "ce-id: %C3%A9%201",
                "ce-source: /decree/shop/policy",
                "ce-specversion: 1.0",
                "ce-type: sale",
                "content-type: application/json",
                "decree-position: 7",
                "decree-seed: 06006ecf532fa333",
                "decree-time: 2026-01-02T03:04:05.678Z",
                "decree-version: 1",
            ]
        );
    }

    #[test]
    fn request_headers_are_delivered_but_cannot_override_decree_headers() {
        let incarnation = Incarnation("topic".into());
        let command = Command {
            request: Some(Request {
                method: "PUT".into(),
                target: "/".into(),
                headers: vec![
                    ("x-a".into(), "1".into()),
                    ("x-a".into(), "2".into()),
                    ("decree-position".into(), "99".into()),
                    ("decree-hook".into(), "99".into()),
                    ("decree_time".into(), "99".into()),
                    ("decree.seed".into(), "99".into()),
                ],
            }),
            ..Command::default()
        };
        let place = Place { incarnation: &incarnation, position: Position(7), log_time: -1 };
        let headers = replicate_headers(&command, &identity(), place);
        assert_eq!(headers.get_all("x-a").iter().count(), 2);
        assert_eq!(headers.get_all("decree-position").iter().collect::<Vec<_>>(), ["7"]);
        assert!(headers.values().all(|value| value != "99"), "{headers:?}");
    }
}
