//! An event in the JSON format of CloudEvents, for the structured content mode. No I/O.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use decree_wire::attributes::{CONTENT_TYPE, TRACEPARENT, TRACESTATE};
use serde::Serialize;
use serde_json::value::RawValue;

use super::{CloudEvent, ENCODING};
use crate::util::is_json;

pub(crate) const MEDIA_TYPE: &str = "application/cloudevents+json; charset=utf-8";

#[derive(Serialize)]
#[serde(untagged)]
enum Member<'a> {
    Text(&'a str),
    Json(&'a RawValue),
    Base64(String),
}

impl CloudEvent {
    /// The attributes and the data as one JSON object.
    pub(crate) fn to_json(&self) -> Vec<u8> {
        let mut members: BTreeMap<_, _> =
            self.attributes().map(|(name, value)| (name, Member::Text(value))).collect();
        let others =
            [("datacontenttype", CONTENT_TYPE), (TRACEPARENT, TRACEPARENT), (TRACESTATE, TRACESTATE)];
        for (member, header) in others {
            if let Some(value) = self.plain_header(header) {
                members.insert(member, Member::Text(value));
            }
        }
        if !self.data.is_empty() {
            match self.readable_data() {
                Some(data) => members.insert("data", data),
                None => members.insert("data_base64", Member::Base64(BASE64_STANDARD.encode(&self.data))),
            };
        }
        // Serializing strings cannot fail.
        serde_json::to_vec(&members).unwrap_or_default()
    }

    /// The data as JSON or as text, if it is what its content type says.
    fn readable_data(&self) -> Option<Member<'_>> {
        if self.attribute(ENCODING).is_some() {
            return None;
        }
        let text = str::from_utf8(&self.data).ok()?;
        // The format takes data without a content type for JSON.
        match self.plain_header(CONTENT_TYPE) {
            Some(content_type) if !is_json(content_type) => Some(Member::Text(text)),
            _ => serde_json::from_str(text).ok().map(Member::Json),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn any_data_gives_a_json_object_with_the_attributes() {
        for (content_type, data, expected) in [
            (Some("application/json"), &b"{\"n\": 1}\n"[..], json!({"data": {"n": 1}})),
            (Some("text/plain"), b"approved", json!({"data": "approved"})),
            (Some("image/png"), b"\x89", json!({"data_base64": "iQ=="})),
            (Some("application/json"), b"{", json!({"data_base64": "ew=="})),
            (None, b"ok", json!({"data_base64": "b2s="})),
            (None, b"", json!({})),
        ] {
            let common = [("ce_id", "ж"), (TRACEPARENT, "00-a-b-01")];
            let headers = common.into_iter().chain(content_type.map(|value| (CONTENT_TYPE, value))).collect();
            let json = CloudEvent { headers, data: data.into() }.to_json();
            let mut expected = expected;
            expected["id"] = "ж".into();
            expected["traceparent"] = "00-a-b-01".into();
            if let Some(content_type) = content_type {
                expected["datacontenttype"] = content_type.into();
            }
            assert_eq!(serde_json::from_slice::<Value>(&json).unwrap(), expected);
        }
    }
}
