//! Converts between entries and Kafka records, using the binary mode of the CloudEvents 1.0 Kafka binding.
//!
//! Any Kafka client can therefore produce a command without a Decree library.
//!
//! A replica interprets a record by the log's protocol level, not by its own. Otherwise a newer sidecar would deliver a
//! record that an older one treats as void.

use bytes::{Bytes, BytesMut};
use http::{HeaderName, HeaderValue, Method};

use crate::attributes::{
    CONTENT_TYPE, RECORD_PREFIX, REQUEST_HEADER_PREFIX, SPEC_VERSION, TRACEPARENT, TRACESTATE, TYPE_COMMAND,
    TYPE_CONTROL_PREFIX, TYPE_HTTP, TYPE_IMPORT, TYPE_RESERVED, TYPE_SCHEDULE, TYPE_SUBSCRIPTION,
    TYPE_TOTALS, header, name,
};
use crate::command::{Command, Request};
use crate::control::Control;
use crate::entry::Body;
use crate::level::LogCapability;
use crate::position::Position;
use crate::shown::truncate;

/// Maximum payload size; a larger record is void. Agents hold two copies of a record during delivery.
pub const MAX_VALUE: usize = 16 << 20;
/// Maximum number of headers in a record, including those of other tools.
pub const MAX_HEADERS: usize = 4096;
/// Maximum number of headers forwarded to the application. Some servers reject more by closing the
/// connection, which would leave the command in doubt.
pub const MAX_OWN_HEADERS: usize = 256;
/// Maximum total size of forwarded header names and values. Percent-encoding can triple it.
pub const MAX_OWN_HEADER_BYTES: usize = 24 << 10;
/// Maximum size of an ID or source in bytes. Both are included in every response.
pub const MAX_ID: usize = 1024;
/// Maximum size of a replicated request's path and query in bytes.
pub const MAX_TARGET: usize = 8 << 10;

/// The types of Decree's own records, and what a log needs for them to count.
const OWN_TYPES: [(&str, LogCapability); 4] = [
    (TYPE_TOTALS, LogCapability::Totals),
    (TYPE_SCHEDULE, LogCapability::Schedules),
    (TYPE_IMPORT, LogCapability::Imports),
    (TYPE_SUBSCRIPTION, LogCapability::Subscriptions),
];

/// A record's headers, in order. Values are optional and names may repeat.
pub type Headers = Vec<(String, Option<Bytes>)>;

/// A Kafka record without its key. The key is unused because the log has one partition and no compaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The payload. `None` (a tombstone) decodes as an empty payload.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Headers,
}

/// Encodes a command as a record.
///
/// ```
/// use decree_wire::command::Command;
/// use decree_wire::entry::Body;
/// use decree_wire::record::{decode, encode_command};
///
/// let command = Command { id: Some("pay-1".into()), payload: "10 EUR".into(), ..Command::default() };
/// let record = encode_command(&command);
/// assert_eq!(record.value.as_deref(), Some(&b"10 EUR"[..]));
///
/// let Body::Command(decoded) = decode(&record) else { panic!("not a command") };
/// assert_eq!(decoded.id, command.id);
/// ```
pub fn encode_command(command: &Command) -> Record {
    let mut headers = Vec::with_capacity(12);
    // The values share one allocation, if they fit.
    let mut values = BytesMut::with_capacity(256);
    for_each_header(command, |prefix, name, value| {
        values.extend_from_slice(value);
        headers.push(([prefix, name].concat(), Some(values.split().freeze())));
    });
    Record { value: Some(command.payload.clone()), headers }
}

