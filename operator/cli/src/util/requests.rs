//! Reads requests from a file in JSON Lines, for `decree export --from-requests` and `decree replay --queries`.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{BufRead, BufReader, Read};

use anyhow::{Context, Result, anyhow, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use decree_wire::attributes::header::NOT_DELIVERED;
use decree_wire::attributes::header::is_reserved;
use decree_wire::command::{Command, Request};
use decree_wire::entry::Body;
use decree_wire::{proposal, record};
use encoding_rs_io::DecodeReaderBytesBuilder;
use http::header::{CONNECTION, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::util::input::Input;
use crate::util::{method, output};

/// Leaves room for the escapes in the largest body.
const MAX_LINE_BYTES: usize = 4 * record::MAX_VALUE;
const MAX_WARNINGS: usize = 10;
/// Headers that apply to one delivery, or that a command has a field for.
const DROPPED_HEADERS: [&str; 5] = ["ce-id", "ce-source", "content-type", "traceparent", "tracestate"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Query,
    Log,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    method: Option<String>,
    path: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    id: Option<String>,
    #[serde(default, deserialize_with = "including_null")]
    body: Option<Box<RawValue>>,
    text: Option<String>,
    base64: Option<String>,
}

fn including_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(from).map(Some)
}

/// Reads requests that are sent but not stored. The method defaults to GET. Each error names its line, and is the last
/// item.
pub(crate) fn read(input: &Input) -> Result<impl Iterator<Item = Result<Command>> + use<>> {
    open(input, Purpose::Query)
}

/// Like [`read`], for commands that go into a log. A request must name its method, and loses its credentials.
pub(crate) fn read_for_log(input: &Input) -> Result<impl Iterator<Item = Result<Command>> + use<>> {
    open(input, Purpose::Log)
}

/// Counts the `commands` of `input`, and prints a warning for each unknown method. Fails at the first error.
pub(crate) fn check(input: &Input, commands: impl Iterator<Item = Result<Command>>) -> Result<u64> {
    let mut count = 0;
    let mut reported = Vec::new();
    for command in commands {
        count += 1;
        if let Some(request) = command?.request
            && reported.len() < MAX_WARNINGS
            && !reported.contains(&request.method)
            && let Some(warning) = method::warning(&request.method)
        {
            output::note(&format!("warning: {}, request {count}: {warning}", input.name));
            reported.push(request.method);
        }
    }
    Ok(count)
}

fn open(input: &Input, purpose: Purpose) -> Result<impl Iterator<Item = Result<Command>> + use<>> {
    let name = input.name.clone();
    let file = File::open(input.path()).with_context(|| format!("cannot read {name}"))?;
    // Decodes UTF-16 with a byte order mark, which Windows PowerShell writes.
    let text = BufReader::new(DecodeReaderBytesBuilder::new().utf8_passthru(true).build(file));
    let mut parser = Parser { text, purpose, number: 0, ids: HashMap::new() };
    let mut has_failed = false;
    Ok(std::iter::from_fn(move || {
        if has_failed {
            return None;
        }
        let command = parser.next_command().with_context(|| format!("{name}, line {}", parser.number));
        has_failed = command.is_err();
        command.transpose()
    }))
}

struct Parser<R> {
    text: R,
    purpose: Purpose,
    /// The number of the line that was read last.
    number: u64,
    /// The line of each source and ID so far.
    ids: HashMap<(Option<String>, String), u64>,
}

impl<R: BufRead> Parser<R> {
    fn next_command(&mut self) -> Result<Option<Command>> {
        loop {
            self.number += 1;
            let mut bytes = Vec::new();
            if self.text.by_ref().take(MAX_LINE_BYTES as u64 + 1).read_until(b'\n', &mut bytes)? == 0 {
                return Ok(None);
            }
            ensure!(bytes.len() <= MAX_LINE_BYTES, "it is longer than {} MiB", MAX_LINE_BYTES >> 20);
            let line = std::str::from_utf8(&bytes).ok().context("it is not UTF-8; save the file as UTF-8")?;
            // Concatenated files have a byte order mark at the start of each.
            let line = line.trim_start_matches('\u{feff}').trim();
            if line.is_empty() {
                continue;
            }
            let command = parse(line)?.into_command(self.purpose)?;
            if let Some(id) = &command.id
                && let Some(first) = self.ids.insert((command.source.clone(), id.clone()), self.number)
            {
                bail!("line {first} already has the ID {id:?}, so this request would be dropped as a retry");
            }
            return Ok(Some(command));
        }
    }
}

fn parse(line: &str) -> Result<Line> {
    const HINT: &str = "write one JSON object on each line, as `jq -c` does";
    ensure!(line.starts_with('{'), "it is not a JSON object; {HINT}");
    serde_json::from_str(line).map_err(|error| {
        let message = error.to_string();
        let column = error.column();
        // Its own line number is always 1.
        let message = message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message);
        match error.is_eof() {
            true => anyhow!("the JSON is incomplete; {HINT}"),
            false => anyhow!("{message} at column {column}"),
        }
    })
}

