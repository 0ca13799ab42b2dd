//! Parses an HTTP request into a command, using CloudEvents 1.0 binary mode. All CloudEvents headers are
//! optional.

use std::borrow::Cow;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use serde::Deserialize;

use crate::attributes::{self, HTTP_PREFIX, SPEC_VERSION, TYPE_RESERVED, name};
use crate::command::Command;
use crate::media_type::STRUCTURED;
use crate::record::MAX_ID;

// Header names looked up in every request are static, because parsing a name costs more than the lookup.
static IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static(attributes::header::IDEMPOTENCY_KEY);
static TRACEPARENT: HeaderName = HeaderName::from_static(attributes::TRACEPARENT);
static TRACESTATE: HeaderName = HeaderName::from_static(attributes::TRACESTATE);

/// Why a request is not a valid proposal. The messages are returned to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A header value cannot be decoded.
    #[error(
        "header {0} is not valid percent-encoded UTF-8; encode it as the CloudEvents HTTP binding specifies"
    )]
    Unreadable(String),
    /// An attribute that must not be empty is empty.
    #[error("header {0} is empty; omit it or set a value")]
    Empty(String),
    /// A single-valued header is repeated.
    #[error("header {0} appears more than once; send it only once")]
    Twice(String),
    /// An ID or source is too long to include in responses.
    #[error("header {0} is longer than {MAX_ID} bytes; use a shorter value")]
    TooLong(String),
    /// The ID or source in a structured-mode event is too long to include in responses.
    #[error("the event's id or source is longer than {MAX_ID} bytes; use a shorter value")]
    EventTooLong,
    /// The two ID headers conflict.
    #[error("idempotency-key and ce-id differ; send one of them, or the same value in both")]
    TwoIds,
    /// The CloudEvents version is not 1.0.
    #[error("ce-specversion {0:?} is not supported; use 1.0")]
    SpecVersion(String),
    /// An attribute or type uses a reserved prefix.
    #[error("{0} is reserved for Decree; use another name")]
    Reserved(String),
}

/// Parses a proposal. If the client sent no ID, the caller must generate one.
///
/// # Errors
/// Every [`Error`] is a client error.
pub fn from_http(headers: &HeaderMap, payload: Bytes) -> Result<Command, Error> {
    let mut command = Command { payload, ..Command::default() };
    for (header, value) in headers {
        let Some(attribute) = header.as_str().strip_prefix(HTTP_PREFIX) else { continue };
        single_value(headers, header)?;
        let text = decode(header.as_str(), value)?;
        match attribute {
            name::SPECVERSION if text == SPEC_VERSION => {}
            name::SPECVERSION => return Err(Error::SpecVersion(text)),
            name::ID => command.id = Some(validate_id(header.as_str(), text)?),
            name::SOURCE => command.source = Some(validate_id(header.as_str(), text)?),
            name::TYPE if text.starts_with(TYPE_RESERVED) => return Err(Error::Reserved(text)),
            name::TYPE => command.kind = Some(non_empty(header.as_str(), text)?),
            name::TIME => command.time = Some(text),
            name::ENRICHED => return Err(Error::Reserved(header.to_string())),
            _ if attribute.starts_with(name::RESERVED) => return Err(Error::Reserved(header.to_string())),
            _ => drop(command.extensions.insert(attribute.to_owned(), text)),
        }
    }
    let key = idempotency_key(headers)?;
    match (&command.id, key) {
        (Some(id), Some(key)) if *id != key => return Err(Error::TwoIds),
        (None, key) => command.id = key,
        _ => {}
    }
    command.content_type = plain(headers, &CONTENT_TYPE)?.map(str::to_owned);
    (command.traceparent, command.tracestate) = trace_context(headers);
    Ok(command)
}

/// Returns the `traceparent` and `tracestate` headers. Repeated `tracestate` headers are combined in order, as
/// W3C Trace Context requires.
pub fn trace_context(headers: &HeaderMap) -> (Option<String>, Option<String>) {
    let parent = headers.get(&TRACEPARENT).and_then(|value| value.to_str().ok());
    let values = headers.get_all(&TRACESTATE).iter().filter_map(|value| value.to_str().ok());
    let state: Vec<&str> = values.filter(|value| !value.is_empty()).collect();
    (parent.map(str::to_owned), (!state.is_empty()).then(|| state.join(",")))
}

