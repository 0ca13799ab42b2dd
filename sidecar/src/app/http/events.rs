//! Encodes commands in the CloudEvents JSON batch format.

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use decree_wire::attributes::{SPEC_VERSION, TRACEPARENT, TRACESTATE, TYPE_COMMAND, TYPE_HTTP, name};
use decree_wire::command::{Command, Request};
use decree_wire::delivery::format_time;
use decree_wire::position::seed;
use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::ser::{self, SerializeMap};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::app::Delivery;
use crate::util::is_json;

pub(super) const MEDIA_TYPE: &str = "application/cloudevents-batch+json";
/// Members that a command's extension attributes must not replace.
const RESERVED: [&str; 10] = [
    name::SPECVERSION,
    name::ID,
    name::SOURCE,
    name::TYPE,
    name::TIME,
    "data",
    "data_base64",
    "datacontenttype",
    TRACEPARENT,
    TRACESTATE,
];
/// Maximum nesting of a payload that is embedded as JSON. Some parsers allow only 64 levels for the whole batch.
const MAX_DEPTH: usize = 60;
/// The usual size of an event's attributes.
const ATTRIBUTE_BYTES: usize = 384;

pub(super) fn encode(batch: &[Delivery<'_>]) -> serde_json::Result<Vec<u8>> {
    let size = batch.iter().map(|delivery| delivery.command.payload.len() + ATTRIBUTE_BYTES).sum();
    let mut json = serde_json::Serializer::new(Vec::with_capacity(size));
    json.collect_seq(batch.iter().map(Event))?;
    Ok(json.into_inner())
}

struct Event<'a>(&'a Delivery<'a>);

impl Serialize for Event<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Delivery { command, identity, place } = *self.0;
        let default_type = if command.request.is_some() { TYPE_HTTP } else { TYPE_COMMAND };
        let mut event = serializer.serialize_map(None)?;
        for (attribute, value) in [
            (name::SPECVERSION, Some(SPEC_VERSION)),
            (name::ID, Some(&identity.id)),
            (name::SOURCE, Some(&identity.source)),
            (name::TYPE, command.kind.as_deref().or(Some(default_type))),
            (name::TIME, command.time.as_deref()),
            ("datacontenttype", command.content_type.as_deref()),
            (TRACEPARENT, command.traceparent.as_deref()),
            (TRACESTATE, command.tracestate.as_deref()),
        ] {
            value.map_or(Ok(()), |value| event.serialize_entry(attribute, value))?;
        }
        for (attribute, value) in &command.extensions {
            if !RESERVED.contains(&attribute.as_str()) && !attribute.starts_with(name::RESERVED) {
                event.serialize_entry(attribute, value)?;
            }
        }
        // Strings, because a CloudEvents integer has only 32 bits.
        event.serialize_entry("decreeposition", &format_args!("{}", place.position))?;
        event.serialize_entry(name::VERSION, &format_args!("{}", command.version.unwrap_or(1)))?;
        event.serialize_entry("decreetime", &format_time(place.log_time))?;
        let seed = seed(place.incarnation, place.position);
        event.serialize_entry("decreeseed", &format_args!("{seed:016x}"))?;
        command.request.as_ref().map_or(Ok(()), |request| add_request(&mut event, request))?;
        add_data(&mut event, command)?;
        event.end()
    }
}

fn add_request<M: SerializeMap>(event: &mut M, request: &Request) -> Result<(), M::Error> {
    let headers: Vec<_> =
        request.client_headers().map(|(name, value)| (name, String::from_utf8_lossy(value))).collect();
    event.serialize_entry(name::METHOD, &request.method)?;
    event.serialize_entry(name::TARGET, &request.target)?;
    event.serialize_entry("decreeheaders", &serde_json::to_string(&headers).map_err(ser::Error::custom)?)
}

fn add_data<M: SerializeMap>(event: &mut M, command: &Command) -> Result<(), M::Error> {
    let payload = &command.payload[..];
    let content_type = command.content_type.as_deref();
    if payload.is_empty() {
        return Ok(());
    }
    let is_text = |media: &str| media.get(..5).is_some_and(|kind| kind.eq_ignore_ascii_case("text/"));
    if content_type.is_none_or(is_json) {
        if let Some(json) = embeddable(payload) {
            return event.serialize_entry("data", json);
        }
    } else if let (true, Ok(text)) = (content_type.is_some_and(is_text), str::from_utf8(payload)) {
        return event.serialize_entry("data", text);
    }
    event.serialize_entry("data_base64", &BASE64_STANDARD.encode(payload))
}

/// The payload as JSON, unless a strict parser would reject it, and with it the whole batch.
fn embeddable(payload: &[u8]) -> Option<&RawValue> {
    let json: &RawValue = serde_json::from_slice(payload).ok()?;
    let checked = StrictJson(MAX_DEPTH).deserialize(&mut serde_json::Deserializer::from_str(json.get()));
    checked.ok().map(|()| json)
}