/// Visits the headers that [`encode_command`] produces, in order. `visit` gets a prefix and the rest of each name, and
/// the value.
pub fn for_each_header(command: &Command, mut visit: impl FnMut(&str, &str, &[u8])) {
    let mut optional = |prefix, name, value: Option<&str>| {
        if let Some(value) = value {
            visit(prefix, name, value.as_bytes());
        }
    };
    let mut attribute = |name, value: Option<&str>| optional(RECORD_PREFIX, name, value);
    let default_type = if command.request.is_some() { TYPE_HTTP } else { TYPE_COMMAND };
    attribute(name::SPECVERSION, Some(SPEC_VERSION));
    attribute(name::ID, command.id.as_deref());
    attribute(name::SOURCE, command.source.as_deref());
    attribute(name::TYPE, Some(command.kind.as_deref().unwrap_or(default_type)));
    attribute(name::TIME, command.time.as_deref());
    attribute(name::VERSION, command.version.map(|version| version.to_string()).as_deref());
    attribute(name::HEAD, command.head.map(|head| head.0.to_string()).as_deref());
    if let Some(request) = &command.request {
        attribute(name::METHOD, Some(&request.method));
        attribute(name::TARGET, Some(&request.target));
    }
    for (extension, value) in &command.extensions {
        if extension != name::PROPOSER {
            attribute(extension, Some(value));
        }
    }
    optional("", header::PROPOSER, command.proposing_class());
    optional("", CONTENT_TYPE, command.content_type.as_deref());
    optional("", TRACEPARENT, command.traceparent.as_deref());
    optional("", TRACESTATE, command.tracestate.as_deref());
    for (header, value) in command.request.iter().flat_map(|request| &request.headers) {
        visit(REQUEST_HEADER_PREFIX, header, value);
    }
}

/// Encodes a control entry as a record.
///
/// # Errors
/// Fails if [`Control::encode`] fails, or if every replica would halt at the entry for lack of an entropy key.
pub fn encode_control(control: &Control) -> Result<Record, serde_json::Error> {
    if let Control::Settings(settings) = control
        && let Some(reason) = settings.entropy_error()
    {
        return Err(serde::ser::Error::custom(reason));
    }
    let mut out = Writer(Vec::with_capacity(3));
    out.attribute(name::SPECVERSION, Some(SPEC_VERSION));
    out.attribute(name::TYPE, Some(format!("{TYPE_CONTROL_PREFIX}{}", control.kind())));
    out.plain(CONTENT_TYPE, Some("application/json"));
    Ok(Record { value: Some(control.encode()?.into()), headers: out.0 })
}

/// The `ce_source` of control entries in a log topic.
pub const CONTROL_SOURCE: &str = "/decree/control";

/// The headers that make the result of [`encode_control`] a valid CloudEvent. They are added only on the way to
/// Kafka, and replicas ignore them.
pub fn event_identity(source: &str, id: &str) -> Headers {
    let mut out = Writer(Vec::with_capacity(2));
    out.attribute(name::ID, Some(copied(id)));
    out.attribute(name::SOURCE, Some(copied(source)));
    out.0
}

/// The headers of a CloudEvent with a JSON value.
pub fn json_event(kind: &str, source: &str, id: &str) -> Headers {
    let mut out = Writer(event_identity(source, id));
    out.attribute(name::SPECVERSION, Some(SPEC_VERSION));
    out.attribute(name::TYPE, Some(copied(kind)));
    out.plain(CONTENT_TYPE, Some("application/json"));
    out.0
}

