//! Turns an outcome into events. No I/O.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use decree_wire::attributes::{CONTENT_TYPE, SPEC_VERSION, TRACEPARENT, TRACESTATE, TYPE_OUTCOME, name};
use decree_wire::command::engine_source;
use decree_wire::delivery::format_time;
use decree_wire::level::LogCapability;
use decree_wire::position::EngineName;
use decree_wire::validity;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use super::outbox::AppliedCommand;
use crate::app::Omitted;
use crate::protocol::cloud_event::{CloudEvent, ENCODING, Headers};
use crate::util::is_json;

const BATCH_MEDIA_TYPE: &str = "application/cloudevents-batch+json";
/// The attribute that says what was wrong with the response, such as an abort or an invalid batch of events.
pub(crate) const ERROR: &str = "decreeerror";
pub(crate) const FIRST_RESPONSE_LOST: &str =
    "the command was delivered twice, and the first response is lost";
/// The largest record. It fits Kafka's default `max.message.bytes`.
const MAX_RECORD_BYTES: usize = 1_000_000;
/// Limits of an application's batch: its events, the attributes of one, and all of its records together.
const MAX_EVENTS: usize = 1000;
const MAX_ATTRIBUTE_BYTES: usize = 24 << 10;
const MAX_BATCH_BYTES: usize = 16 << 20;
/// The number of headers that most events stay within.
const TYPICAL_HEADERS: usize = 12;

/// The class that emits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) engine: EngineName,
    pub(crate) class: String,
}

impl Origin {
    pub(super) fn source(&self) -> String {
        format!("{}/{}", engine_source(&self.engine), self.class)
    }

    /// An ID is unique only within its source, so the command's source is part of the event's.
    fn outcome_source(&self, command_source: &str) -> String {
        if command_source == engine_source(&self.engine) {
            return [command_source, &self.class].join("/");
        }
        format!("{}?source={}", self.source(), utf8_percent_encode(command_source, NON_ALPHANUMERIC))
    }

    /// The application's own events, or else one event for the outcome.
    pub(crate) fn records(&self, applied: &AppliedCommand) -> Vec<CloudEvent> {
        if applied.outcome.is_aborted() {
            return vec![self.outcome(applied, None)];
        }
        match is_batch(applied).then(|| self.own_events(applied)) {
            Some(Ok(records)) if records.is_empty() && applied.is_redelivery => {
                vec![self.outcome(applied, Some(FIRST_RESPONSE_LOST.into()))]
            }
            Some(Ok(records)) => records,
            Some(Err(why)) => vec![self.outcome(applied, Some(why))],
            None => vec![self.outcome(applied, None)],
        }
    }

    pub(crate) fn outcome(&self, applied: &AppliedCommand, batch_error: Option<String>) -> CloudEvent {
        let AppliedCommand { identity, subject, outcome, log_time, .. } = applied;
        let mut headers = Headers::with_capacity(TYPICAL_HEADERS);
        headers.push_attribute(name::SPECVERSION, SPEC_VERSION);
        headers.push_attribute(name::ID, &identity.id);
        headers.push_attribute(name::SOURCE, self.outcome_source(&identity.source));
        headers.push_attribute(name::TYPE, TYPE_OUTCOME);
        headers.push_attribute(name::TIME, format_time(*log_time));
        if let Some(subject) = subject {
            headers.push_attribute("subject", subject);
        }
        if outcome.is_aborted() {
            // The part of the body that arrived differs between agents.
            headers.push_attribute(ERROR, "the application aborted its response");
            return self.record(applied, headers, Ok(Bytes::new()));
        }
        let short = |name: &str| response_header(applied, name).filter(|value| value.len() <= 1024).cloned();
        // With the batch's own media type, a consumer would read the record in structured mode.
        let content_type = match batch_error {
            None => short(CONTENT_TYPE),
            Some(_) if serde_json::from_slice::<&RawValue>(&outcome.body).is_ok() => {
                Some(Bytes::from_static(b"application/json"))
            }
            Some(_) => Some(Bytes::from_static(b"application/octet-stream")),
        };
        if let Some(why) = batch_error {
            headers.push_attribute(ERROR, why);
        }
        if let Some(content_type) = content_type {
            headers.push(CONTENT_TYPE, content_type);
        }
        if let Some(encoding) = short("content-encoding") {
            headers.push_attribute(ENCODING, encoding);
        }
        self.record(applied, headers, outcome.omitted.map_or(Ok(outcome.body.clone().into_bytes()), Err))
    }

