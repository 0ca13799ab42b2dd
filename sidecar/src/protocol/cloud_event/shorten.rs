//! Fits an event's attributes into the limits that HTTP servers have on headers. No I/O.
//!
//! A client chooses the subject, the ID and the source of an outcome's event, and percent-encoding can triple them.
//! Replicas shorten the events for a class with this module, so changing it needs a new protocol level.

use std::borrow::Cow;

use decree_wire::attributes::{TRACESTATE, name};
use decree_wire::delivery::encode_attribute;
use decree_wire::record::MAX_ID;
use sha2::{Digest, Sha256};

use super::{CloudEvent, Header, Headers};

/// Half of what Tomcat and Jetty accept for all headers, which leaves room for credentials and for proxies.
const MAX_TOTAL_BYTES: usize = 4096;
/// The limits on one encoded value that are tried in turn.
const VALUE_LIMITS: [usize; 5] = [4096, 2048, 1024, 512, 256];
/// `: ` and the line break.
const LINE_OVERHEAD_BYTES: usize = 4;
const HASH_BYTES: usize = 8;
/// The attribute that marks an event with a shortened value.
const SHORTENED: &str = "decreeshortened";

impl CloudEvent {
    /// The event with its longest attributes cut, if its headers would be too large.
    ///
    /// A cut value ends in a hash of the whole, so different IDs stay different.
    pub(crate) fn with_short_headers(&self) -> Cow<'_, Self> {
        let mut event = Cow::Borrowed(self);
        for limit in VALUE_LIMITS {
            event = self.with_values_within(limit);
            let lines = event
                .http_header_parts()
                .map(|(prefix, name, value)| prefix.len() + name.len() + value.len() + LINE_OVERHEAD_BYTES);
            if lines.sum::<usize>() <= MAX_TOTAL_BYTES {
                break;
            }
        }
        event
    }

    /// Cuts the attributes that are too long. A trace state cannot be cut, so it is left out.
    fn with_values_within(&self, limit: usize) -> Cow<'_, Self> {
        if self.headers.iter().all(|header| is_within(header, limit)) {
            return Cow::Borrowed(self);
        }
        let mut headers = Headers::with_capacity(self.headers.count() + 1);
        for header in self.headers.iter() {
            if is_within(header, limit) {
                headers.push(header.name, header.value);
            } else if let Some((attribute, value)) = header.attribute() {
                headers.push_attribute(attribute, cut(value, attribute_limit(attribute, limit)));
            }
        }
        headers.push_attribute(SHORTENED, "true");
        Cow::Owned(Self { headers, data: self.data.clone() })
    }
}

fn is_within(header: Header<'_>, limit: usize) -> bool {
    match header.attribute() {
        Some((attribute, value)) => encode_attribute(value).len() <= attribute_limit(attribute, limit),
        None => header.name != TRACESTATE || header.value.len() <= limit,
    }
}

/// An event for a class becomes a command, whose ID and source have a limit of their own.
fn attribute_limit(attribute: &str, limit: usize) -> usize {
    if [name::ID, name::SOURCE].contains(&attribute) { limit.min(MAX_ID) } else { limit }
}

/// The start of `value` and its hash, within `limit` bytes once it is encoded.
fn cut(value: &str, limit: usize) -> String {
    let suffix = format!("~{}", hex::encode(&Sha256::digest(value)[..HASH_BYTES]));
    let mut encoded_length = suffix.len();
    let fits = |character: &char| {
        encoded_length += encode_attribute(character.encode_utf8(&mut [0; 4])).len();
        encoded_length <= limit
    };
    let mut start: String = value.chars().take_while(fits).collect();
    // Half of an escape sequence would make a URI invalid.
    if let Some(escape) = start.rfind('%').filter(|escape| start.len() - escape < "%00".len()) {
        start.truncate(escape);
    }
    start + &suffix
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(id: &str, subject: &str) -> CloudEvent {
        let attributes =
            [("ce_id", id), ("ce_source", "/shop"), ("ce_type", "paid"), ("ce_subject", subject)];
        let mut headers = Headers::from_iter(attributes);
        headers.push(TRACESTATE, "a=b");
        CloudEvent { headers, data: "data".into() }
    }

    #[test]
    fn an_event_that_fits_is_unchanged() {
        let event = event(&"i".repeat(1024), &"s".repeat(2900));
        assert!(matches!(event.with_short_headers(), Cow::Borrowed(same) if *same == event));
    }

    #[test]
    fn long_values_are_cut_to_fit_and_stay_distinct() {
        let target = format!("POST /?note={}", "%D0%B6".repeat(1300));
        let events =
            ["1", "2"].map(|end| event(&("ж".repeat(500) + end), &target).with_short_headers().into_owned());
        for event in &events {
            let bytes: usize = event.http_headers().map(|(name, value)| name.len() + value.len()).sum();
            assert!(bytes <= MAX_TOTAL_BYTES, "{bytes}");
            let (start, _hash) = event.attribute("subject").unwrap().rsplit_once('~').unwrap();
            assert!(target.starts_with(start) && target[start.len()..].starts_with('%'), "{start}");
            assert_eq!([SHORTENED, "type"].map(|name| event.attribute(name)), [Some("true"), Some("paid")]);
        }
        assert_ne!(events[0].attribute("id"), events[1].attribute("id"));
    }

    #[test]
    fn a_long_trace_state_is_left_out() {
        let mut event = event("1", "POST /");
        event.headers.retain(|header| header.name != TRACESTATE);
        event.headers.push(TRACESTATE, "a=b,".repeat(2000));
        assert_eq!(event.with_short_headers().plain_header(TRACESTATE), None);
    }
}
