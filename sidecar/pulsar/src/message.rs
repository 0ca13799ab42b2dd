//! Converts between records and Pulsar messages. A record's headers are the message's properties.

use std::collections::HashMap;

use bytes::Bytes;
use decree_wire::attributes::REQUEST_HEADER_PREFIX;
use decree_wire::record::Record;
use pulsar::proto::MessageIdData;
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// The brokers' default `maxMessageSize`. They close the connection of a producer that exceeds it.
const MAX_MESSAGE: usize = 5 << 20;
/// The headers of a replicated request, as a JSON array of pairs. Unlike properties, they are ordered, may repeat
/// and need not be UTF-8, so each byte of a value is stored as the character with that number.
const HTTP_HEADERS: &str = "decree-http-headers";
/// Marks a message that only gives a new log its ID. It has no position.
pub(crate) const MARKER: &str = "decree-log-marker";

/// The ID of one BookKeeper entry, which holds a message or a batch of them. IDs rise within a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MessageId {
    /// The ledger. Ledger IDs have gaps.
    pub ledger: u64,
    /// The entry, counted from 0 in each ledger.
    pub entry: u64,
}

impl MessageId {
    /// Returns `None` for the placeholder that a broker sends if there is no such message.
    pub(crate) fn of(id: &MessageIdData) -> Option<Self> {
        let is_real = id.ledger_id != u64::MAX && id.entry_id != u64::MAX;
        is_real.then_some(Self { ledger: id.ledger_id, entry: id.entry_id })
    }
}

/// A message and its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogMessage {
    /// The number of earlier messages in the log.
    pub position: u64,
    /// The producer's clock, in milliseconds since the Unix epoch.
    pub publish_time: u64,
    /// The record, or why the message is not one.
    pub record: Result<Record, String>,
    /// The entry, if this is its first message.
    pub(crate) starts: Option<MessageId>,
}

impl LogMessage {
    pub(crate) fn size(&self) -> usize {
        self.record.as_ref().ok().and_then(|record| record.value.as_ref()).map_or(0, |value| value.len())
    }
}

pub(crate) fn encode(record: Record) -> Result<pulsar::producer::Message, Error> {
    let mut properties = HashMap::new();
    let mut http = Vec::new();
    for (name, value) in record.headers {
        let value = value.unwrap_or_default();
        if let Some(name) = name.strip_prefix(REQUEST_HEADER_PREFIX) {
            http.push((name.to_owned(), value.iter().copied().map(char::from).collect::<String>()));
        } else {
            let text = String::from_utf8(value.into());
            let text = text.map_err(|_| Error::Invalid(format!("header {name} is not UTF-8")))?;
            properties.insert(name, text);
        }
    }
    if !http.is_empty() {
        let packed = serde_json::to_string(&http).map_err(|error| Error::Invalid(error.to_string()))?;
        properties.insert(HTTP_HEADERS.to_owned(), packed);
    }
    let payload = record.value.unwrap_or_default();
    let size = payload.len() + properties.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
    if size > MAX_MESSAGE {
        return Err(Error::TooLarge(format!(
            "the message is {size} bytes, over Pulsar's limit of {MAX_MESSAGE}"
        )));
    }
    Ok(pulsar::producer::Message { payload: payload.into(), properties, ..Default::default() })
}

/// Returns the record, or why the message is not one.
pub(crate) fn decode(pulsar::Payload { metadata, data }: pulsar::Payload) -> Result<Record, String> {
    if metadata.num_chunks_from_msg.is_some_and(|chunks| chunks > 1) {
        return Err("chunked Pulsar messages are not supported".into());
    }
    if !metadata.encryption_keys.is_empty() {
        return Err("encrypted Pulsar messages are not supported".into());
    }
    let mut headers = Vec::with_capacity(metadata.properties.len());
    for property in metadata.properties {
        if property.key == HTTP_HEADERS {
            headers.extend(unpack(&property.value).ok_or(format!("property {HTTP_HEADERS} is malformed"))?);
        } else {
            headers.push((property.key, Some(property.value.into())));
        }
    }
    Ok(Record { value: Some(data.into()), headers })
}

fn unpack(packed: &str) -> Option<Vec<(String, Option<Bytes>)>> {
    let pairs: Vec<(String, String)> = serde_json::from_str(packed).ok()?;
    let header = |(name, value): (String, String)| {
        let bytes: Option<Bytes> = value.chars().map(|char| u8::try_from(char).ok()).collect();
        Some((format!("{REQUEST_HEADER_PREFIX}{name}"), Some(bytes?)))
    };
    pairs.into_iter().map(header).collect()
}

#[cfg(test)]
mod tests {
    use pulsar::proto::{KeyValue, MessageMetadata};

    use super::*;

    fn received(message: pulsar::producer::Message) -> pulsar::Payload {
        let properties = message.properties.into_iter().map(|(key, value)| KeyValue { key, value }).collect();
        pulsar::Payload {
            metadata: MessageMetadata { properties, ..Default::default() },
            data: message.payload,
        }
    }

    #[test]
    fn request_headers_keep_their_order_repeats_and_bytes() {
        let headers = [("http_z", &b"1"[..]), ("http_a", b"\xff\xc3\xa9\""), ("http_z", b"")];
        let headers =
            headers.map(|(name, value)| (name.to_owned(), Some(Bytes::from_static(value)))).to_vec();
        let record = Record { value: Some("body".into()), headers };
        assert_eq!(decode(received(encode(record.clone()).unwrap())), Ok(record));
    }

    #[test]
    fn a_message_over_the_limit_is_not_sent() {
        let record = |size| Record { value: Some(vec![0; size].into()), headers: vec![("a".into(), None)] };
        assert!(encode(record(MAX_MESSAGE - 1)).is_ok());
        assert!(matches!(encode(record(MAX_MESSAGE)), Err(Error::TooLarge(_))));
    }

    #[test]
    fn chunks_and_malformed_headers_are_not_records() {
        let mut chunk = received(pulsar::producer::Message::default());
        chunk.metadata.num_chunks_from_msg = Some(2);
        assert!(decode(chunk).unwrap_err().contains("chunked"));
        for packed in ["{", r#"[["a","€"]]"#] {
            let properties = [(HTTP_HEADERS.to_owned(), packed.to_owned())].into();
            let message = pulsar::producer::Message { properties, ..Default::default() };
            assert!(decode(received(message)).unwrap_err().contains("malformed"));
        }
    }
}