fn copied(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

struct Writer(Headers);

impl Writer {
    fn attribute(&mut self, attribute: &str, value: Option<impl Into<Bytes>>) {
        if let Some(value) = value {
            self.0.push(([RECORD_PREFIX, attribute].concat(), Some(value.into())));
        }
    }

    fn plain(&mut self, header: &str, value: Option<impl Into<Bytes>>) {
        if let Some(value) = value {
            self.0.push((header.to_owned(), Some(value.into())));
        }
    }
}

/// Decodes an untrusted record. Total and deterministic: an invalid record is void in every replica.
///
/// This decodes at [`crate::PROTOCOL_LEVEL`]. A replica must pass the result to [`restrict_to_level`].
pub fn decode(record: &Record) -> Body {
    decode_parts(record.value.as_ref(), &record.headers)
}

/// Like [`decode`], for a caller that borrows the headers' names.
pub fn decode_parts(value: Option<&Bytes>, headers: &[(impl AsRef<str>, Option<Bytes>)]) -> Body {
    read(value, headers).unwrap_or_else(Body::Void)
}

/// Changes a decoded record to what it means at the log's protocol `level`.
///
/// A sidecar voids reserved types and attributes that it does not know. Newer sidecars must do the same until
/// the log's settings raise the level, or the replicas would diverge.
pub fn restrict_to_level(body: &mut Body, level: u32) {
    if let Body::Command(Command { kind: Some(kind), .. }) = body
        && OWN_TYPES.iter().any(|(known, needed)| known == kind && !needed.is_in(level))
    {
        *body = Body::Void(reserved_type(kind));
    }
    if !LogCapability::Callers.is_in(level)
        && let Body::Command(Command { request: Some(request), .. }) = body
    {
        request.headers.retain(|(name, _)| name != header::CALLER);
    }
}

fn reserved_type(kind: &str) -> String {
    format!("ce_type {:?} is reserved", truncate(kind))
}

/// Checks a record against the size limits above which it is void.
///
/// # Errors
/// Returns a message that names the exceeded limit.
pub fn check_limits(record: &Record) -> Result<(), String> {
    check_parts(record.value.as_ref(), &record.headers)
}

/// Like [`check_limits`], for a caller that borrows the headers' names.
///
/// # Errors
/// Returns a message that names the exceeded limit.
pub fn check_parts(
    value: Option<&Bytes>,
    headers: &[(impl AsRef<str>, Option<Bytes>)],
) -> Result<(), String> {
    let size = value.map_or(0, Bytes::len);
    if size > MAX_VALUE {
        return Err(format!("the record's value is {size} bytes, over the limit of {MAX_VALUE}"));
    }
    if headers.len() > MAX_HEADERS {
        return Err(format!("the record has more than {MAX_HEADERS} headers"));
    }
    let command_headers = || headers.iter().filter(|(header, _)| is_command_header(header.as_ref()));
    let count = command_headers().count();
    if count > MAX_OWN_HEADERS {
        return Err(format!("the command has {count} headers, over the limit of {MAX_OWN_HEADERS}"));
    }
    let bytes: usize = command_headers()
        .map(|(name, value)| name.as_ref().len() + value.as_ref().map_or(0, Bytes::len))
        .sum();
    if bytes > MAX_OWN_HEADER_BYTES {
        return Err(format!(
            "the command's headers total {bytes} bytes, over the limit of {MAX_OWN_HEADER_BYTES}"
        ));
    }
    Ok(())
}

/// Returns whether a header is part of the command. Headers added by other tools are ignored.
fn is_command_header(header: &str) -> bool {
    header.starts_with(RECORD_PREFIX)
        || header.starts_with(REQUEST_HEADER_PREFIX)
        || [CONTENT_TYPE, TRACEPARENT, TRACESTATE].contains(&header)
}

fn read(value: Option<&Bytes>, record_headers: &[(impl AsRef<str>, Option<Bytes>)]) -> Result<Body, String> {
    check_parts(value, record_headers)?;
    let payload = value.cloned().unwrap_or_default();
    let mut command = Command { payload, ..Command::default() };
    let mut kind = None;
    let mut method = None;
    let mut target = None;
    let mut headers = Vec::new();
    for (header_name, value) in record_headers {
        let header = header_name.as_ref();
        let bytes = value.as_deref().unwrap_or_default();
        if let Some(attribute) = header.strip_prefix(RECORD_PREFIX) {
            let text = text(header, bytes)?;
            match attribute {
                name::SPECVERSION if text == SPEC_VERSION => {}
                name::SPECVERSION => {
                    return Err(format!("ce_specversion is {:?}, not {SPEC_VERSION:?}", truncate(text)));
                }
                name::ID => set_once(&mut command.id, header, validate_id(header, text)?)?,
                name::SOURCE => set_once(&mut command.source, header, validate_id(header, text)?)?,
                name::TYPE => set_once(&mut kind, header, text)?,
                name::TIME => set_once(&mut command.time, header, text.to_owned())?,
                name::VERSION => set_once(&mut command.version, header, number(header, text)?)?,
                name::HEAD => set_once(&mut command.head, header, Position(number(header, text)?))?,
                name::METHOD => set_once(&mut method, header, text.to_owned())?,
                name::TARGET => set_once(&mut target, header, text.to_owned())?,
                _ if attribute.starts_with(name::RESERVED) => {
                    return Err(format!("attribute {} is reserved", truncate(attribute)));
                }
                _ => extension(&mut command, attribute, text.to_owned())?,
            }
        } else if let Some(name) = header.strip_prefix(REQUEST_HEADER_PREFIX) {
            let (name, value) = request_header(name, value.clone().unwrap_or_default())?;
            // Decree sets its own headers at delivery. Drop client-supplied ones so that they cannot be
            // spoofed. The caller is never delivered, and the proxy stores no client's header of that name.
            if !name.starts_with(header::RESERVED) || name == header::CALLER {
                headers.push((name, value));
            }
        } else {
            match header {
                CONTENT_TYPE => set_once(&mut command.content_type, header, header_text(header, bytes)?)?,
                TRACEPARENT => command.traceparent = header_text(header, bytes).ok(),
                TRACESTATE => command.tracestate = header_text(header, bytes).ok(),
                // A malformed value must not void the record, because older sidecars ignore the header.
                header::PROPOSER => {
                    if let Ok(class) = text(header, bytes).and_then(|class| validate_id(header, class)) {
                        command.set_proposing_class(class);
                    }
                }
                _ => {} // added by another tool
            }
        }
    }
    match kind {
        Some(TYPE_HTTP) => command.request = Some(request(method, target, headers)?),
        Some(TYPE_COMMAND) | None => {}
        Some(kind) => {
            if let Some(control) = kind.strip_prefix(TYPE_CONTROL_PREFIX) {
                return Ok(Body::Control(Control::decode(control, &command.payload)));
            }
            if kind.starts_with(TYPE_RESERVED) && OWN_TYPES.iter().all(|(known, _)| *known != kind) {
                return Err(reserved_type(kind));
            }
            command.kind = Some(kind.to_owned());
        }
    }
    Ok(Body::Command(command))
}

fn set_once<T>(slot: &mut Option<T>, header: &str, value: T) -> Result<(), String> {
    match slot.replace(value) {
        None => Ok(()),
        Some(_) => Err(format!("header {} appears more than once", truncate(header))),
    }
}

fn text<'a>(header: &str, value: &'a [u8]) -> Result<&'a str, String> {
    std::str::from_utf8(value).map_err(|_| format!("header {} is not UTF-8", truncate(header)))
}