    fn own_events(&self, applied: &AppliedCommand) -> Result<Vec<CloudEvent>, String> {
        if applied.outcome.omitted.is_some() {
            return Err("the batch is too large".into());
        }
        let events: Vec<BTreeMap<String, &RawValue>> = serde_json::from_slice(&applied.outcome.body)
            .map_err(|_| "the batch is not a JSON array of objects")?;
        if events.len() > MAX_EVENTS {
            return Err(format!("the batch has more than {MAX_EVENTS} events"));
        }
        let mut records = Vec::with_capacity(events.len());
        let mut bytes = 0;
        let omits_invalid = LogCapability::ValidEventAttributes.is_in(applied.level);
        for (index, event) in events.into_iter().enumerate() {
            let (mut headers, data) =
                to_binary_mode(event, omits_invalid).map_err(|why| format!("event {index}: {why}"))?;
            headers.push_attribute("decreecommandid", &applied.identity.id);
            let record = self.record(applied, headers, Ok(data));
            bytes += self.class.len() + record.size();
            if bytes > MAX_BATCH_BYTES {
                return Err("the batch is too large".into());
            }
            records.push(record);
        }
        Ok(records)
    }

    /// Adds what every event has. Data that does not fit is replaced by its size and hash.
    fn record(
        &self,
        applied: &AppliedCommand,
        mut headers: Headers,
        data: Result<Bytes, Omitted>,
    ) -> CloudEvent {
        headers.push_attribute("decreeposition", applied.position.to_string());
        headers.push_attribute("decreeclass", &self.class);
        headers.push_attribute("decreestatus", applied.outcome.status.to_string());
        if applied.is_redelivery {
            headers.push_attribute("decreeredelivered", "true");
        }
        for (name, value) in [(TRACEPARENT, &applied.traceparent), (TRACESTATE, &applied.tracestate)] {
            if let Some(value) = value {
                headers.push(name, value);
            }
        }
        let mut record = CloudEvent { headers, data: Bytes::new() };
        let omitted = match data {
            Ok(data) if self.class.len() + record.size() + data.len() <= MAX_RECORD_BYTES => {
                record.data = data;
                return record;
            }
            Ok(data) => Omitted { bytes: data.len() as u64, sha256: Sha256::digest(&data).into() },
            Err(omitted) => omitted,
        };
        record.headers.retain(|header| header.name != CONTENT_TYPE);
        record.headers.push_attribute("decreesize", omitted.bytes.to_string());
        record.headers.push_attribute("decreesha256", hex::encode(omitted.sha256));
        record
    }
}

/// Whether the response claims to hold the application's own events.
pub(crate) fn is_batch(applied: &AppliedCommand) -> bool {
    response_header(applied, CONTENT_TYPE).is_some_and(|value| {
        let media_type = value.split(|byte| *byte == b';').next().unwrap_or_default();
        media_type.trim_ascii().eq_ignore_ascii_case(BATCH_MEDIA_TYPE.as_bytes())
    })
}

fn response_header<'a>(applied: &'a AppliedCommand, name: &str) -> Option<&'a Bytes> {
    applied.outcome.headers.iter().find(|(found, _)| found == name).map(|(_, value)| value)
}

