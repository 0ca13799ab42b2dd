//! JSON encoding of entries and outcomes. Payloads go in `data` or `data_base64`, as in CloudEvents.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use decree_wire::attributes::{CONTENT_TYPE, TYPE_CONTROL_PREFIX, TYPE_SUBSCRIPTION, name};
use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::delivery::format_time;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::{EngineName, Incarnation};
use decree_wire::subscription::Action;
use serde_json::{Map, Value, json};

use super::shown;
use crate::app::Outcome;
use crate::protocol::cloud_event::ENCODING;
use crate::protocol::subscriptions::record::{ControlStep, Record, Step};
use crate::util::readable;

/// Largest payload included in a stream. For larger ones only the size is reported, because JSON escaping
/// takes up to six times the memory, per stream. No sidecar proposes this much. If a topic allows larger
/// records, read them from the topic.
const MAX_INLINE_BYTES: usize = 1 << 20;

/// Encodes a log entry as one line of JSON.
pub fn line(entry: &Entry, engine: &EngineName, incarnation: &Incarnation) -> String {
    let mut out = Map::new();
    out.insert("position".into(), json!(entry.position));
    out.insert("time".into(), json!(format_time(entry.log_time)));
    match &entry.body {
        Body::Command(command) => {
            let identity = command.identity(engine, incarnation, entry.position);
            out.insert("id".into(), json!(identity.id));
            out.insert("source".into(), json!(identity.source));
            if let Some(record) = Record::read(&entry.body) {
                return with_record(out, &record);
            }
            describe(&mut out, command);
            with_data(out, command.content_type.as_deref(), &command.payload)
        }
        Body::Control(control) => {
            out.insert("type".into(), json!(format!("{TYPE_CONTROL_PREFIX}{}", control.kind())));
            let value = match control {
                Control::Settings(settings) => Control::Settings(settings.clone().without_key()).encode(),
                control => control.encode(),
            };
            with_data(out, Some("application/json"), &value.unwrap_or_default())
        }
        Body::Void(why) => {
            out.insert("void".into(), json!(why));
            Value::Object(out).to_string()
        }
    }
}

/// Adds a summary of a subscription's record in place of its binary payload, and the data of an only event.
fn with_record(mut out: Map<String, Value>, Record { subscription, step, .. }: &Record) -> String {
    let mut summary = json!({"name": subscription});
    let events: &[_] = match step {
        Step::Append(append) => &append.events,
        Step::Sent(sent) => {
            summary["sent"] = json!(sent.count);
            &[]
        }
        Step::Control(step) => {
            summary["control"] = json!(describe_control(step));
            &[]
        }
    };
    summary["causes"] = events.iter().map(|event| event.at.cause.0).collect();
    out.insert("type".into(), json!(TYPE_SUBSCRIPTION));
    out.insert("subscription".into(), summary);
    let [only] = events else { return Value::Object(out).to_string() };
    let content_type = only.content.plain_header(CONTENT_TYPE);
    out.extend(content_type.map(|value| ("contenttype".to_owned(), json!(value))));
    out.extend(only.content.attribute(ENCODING).map(|value| ("contentencoding".to_owned(), json!(value))));
    with_data(out, content_type, &only.content.data)
}

/// A phrase that follows the subscription's name.
fn describe_control(step: &ControlStep) -> String {
    let asked = |action: &Action| match action {
        Action::Skip(number) => format!("is asked to skip event {number}"),
        Action::Resend(_) => "is asked to resend refused events".into(),
        _ => "is asked to resume".into(),
    };
    match step {
        ControlStep::Refuse { event, .. } => format!("has passed over event {}", event.number),
        ControlStep::Stop { stop, .. } => format!("has stopped: {}", stop.why),
        ControlStep::Action(action) => asked(action),
        ControlStep::Request(request) => format!("{} by request {}", asked(&request.action), request.number),
        ControlStep::Withdraw { number } => format!("keeps event {number} after all"),
        ControlStep::Copy { number, event: Some(_), .. } => format!("has queued event {number} again"),
        ControlStep::Copy { number, event: None, .. } => format!("no longer has event {number}"),
        ControlStep::Resent { number, .. } => format!("has resent event {number}"),
    }
}

fn describe(out: &mut Map<String, Value>, command: &Command) {
    out.insert("type".into(), json!(shown::kind(command)));
    for (name, value) in [
        ("contenttype", &command.content_type),
        ("contentencoding", &readable::encoding_of(command)),
        ("clienttime", &command.time),
        ("traceparent", &command.traceparent),
    ] {
        if let Some(value) = value {
            out.insert(name.into(), json!(value));
        }
    }
    if let Some(version) = command.version {
        out.insert("version".into(), json!(version));
    }
    if let Some(request) = &command.request {
        out.insert("method".into(), json!(request.method));
        out.insert("target".into(), json!(request.target));
    }
    let mut extensions = command.extensions.clone();
    extensions.remove(name::PROPOSER);
    if !extensions.is_empty() {
        out.insert("extensions".into(), json!(extensions));
    }
}