/// Returns the client's `Idempotency-Key` without quotes. The specification requires them, but many clients
/// omit them.
///
/// # Errors
/// Fails if the header is empty, too long, repeated or not text.
pub fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, Error> {
    let Some(key) = plain(headers, &IDEMPOTENCY_KEY)? else { return Ok(None) };
    let key = key.strip_prefix('"').and_then(|k| k.strip_suffix('"')).unwrap_or(key);
    validate_id(IDEMPOTENCY_KEY.as_str(), key.to_owned()).map(Some)
}

fn plain<'a>(headers: &'a HeaderMap, header: &HeaderName) -> Result<Option<&'a str>, Error> {
    let text = single_value(headers, header)?.map(HeaderValue::to_str).transpose();
    text.map_err(|_| Error::Unreadable(header.to_string()))
}

fn decode(header: &str, value: &HeaderValue) -> Result<String, Error> {
    let unreadable = || Error::Unreadable(header.to_owned());
    let text = std::str::from_utf8(value.as_bytes()).map_err(|_| unreadable())?;
    Ok(percent_decode_str(&unquote(text)).decode_utf8().map_err(|_| unreadable())?.into_owned())
}

/// Returns the content of a quoted string (RFC 9110, section 5.6.4), and any other text unchanged.
fn unquote(text: &str) -> Cow<'_, str> {
    let Some(quoted) = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) else {
        return text.into();
    };
    let mut content = String::new();
    let mut chars = quoted.chars();
    while let Some(next) = chars.next() {
        let literal = match next {
            '\\' => chars.next(),
            '"' => None,
            _ => Some(next),
        };
        let Some(literal) = literal else { return text.into() };
        content.push(literal);
    }
    content.into()
}

/// If the payload is a structured-mode CloudEvent in JSON, gives the command that event's ID and source. An ID from
/// a header takes precedence. A malformed event is left for the application to reject.
///
/// # Errors
/// Fails if the event's ID or source is too long.
pub fn adopt_event_identity(command: &mut Command) -> Result<(), Error> {
    #[derive(Deserialize)]
    struct Event {
        id: String,
        source: Option<String>,
    }
    let media = command.content_type.as_deref().and_then(|value| value.split(';').next());
    if command.id.is_some() || !media.is_some_and(|media| media.trim().eq_ignore_ascii_case(STRUCTURED)) {
        return Ok(());
    }
    let json = command.payload.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&command.payload);
    let event = serde_json::from_slice::<Event>(json).ok().filter(|event| !event.id.is_empty());
    let Some(Event { id, source }) = event else { return Ok(()) };
    if id.len().max(source.as_ref().map_or(0, String::len)) > MAX_ID {
        return Err(Error::EventTooLong);
    }
    command.id = Some(id);
    command.source = source.filter(|source| !source.is_empty()).or(command.source.take());
    Ok(())
}

/// Returns a header's single value. Repeats are rejected because an upstream proxy may have checked a
/// different one.
fn single_value<'a>(headers: &'a HeaderMap, header: &HeaderName) -> Result<Option<&'a HeaderValue>, Error> {
    let mut values = headers.get_all(header).iter();
    let value = values.next();
    if values.next().is_none() { Ok(value) } else { Err(Error::Twice(header.to_string())) }
}

fn validate_id(header: &str, text: String) -> Result<String, Error> {
    if text.len() > MAX_ID {
        return Err(Error::TooLong(header.to_owned()));
    }
    non_empty(header, text)
}