/// Validates the length of an ID or source.
fn validate_id(header: &str, text: &str) -> Result<String, String> {
    match text.len() {
        0 => Err(format!("header {header} is empty")),
        1..=MAX_ID => Ok(text.to_owned()),
        _ => Err(format!("header {header} is {} bytes, over the limit of {MAX_ID}", text.len())),
    }
}

fn number<T: std::str::FromStr>(header: &str, text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("header {header} is not a number: {:?}", truncate(text)))
}

/// Validates a value that is forwarded as an HTTP header.
fn header_text(header: &str, value: &[u8]) -> Result<String, String> {
    match std::str::from_utf8(value) {
        Ok(text) if text.bytes().all(|byte| matches!(byte, b'\t' | b' '..=b'~')) => Ok(text.to_owned()),
        _ => Err(format!("header {header} is not printable ASCII")),
    }
}

fn extension(command: &mut Command, attribute: &str, value: String) -> Result<(), String> {
    if HeaderName::from_bytes(attribute.as_bytes()).is_err() || attribute.to_ascii_lowercase() != attribute {
        return Err(format!("{:?} is not a valid CloudEvents attribute name", truncate(attribute)));
    }
    match command.extensions.insert(attribute.to_owned(), value) {
        None => Ok(()),
        Some(_) => Err(format!("attribute {} appears more than once", truncate(attribute))),
    }
}

fn request_header(name: &str, value: Bytes) -> Result<(String, Bytes), String> {
    let valid = HeaderName::from_bytes(name.as_bytes()).is_ok()
        && HeaderValue::from_maybe_shared(value.clone()).is_ok();
    if valid {
        Ok((name.to_ascii_lowercase(), value))
    } else {
        Err(format!("HTTP header {:?} has an invalid name or value", truncate(name)))
    }
}

fn request(
    method: Option<String>,
    target: Option<String>,
    headers: Vec<(String, Bytes)>,
) -> Result<Request, String> {
    let method = method.ok_or("the replicated request has no ce_decreemethod header")?;
    let target = target.ok_or("the replicated request has no ce_decreetarget header")?;
    if Method::from_bytes(method.as_bytes()).is_err() {
        return Err(format!("{:?} is not a valid HTTP method", truncate(&method)));
    }
    if target.len() > MAX_TARGET {
        return Err(format!("the path and query are {} bytes, over the limit of {MAX_TARGET}", target.len()));
    }
    if !target.starts_with('/') || target.parse::<http::uri::PathAndQuery>().is_err() {
        return Err(format!("{:?} is not a valid path and query", truncate(&target)));
    }
    Ok(Request { method, target, headers })
}

#[cfg(test)]
mod proptests;
#[cfg(test)]
mod tests;