/// Adds the payload. JSON is embedded without re-encoding, so that numbers keep their precision.
fn with_data(mut out: Map<String, Value>, content_type: Option<&str>, payload: &[u8]) -> String {
    if payload.is_empty() {
        return Value::Object(out).to_string();
    }
    if payload.len() > MAX_INLINE_BYTES {
        out.insert("omittedBytes".into(), json!(payload.len()));
        return Value::Object(out).to_string();
    }
    match std::str::from_utf8(payload).ok() {
        Some(text)
            if is_json(content_type) && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok() =>
        {
            let head = Value::Object(out).to_string();
            // In valid JSON, line breaks are only whitespace. Left in, they would end the line.
            let data = text.replace(['\n', '\r'], " ");
            return format!("{},\"data\":{data}}}", head.strip_suffix('}').unwrap_or(&head));
        }
        Some(text) => out.insert("data".into(), json!(text)),
        None => out.insert("data_base64".into(), json!(STANDARD.encode(payload))),
    };
    Value::Object(out).to_string()
}

fn is_json(content_type: Option<&str>) -> bool {
    let Some(content_type) = content_type else { return false };
    let media = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    media == "application/json" || media.ends_with("+json")
}

/// Encodes the application's response.
pub(crate) fn outcome(outcome: &Outcome) -> Map<String, Value> {
    let mut out = Map::new();
    out.insert("status".into(), json!(outcome.status));
    let content_type = outcome.headers.iter().find(|(name, _)| name == "content-type");
    if let Some(content_type) = content_type.and_then(|(_, value)| std::str::from_utf8(value).ok()) {
        out.insert("contenttype".into(), json!(content_type));
    }
    out.insert("headers".into(), json!(shown::response_headers(&outcome.headers)));
    match std::str::from_utf8(&outcome.body) {
        Ok(text) => out.insert("data".into(), json!(text)),
        Err(_) => out.insert("data_base64".into(), json!(STANDARD.encode(&outcome.body))),
    };
    if let Some(omitted) = outcome.omitted {
        out.insert("omittedBytes".into(), json!(omitted.bytes));
    }
    out
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use decree_wire::control::{Barrier, Control};
    use decree_wire::position::Position;

    use super::*;

    fn encode_line(body: Body) -> String {
        let entry = Entry { position: Position(7), log_time: 1_767_323_045_678, body };
        let engine = EngineName { namespace: "shop".into(), name: "policy".into() };
        line(&entry, &engine, &Incarnation("t".into()))
    }

    #[test]
    fn an_outcome_has_its_headers_without_credentials() {
        let headers =
            [("location", "/a"), ("set-cookie", "id=abc")].map(|(name, value)| (name.into(), value.into()));
        let response = Outcome { status: 201, headers: headers.into(), body: "".into(), omitted: None };
        assert_eq!(
            outcome(&response)["headers"],
            json!([["location", "/a"], ["set-cookie", "id=<hidden:ba7816>"]])
        );
    }

    #[test]
    fn json_payloads_are_embedded_verbatim_on_one_line() {
        let command = Command {
            id: Some("a".into()),
            content_type: Some("application/json; charset=utf-8".into()),
            payload: Bytes::from_static(b"{\"n\":\n12345678901234567890.5}"),
            extensions: [("region".to_owned(), "eu}".to_owned())].into(),
            ..Command::default()
        };
        let line = encode_line(Body::Command(command));
        assert!(line.ends_with(r#","data":{"n": 12345678901234567890.5}}"#), "{line}");
        let read: Value = serde_json::from_str(&line).unwrap();
        assert_eq!(read["position"], 7);
        assert_eq!(read["source"], "/decree/shop/policy");
        assert_eq!(read["time"], "2026-01-02T03:04:05.678Z");
        assert_eq!(read["extensions"]["region"], "eu}");
    }

    #[test]
    fn text_binary_oversized_control_and_void_entries_are_encoded() {
        let encode = |payload: &'static [u8], content_type: &str| {
            let command = Command {
                content_type: Some(content_type.into()),
                payload: Bytes::from_static(payload),
                ..Command::default()
            };
            serde_json::from_str::<Value>(&encode_line(Body::Command(command))).unwrap()
        };
        assert_eq!(encode(b"a\nb", "text/plain")["data"], "a\nb");
        assert_eq!(encode(b"{", "application/json")["data"], "{");
        assert_eq!(encode(b"\xff", "x/y")["data_base64"], "/w==");
        assert_eq!(encode(b"\xff", "x/y")["id"], "7");
        assert_eq!(
            encode(&[b'x'; MAX_INLINE_BYTES], "text/plain")["data"].as_str().unwrap().len(),
            MAX_INLINE_BYTES
        );
        let large = encode(&[b'x'; MAX_INLINE_BYTES + 1], "text/plain");
        assert_eq!((&large["data"], &large["omittedBytes"]), (&Value::Null, &(MAX_INLINE_BYTES + 1).into()));
        let barrier = encode_line(Body::Control(Control::Barrier(Barrier { agent: "opa-0".into() })));
        let barrier: Value = serde_json::from_str(&barrier).unwrap();
        assert_eq!(barrier["type"], "dev.decree.control.barrier");
        assert_eq!(barrier["data"]["agent"], "opa-0");
        assert!(encode_line(Body::Void("half".into())).contains(r#""void":"half""#));
    }
}