fn non_empty(header: &str, text: String) -> Result<String, Error> {
    if text.is_empty() { Err(Error::Empty(header.to_owned())) } else { Ok(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_tracestate_headers_are_combined() {
        let mut headers = HeaderMap::new();
        for value in ["a=1,b=2", "", "c=3"] {
            headers.append(&TRACESTATE, HeaderValue::from_static(value));
        }
        assert_eq!(from_http(&headers, Bytes::new()).unwrap().tracestate.unwrap(), "a=1,b=2,c=3");
    }

    fn read(pairs: &[(&'static str, &'static str)]) -> Result<Command, Error> {
        let headers = pairs
            .iter()
            .map(|(k, v)| (k.parse::<http::HeaderName>().unwrap(), HeaderValue::from_static(v)))
            .collect();
        from_http(&headers, Bytes::from_static(b"x"))
    }

    #[test]
    fn a_request_without_headers_is_a_valid_proposal() {
        assert_eq!(read(&[]).unwrap(), Command { payload: Bytes::from_static(b"x"), ..Command::default() });
    }

    #[test]
    fn attributes_are_read_and_decoded() {
        let command = read(&[
            ("ce-specversion", "1.0"),
            ("ce-id", "a%20b"),
            ("ce-source", "till"),
            ("ce-type", "sale"),
            ("ce-region", "%E2%82%AC"),
            ("content-type", "application/json"),
            ("idempotency-key", "\"a b\""),
        ])
        .unwrap();
        assert_eq!(command.id.as_deref(), Some("a b"));
        assert_eq!(command.extensions["region"], "€");
        assert_eq!(command.content_type.as_deref(), Some("application/json"));
    }

    #[test]
    fn quoted_attributes_are_unquoted_before_they_are_percent_decoded() {
        for (value, expected) in [
            (r#""a b""#, "a b"),
            (r#""a\"b\\%41""#, r#"a"b\A"#),
            ("%22a%22", r#""a""#),
            (r#""a"b""#, r#""a"b""#),
            (r#""a\""#, r#""a\""#),
            ("\"", "\""),
        ] {
            assert_eq!(read(&[("ce-id", value)]).unwrap().id.as_deref(), Some(expected), "{value}");
        }
        assert_eq!(
            read(&[("ce-specversion", "\"1.0\""), ("ce-id", "\"\"")]),
            Err(Error::Empty("ce-id".into()))
        );
    }

    #[test]
    fn a_structured_event_supplies_the_identity_unless_a_header_does() {
        let identity = |id: Option<&str>, media: &str, body: String| {
            let id = id.map(str::to_owned);
            let content_type = Some(media.to_owned());
            let mut command = Command { id, content_type, payload: body.into(), ..Command::default() };
            adopt_event_identity(&mut command).map(|()| command.id.zip(command.source))
        };
        let event = |id: &str| format!(r#"{{"data": {{"id": "inner"}}, "id": "{id}", "source": "/till"}}"#);
        let from_event = Some(("e1".to_owned(), "/till".to_owned()));
        assert_eq!(
            identity(None, "Application/CloudEvents+JSON; charset=utf-8", event("e1")),
            Ok(from_event)
        );
        assert_eq!(identity(Some("key"), STRUCTURED, event("e1")), Ok(None));
        assert_eq!(identity(None, "application/json", event("e1")), Ok(None));
        assert_eq!(identity(None, STRUCTURED, "{".into()), Ok(None));
        assert_eq!(identity(None, STRUCTURED, event(&"x".repeat(MAX_ID + 1))), Err(Error::EventTooLong));
    }

    #[test]
    fn conflicting_empty_repeated_oversized_and_reserved_headers_are_rejected() {
        assert_eq!(read(&[("ce-id", "a"), ("idempotency-key", "b")]), Err(Error::TwoIds));
        assert_eq!(read(&[("ce-id", "")]), Err(Error::Empty("ce-id".into())));
        assert_eq!(read(&[("idempotency-key", "\"\"")]), Err(Error::Empty("idempotency-key".into())));
        for header in ["ce-id", "ce-region", "idempotency-key", "content-type"] {
            assert_eq!(read(&[(header, "a"), (header, "a")]), Err(Error::Twice(header.into())));
        }
        let long: &'static str = "x".repeat(MAX_ID + 1).leak();
        assert_eq!(read(&[("idempotency-key", long)]), Err(Error::TooLong("idempotency-key".into())));
        assert_eq!(read(&[("ce-source", long)]), Err(Error::TooLong("ce-source".into())));
        assert_eq!(read(&[("ce-decreehead", "1")]), Err(Error::Reserved("ce-decreehead".into())));
        assert!(matches!(read(&[("ce-enrichedbydecree", "00")]), Err(Error::Reserved(_))));
        assert!(matches!(read(&[("ce-type", "dev.decree.control.skip")]), Err(Error::Reserved(_))));
        assert!(matches!(read(&[("ce-specversion", "0.3")]), Err(Error::SpecVersion(_))));
    }
}
