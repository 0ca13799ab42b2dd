//! Builds the HTTP headers with which a command is delivered. They are identical in every agent.

use std::borrow::Cow;
use std::fmt::{self, Display, Write};

use bytes::BytesMut;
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
pub fn apply_headers(command: &Command, identity: &Identity, place: Place<'_>) -> HeaderMap {
    let mut out = Builder::with_request_headers(command);
    let default_type = if command.request.is_some() { TYPE_HTTP } else { TYPE_COMMAND };
    out.headers.insert(&CE_SPECVERSION, HeaderValue::from_static(SPEC_VERSION));
    out.insert_encoded(&CE_ID, &identity.id);
    out.insert_encoded(&CE_SOURCE, &identity.source);
    out.insert_encoded(&CE_TYPE, command.kind.as_deref().unwrap_or(default_type));
    for (attribute, value) in command.extensions.iter().filter(|(attribute, _)| *attribute != name::ENTROPY) {
        out.insert_extension(attribute, value);
    }
    if let Some(time) = &command.time {
        out.insert_extension(name::TIME, time);
    }
    if let Some(request) = &command.request {
        out.insert_extension(name::METHOD, &request.method);
        out.insert_extension(name::TARGET, &request.target);
    }
    out.finish(command, place)
}

/// Builds the headers for a replicated request: the original headers plus the command's identity and log
/// metadata.
pub fn replicate_headers(command: &Command, identity: &Identity, place: Place<'_>) -> HeaderMap {
    let mut out = Builder::with_request_headers(command);
    out.insert_encoded(&CE_ID, &identity.id);
    out.insert_encoded(&CE_SOURCE, &identity.source);
    out.finish(command, place)
}

/// Encodes the value of a CloudEvents attribute for an HTTP header.
pub fn encode_attribute(value: &str) -> Cow<'_, str> {
    utf8_percent_encode(value, PERCENT_ENCODED).into()
}

/// Formats log time as RFC 3339 in UTC, with milliseconds.
pub fn format_time(milliseconds: i64) -> String {
    display_time(milliseconds).to_string()
}

fn display_time(milliseconds: i64) -> impl Display {
    let time = jiff::Timestamp::from_millisecond(milliseconds).unwrap_or(jiff::Timestamp::UNIX_EPOCH);
    fmt::from_fn(move |f| write!(f, "{time:.3}"))
}

/// Parses the output of [`format_time`] into milliseconds since the Unix epoch.
pub fn parse_time(text: &str) -> Option<i64> {
    text.parse::<jiff::Timestamp>().ok().map(jiff::Timestamp::as_millisecond)
}

/// Collects the headers of one delivery.
struct Builder {
    headers: HeaderMap,
    /// The values share this allocation, if they fit.
    values: BytesMut,
}

impl Builder {
    /// Starts with the headers of a replicated request. A Kafka producer or an older sidecar may have stored any name.
    fn with_request_headers(command: &Command) -> Self {
        const USUAL_HEADERS: usize = 10;
        let stored = command.request.as_ref().map_or(&[][..], |request| &request.headers);
        let mut headers = HeaderMap::with_capacity(USUAL_HEADERS + command.extensions.len() + stored.len());
        for (name, value) in stored {
            if !header::is_withheld(name)
                && let Ok(name) = HeaderName::from_bytes(name.as_bytes())
                && let Ok(value) = HeaderValue::from_maybe_shared(value.clone())
            {
                headers.append(name, value);
            }
        }
        Self { headers, values: BytesMut::with_capacity(256) }
    }

    /// Inserts an optional CloudEvents attribute, whose header name is built at run time.
    fn insert_extension(&mut self, attribute: &str, value: &str) {
        if let Ok(header) = HeaderName::from_bytes(format!("{HTTP_PREFIX}{attribute}").as_bytes()) {
            self.insert_encoded(&header, value);
        }
    }

    fn insert_encoded(&mut self, header: &HeaderName, value: &str) {
        for part in utf8_percent_encode(value, PERCENT_ENCODED) {
            self.values.extend_from_slice(part.as_bytes());
        }
        self.insert_written(header);
    }

    fn insert(&mut self, header: &HeaderName, value: impl Display) {
        // Writing to memory cannot fail.
        let _ = write!(self.values, "{value}");
        self.insert_written(header);
    }

    /// Inserts the bytes in `values`, unless HTTP does not allow them.
    fn insert_written(&mut self, header: &HeaderName) {
        if let Ok(value) = HeaderValue::from_maybe_shared(self.values.split().freeze()) {
            self.headers.insert(header, value);
        }
    }

    /// Adds the headers that end every delivery.
    fn finish(mut self, command: &Command, place: Place<'_>) -> HeaderMap {
        for (header, value) in [
            (CONTENT_TYPE, &command.content_type),
            (const { HeaderName::from_static(TRACEPARENT) }, &command.traceparent),
            (const { HeaderName::from_static(TRACESTATE) }, &command.tracestate),
        ] {
            if let Some(value) = value {
                self.insert(&header, value);
            }
        }
        self.insert(&POSITION, place.position.0);
        self.insert(&TIME, display_time(place.log_time));
        self.insert(&SEED, format_args!("{:016x}", seed(place.incarnation, place.position)));
        self.insert(&VERSION, command.version.unwrap_or(1));
        self.headers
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