impl Line {
    fn into_command(self, purpose: Purpose) -> Result<Command> {
        let (payload, content_type) = match (self.body, self.text, self.base64) {
            (None, None, None) => (Bytes::new(), None),
            (Some(json), None, None) => (Bytes::from(json.get().to_owned()), Some("application/json")),
            (None, Some(text), None) => (Bytes::from(text), Some("text/plain; charset=utf-8")),
            (None, None, Some(encoded)) => {
                let decoded = STANDARD.decode(encoded).context("base64 is invalid")?;
                (Bytes::from(decoded), Some("application/octet-stream"))
            }
            _ => bail!("it can have only one of body, text and base64"),
        };
        let mut headers = HeaderMap::new();
        ensure!(
            self.headers.len() <= record::MAX_HEADERS,
            "it has more than {} headers",
            record::MAX_HEADERS
        );
        for (name, value) in &self.headers {
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
            let (name, value) =
                header.with_context(|| format!("header {name:?} has an invalid name or value"))?;
            headers.append(name, value);
        }
        if let Some(content_type) = content_type {
            headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static(content_type));
        }

        let mut command = proposal::from_http(&headers, payload)?;
        if let Some(id) = self.id {
            ensure!(
                command.id.as_ref().is_none_or(|other| *other == id),
                "id differs from the ID in headers"
            );
            command.id = Some(id);
        }
        proposal::adopt_event_identity(&mut command)?;
        if let Some(target) = self.path {
            let default = (purpose == Purpose::Query).then(|| "GET".to_owned());
            let method = self.method.or(default).context("it has no method")?.to_ascii_uppercase();
            ensure!(!target.contains('#'), "the path has a fragment; write # as %23");
            command.request = Some(Request { method, target, headers: kept_headers(&headers, purpose) });
            // A request keeps these as headers.
            command.kind = None;
            command.time = None;
            command.extensions = BTreeMap::new();
        } else {
            ensure!(self.method.is_none(), "it has a method, but no path");
            ensure!(content_type.is_some(), "it has neither a path nor a body");
        }
        match record::decode(&record::encode_command(&command)) {
            Body::Void(why) => bail!("{why}"),
            Body::Command(_) | Body::Control(_) => Ok(command),
        }
    }
}

fn kept_headers(headers: &HeaderMap, purpose: Purpose) -> Vec<(String, Bytes)> {
    let connection = headers.get(CONNECTION).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let is_dropped = |name: &str| {
        DROPPED_HEADERS.contains(&name)
            || NOT_DELIVERED.contains(&name)
            || connection.split(',').any(|listed| listed.trim().eq_ignore_ascii_case(name))
            || is_reserved(name)
            || (purpose == Purpose::Log && ["authorization", "cookie"].contains(&name))
    };
    let kept = headers.iter().filter(|(name, _)| !is_dropped(name.as_str()));
    kept.map(|(name, value)| (name.as_str().to_owned(), Bytes::copy_from_slice(value.as_bytes()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands(content: impl AsRef<[u8]>, purpose: Purpose) -> Vec<Command> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, content).unwrap();
        open(&Input::new(file.path()).unwrap(), purpose).unwrap().map(Result::unwrap).collect()
    }

    #[test]
    fn a_body_keeps_its_bytes_and_gets_a_content_type() {
        for (fields, payload, content_type) in [
            (r#""body": {"b": 1.10, "a": 1e400}"#, r#"{"b": 1.10, "a": 1e400}"#, "application/json"),
            (r#""body": null"#, "null", "application/json"),
            (r#""text": "a\nb""#, "a\nb", "text/plain; charset=utf-8"),
            (r#""base64": "YQ==", "headers": {"Content-Type": "image/png"}"#, "a", "image/png"),
        ] {
            let command = commands(format!("{{{fields}}}"), Purpose::Log).remove(0);
            assert_eq!(command.payload, payload);
            assert_eq!((command.content_type.as_deref(), command.request), (Some(content_type), None));
        }
    }

    #[test]
    fn byte_order_marks_line_endings_and_blank_lines_make_no_difference() {
        let plain = "{\"path\": \"/a\", \"text\": \"é\"}\n{\"path\": \"/b\"}";
        let expected = commands(plain, Purpose::Query);
        assert_eq!(expected[1].request.as_ref().unwrap().method, "GET");
        let windows = format!("\u{feff}{}\r\n", plain.replace('\n', "\r\n \r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(commands(windows, Purpose::Query), expected);
        assert_eq!(commands(utf16, Purpose::Query), expected);
    }

    #[test]
    fn credentials_and_hop_by_hop_headers_are_not_stored() {
        let headers = serde_json::json!({
            "Authorization": "a", "Cookie": "b", "Connection": "X-Hop", "X-Hop": "c", "Content-Length": "9",
            "Decree-Time": "d", "X-Tenant": "e",
        });
        let line = serde_json::json!({"method": "put", "path": "/a", "headers": headers});
        let request = commands(line.to_string(), Purpose::Log).remove(0).request.unwrap();
        assert_eq!(request.method, "PUT");
        assert_eq!(request.headers, [("x-tenant".to_owned(), Bytes::from_static(b"e"))]);
    }
}