/// Parses every string and number, which skipping a value does not, and allows this many levels of nesting.
#[derive(Clone, Copy)]
struct StrictJson(usize);

impl StrictJson {
    fn nested<E: de::Error>(self) -> Result<Self, E> {
        self.0.checked_sub(1).map(Self).ok_or_else(|| E::custom("nested too deeply"))
    }
}

impl<'de> DeserializeSeed<'de> for StrictJson {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self).map(drop)
    }
}

impl<'de> Visitor<'de> for StrictJson {
    type Value = IgnoredAny;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_unit<E>(self) -> Result<IgnoredAny, E> {
        Ok(IgnoredAny)
    }

    fn visit_bool<E>(self, _: bool) -> Result<IgnoredAny, E> {
        Ok(IgnoredAny)
    }

    fn visit_i64<E>(self, _: i64) -> Result<IgnoredAny, E> {
        Ok(IgnoredAny)
    }

    fn visit_u64<E>(self, _: u64) -> Result<IgnoredAny, E> {
        Ok(IgnoredAny)
    }

    fn visit_f64<E>(self, _: f64) -> Result<IgnoredAny, E> {
        Ok(IgnoredAny)
    }

    fn visit_str<E>(self, _: &str) -> Result<IgnoredAny, E> {
        Ok(IgnoredAny)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<IgnoredAny, A::Error> {
        let nested = self.nested()?;
        while items.next_element_seed(nested)?.is_some() {}
        Ok(IgnoredAny)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<IgnoredAny, A::Error> {
        let nested = self.nested()?;
        while members.next_entry_seed(nested, nested)?.is_some() {}
        Ok(IgnoredAny)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use decree_wire::command::Identity;
    use decree_wire::delivery::Place;
    use decree_wire::position::{Incarnation, Position};
    use serde_json::{Value, json};

    use super::*;

    fn encoded(command: &Command) -> String {
        let place = Place {
            incarnation: &Incarnation("topic".into()),
            position: Position(7),
            log_time: 1_767_323_045_678,
        };
        let identity = &Identity { source: "till".into(), id: "é\"1".into() };
        String::from_utf8(encode(&[Delivery { command, identity, place }]).unwrap()).unwrap()
    }

    fn event(command: &Command) -> Value {
        serde_json::from_str::<Value>(&encoded(command)).unwrap()[0].take()
    }

    #[test]
    fn an_event_has_the_delivery_attributes_and_extensions_cannot_override_them() {
        let extensions = ["subject", "data", "datacontenttype", "decreeposition", "traceparent"];
        let command = Command {
            extensions: extensions.map(|name| (name.to_owned(), "x".to_owned())).into(),
            request: Some(Request {
                method: "PUT".into(),
                target: "/a?b".into(),
                headers: vec![("x-user".into(), "ann".into())],
            }),
            ..Command::default()
        };
        let expected = json!({
            "specversion": "1.0", "id": "é\"1", "source": "till", "type": TYPE_HTTP, "subject": "x",
            "decreeposition": "7", "decreeversion": "1", "decreetime": "2026-01-02T03:04:05.678Z",
            "decreeseed": "06006ecf532fa333",
            "decreemethod": "PUT", "decreetarget": "/a?b", "decreeheaders": r#"[["x-user","ann"]]"#,
        });
        assert_eq!(event(&command), expected);
    }

    #[test]
    fn payloads_that_are_not_strict_json_are_encoded_as_text_or_base64() {
        let command = |content_type: Option<&str>, payload: &[u8]| Command {
            content_type: content_type.map(str::to_owned),
            payload: Bytes::copy_from_slice(payload),
            ..Command::default()
        };
        let exact = br#"{"b": 1.10, "a": [null, true, -1, 123456789012345678901234567890]}"#;
        for content_type in [None, Some("application/json"), Some("application/x+JSON; charset=utf-8")] {
            let data = format!(r#""data":{}}}]"#, str::from_utf8(exact).unwrap());
            assert!(encoded(&command(content_type, exact)).ends_with(&data), "{content_type:?}");
        }
        assert_eq!(event(&command(Some("text/plain"), b"{\"a\n"))["data"], "{\"a\n");
        let deep = ["[".repeat(MAX_DEPTH + 1), "]".repeat(MAX_DEPTH + 1)].concat();
        for (content_type, payload) in [
            (None, &br#"1},{"id":"forged""#[..]),
            (None, br#""\ud800""#),
            (None, br#"{"\ud800":1}"#),
            (None, b"[1e999]"),
            (None, deep.as_bytes()),
            (Some("text/plain"), b"\xff"),
            (Some("application/octet-stream"), b"1"),
        ] {
            let event = event(&command(content_type, payload));
            assert_eq!(
                (event.get("data"), &event["data_base64"]),
                (None, &json!(BASE64_STANDARD.encode(payload)))
            );
        }
    }
}