/// Converts an event in the JSON format to headers and data.
fn to_binary_mode(
    mut event: BTreeMap<String, &RawValue>,
    omits_invalid: bool,
) -> Result<(Headers, Bytes), String> {
    event.retain(|_, value| value.get() != "null");
    let data = event.remove("data");
    let encoded = event.remove("data_base64");
    let mut attributes = BTreeMap::new();
    for (name, value) in event {
        let is_name = validity::is_valid_name(&name);
        if omits_invalid && !is_name {
            continue;
        }
        if !is_name || name.starts_with(name::RESERVED) {
            return Err(
                "attribute names must be lowercase letters or digits, and not begin with decree".into()
            );
        }
        let value = match serde_json::from_str(value.get()) {
            Ok(Value::String(text)) => text,
            Ok(Value::Number(_) | Value::Bool(_)) => value.get().to_owned(),
            _ => return Err("attributes must be strings, numbers or booleans".into()),
        };
        if !omits_invalid || validity::is_valid(&name, &value) {
            attributes.insert(name, value);
        }
    }
    let text = |name: &str| attributes.get(name).map_or("", String::as_str);
    if text(name::SPECVERSION) != SPEC_VERSION || [name::ID, name::SOURCE, name::TYPE].map(text).contains(&"")
    {
        return Err("it needs an id, a source, a type and specversion 1.0".into());
    }
    if attributes.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MAX_ATTRIBUTE_BYTES {
        return Err(format!("its attributes exceed {MAX_ATTRIBUTE_BYTES} bytes"));
    }
    let content_type =
        attributes.remove("datacontenttype").or_else(|| data.map(|_| "application/json".into()));
    let string = |raw: &RawValue| serde_json::from_str::<String>(raw.get()).ok();
    let data = match (data, encoded) {
        (Some(_), Some(_)) => return Err("it has both data and data_base64".into()),
        (Some(json), None) if content_type.as_deref().is_some_and(is_json) => json.get().into(),
        (Some(text), None) => {
            string(text).ok_or("data must be a string unless datacontenttype is JSON")?.into()
        }
        (None, Some(encoded)) => string(encoded)
            .and_then(|text| BASE64_STANDARD.decode(text).ok())
            .ok_or("data_base64 is not Base64")?,
        (None, None) => Vec::new(),
    };
    let mut headers = Headers::with_capacity(TYPICAL_HEADERS);
    for (name, value) in attributes {
        headers.push_attribute(&name, value);
    }
    if let Some(content_type) = content_type {
        headers.push(CONTENT_TYPE, content_type);
    }
    Ok((headers, data.into()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::features::events::outbox::tests::applied;

    /// Each record's headers, and its value under the name `value`.
    fn records(applied: &AppliedCommand) -> Vec<BTreeMap<String, String>> {
        let engine = EngineName { namespace: "shop".into(), name: "policy".into() };
        let text = |bytes: &[u8]| String::from_utf8(bytes.into()).unwrap();
        let fields = |record: CloudEvent| {
            let headers = record.headers.iter().map(|header| (header.name.to_owned(), text(header.value)));
            let value =
                if record.data.is_empty() { None } else { Some(("value".into(), text(&record.data))) };
            headers.chain(value).collect()
        };
        Origin { engine, class: "opa".into() }.records(applied).into_iter().map(fields).collect()
    }

    fn event(more: &Value) -> Value {
        let mut event = json!({"specversion": "1.0", "id": "e", "source": "/app", "type": "approved"});
        event.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        event
    }

    #[test]
    fn an_outcome_is_one_event_with_the_commands_id_position_and_trace() {
        let mut applied = applied(7, "text/plain", "allowed");
        let expected = json!([{
            "ce_specversion": "1.0", "ce_id": "id-7", "ce_source": "/decree/shop/policy/opa",
            "ce_type": "dev.decree.outcome", "ce_time": "1970-01-01T00:00:00.000Z", "ce_decreeposition": "7",
            "ce_decreeclass": "opa", "ce_decreestatus": "200", "traceparent": "00-a-b-01",
            "content-type": "text/plain", "value": "allowed",
        }]);
        assert_eq!(json!(records(&applied)), expected);
        applied.identity.source = "a b/c".into();
        assert_eq!(records(&applied)[0]["ce_source"], "/decree/shop/policy/opa?source=a%20b%2Fc");
    }

    #[test]
    fn an_event_that_is_too_large_has_only_its_status_size_and_hash() {
        let event = records(&applied(7, "text/plain", vec![b'a'; 1_000_000])).remove(0);
        assert_eq!([&event["ce_decreestatus"], &event["ce_decreesize"]], ["200", "1000000"]);
        assert_eq!(
            event["ce_decreesha256"],
            "cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0"
        );
        assert!(!event.contains_key("value") && !event.contains_key("content-type"));
    }

    #[test]
    fn a_batch_becomes_the_applications_own_events() {
        let batch = json!([
            event(&json!({"data": {"limit": 5}, "priority": 3, "subject": null})),
            event(&json!({"datacontenttype": "text/plain", "data": "yes"})),
            event(&json!({"data_base64": "eWVz"})),
        ]);
        let events =
            records(&applied(7, "application/cloudevents-batch+json; charset=utf-8", batch.to_string()));
        assert_eq!(
            events.iter().map(|event| &event["value"]).collect::<Vec<_>>(),
            [r#"{"limit":5}"#, "yes", "yes"]
        );
        let first = ["ce_id", "ce_priority", "content-type", "ce_decreecommandid", "ce_decreeposition"];
        assert_eq!(first.map(|name| events[0][name].as_str()), ["e", "3", "application/json", "id-7", "7"]);
        assert_eq!(records(&applied(7, BATCH_MEDIA_TYPE, "[]")), []);
    }

    #[test]
    fn an_invalid_batch_is_emitted_whole_with_the_reason() {
        let valid = event(&json!({}));
        for (batch, why) in [
            (json!({}), "not a JSON array"),
            (json!([valid, event(&json!({"id": ""}))]), "event 1: it needs an id"),
            (json!([event(&json!({"decreeposition": 1}))]), "attribute names"),
            (json!([event(&json!({"data_base64": "!"}))]), "Base64"),
            (json!(vec![&valid; MAX_EVENTS + 1]), "more than 1000"),
        ] {
            let events = records(&applied(7, BATCH_MEDIA_TYPE, batch.to_string()));
            assert!(events.len() == 1 && events[0]["ce_decreeerror"].contains(why), "{events:?}");
            assert_eq!(events[0]["value"], batch.to_string());
            assert_eq!(events[0]["content-type"], "application/json");
        }
        assert_eq!(
            records(&applied(7, BATCH_MEDIA_TYPE, "[{"))[0]["content-type"],
            "application/octet-stream"
        );
    }

    #[test]
    fn invalid_attributes_are_left_out_from_their_level_on() {
        let at = |level: u32, more: Value| {
            let batch = json!([event(&more)]).to_string();
            AppliedCommand { level, ..applied(7, BATCH_MEDIA_TYPE, batch) }
        };
        let before = at(9, json!({"time": "yesterday"}));
        assert_eq!(records(&before)[0]["ce_time"], "yesterday");
        assert!(records(&at(9, json!({"tenant-id": 1})))[0].contains_key("ce_decreeerror"));
        let after = at(10, json!({"time": "yesterday", "tenant-id": 1, "region": "eu"}));
        assert_eq!(records(&after), records(&at(9, json!({"region": "eu"}))));
    }

    #[test]
    fn the_events_of_a_second_delivery_are_marked_and_an_empty_batch_is_reported() {
        let again = |batch: Value| {
            records(&AppliedCommand {
                is_redelivery: true,
                ..applied(7, BATCH_MEDIA_TYPE, batch.to_string())
            })
        };
        assert_eq!(again(json!([event(&json!({}))]))[0]["ce_decreeredelivered"], "true");
        assert_eq!(again(json!([]))[0]["ce_decreeerror"], FIRST_RESPONSE_LOST);
    }

    #[test]
    fn an_aborted_response_is_one_event_with_an_error_and_no_data() {
        let mut applied = applied(7, BATCH_MEDIA_TYPE, json!([event(&json!({}))]).to_string());
        applied.outcome.headers.push(("decree-aborted".into(), "true".into()));
        let applied = AppliedCommand::new(
            applied.position,
            0,
            10,
            applied.identity,
            &Default::default(),
            &applied.outcome,
        );
        let [event] = &records(&applied)[..] else { panic!("expected one event") };
        assert!(event["ce_decreeerror"].contains("aborted") && !event.contains_key("value"), "{event:?}");
    }
}
