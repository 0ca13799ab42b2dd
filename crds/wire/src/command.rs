//! Commands: opaque payloads with an identity, content type, type, version and trace context.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use crate::attributes::header;
use crate::attributes::{TYPE_IMPORT, TYPE_SCHEDULE, TYPE_SUBSCRIPTION, TYPE_TOTALS, name};
use crate::position::{EngineName, Incarnation, Position};

/// A proposed command. Only [enrichment](crate::document::enrich) modifies the payload.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Command {
    /// The client's `ce_id`. `None` for a plain Kafka record.
    pub id: Option<String>,
    /// The client's `ce_source`. Defaults to the engine.
    pub source: Option<String>,
    /// The client's `ce_type`. The only reserved types that appear in the log are [`TYPE_TOTALS`], [`TYPE_SCHEDULE`],
    /// [`TYPE_SUBSCRIPTION`] and [`TYPE_IMPORT`].
    pub kind: Option<String>,
    /// The client's `ce_time`. Forwarded but not interpreted.
    pub time: Option<String>,
    /// The payload's media type.
    pub content_type: Option<String>,
    /// The proposer's command version, starting at 1.
    pub version: Option<u32>,
    /// W3C trace context.
    pub traceparent: Option<String>,
    /// W3C trace context.
    pub tracestate: Option<String>,
    /// The log head (next position) known to the accepting sidecar. `None` if no sidecar proposed the
    /// command.
    pub head: Option<Position>,
    /// Other CloudEvents attributes, by name.
    pub extensions: BTreeMap<String, String>,
    /// Present on a replicated HTTP request.
    pub request: Option<Request>,
    /// The payload, or the replicated request's body.
    pub payload: Bytes,
}

/// The parts of a replicated HTTP request other than its body and content type.
#[derive(Clone, PartialEq, Eq)]
pub struct Request {
    /// The method as sent by the client.
    pub method: String,
    /// Path and query, beginning with `/`.
    pub target: String,
    /// The replicated headers, in order, with lower-case names.
    pub headers: Vec<(String, Bytes)>,
}

/// Shows the names of the headers, but not their values, which may be credentials.
impl Request {
    /// The hash that identifies the client. `None` if Decree made the request, or the log's level records no callers.
    pub fn caller(&self) -> Option<&Bytes> {
        self.headers.iter().find(|(name, _)| name == header::CALLER).map(|(_, value)| value)
    }

    /// The stored headers, without the caller.
    pub fn client_headers(&self) -> impl Iterator<Item = &(String, Bytes)> {
        self.headers.iter().filter(|(name, _)| name != header::CALLER)
    }
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.headers.iter().map(|(name, _)| name).collect();
        f.debug_struct("Request")
            .field("method", &self.method)
            .field("target", &self.target)
            .field("headers", &names)
            .finish()
    }
}

/// The deduplication key: commands with equal identities are the same command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Identity {
    /// The client's `ce_source`, or else the engine. Never the pod.
    pub source: String,
    /// The ID, unique within the source.
    pub id: String,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.id, self.source)
    }
}

/// SHA-256 of the fields that a retry must not change: method, target, type, content type and payload.
///
/// The `traceparent`, `ce_time` and headers are excluded because they may differ between attempts.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Fingerprint(pub [u8; 32]);

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for byte in &self.0 {
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

impl Fingerprint {
    fn from_hex(text: &str) -> Option<Self> {
        let digits: Vec<u8> =
            text.chars().map(|digit| Some(digit.to_digit(16)? as u8)).collect::<Option<_>>()?;
        (digits.len() == 64).then(|| Self(std::array::from_fn(|n| digits[2 * n] << 4 | digits[2 * n + 1])))
    }
}

/// Returns the default `ce_source` for an engine's commands.
pub fn engine_source(engine: &EngineName) -> String {
    format!("/decree/{}/{}", engine.namespace, engine.name)
}

impl Command {
    /// Returns the identity of the command at `position` in the given log.
    ///
    /// A record without an ID is identified by its position, so plain records are never deduplicated.
    pub fn identity(&self, engine: &EngineName, incarnation: &Incarnation, position: Position) -> Identity {
        match &self.id {
            Some(id) => self.identity_with_id(engine, id),
            None => Identity { source: format!("kafka:{incarnation}/0"), id: position.to_string() },
        }
    }

    /// Returns the identity before the command is ordered, or `None` if it has no ID.
    pub fn proposed_identity(&self, engine: &EngineName) -> Option<Identity> {
        self.id.as_ref().map(|id| self.identity_with_id(engine, id))
    }

    fn identity_with_id(&self, engine: &EngineName, id: &str) -> Identity {
        Identity { source: self.source.clone().unwrap_or_else(|| engine_source(engine)), id: id.to_owned() }
    }

    /// Returns whether this is an aggregator's record of the merged counters and sets.
    pub fn is_totals(&self) -> bool {
        self.kind.as_deref() == Some(TYPE_TOTALS)
    }

    /// Returns whether this record of the log is a schedule's trigger.
    pub fn is_trigger(&self) -> bool {
        self.kind.as_deref() == Some(TYPE_SCHEDULE)
    }

    /// Returns whether this record of the log has a subscription's events or progress.
    pub fn is_subscription_record(&self) -> bool {
        self.kind.as_deref() == Some(TYPE_SUBSCRIPTION)
    }

    /// Returns whether this record of the log is part of an import.
    pub fn is_import(&self) -> bool {
        self.kind.as_deref() == Some(TYPE_IMPORT)
    }

    /// Returns the trace ID in `traceparent`, if that trace is sampled.
    pub fn sampled_trace_id(&self) -> Option<&str> {
        let mut parts = self.traceparent.as_deref()?.split('-');
        let id = parts.nth(1)?;
        let flags = u8::from_str_radix(parts.nth(1)?, 16).ok()?;
        (flags & 1 == 1 && id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(id)
    }

    /// Returns the class whose sidecar proposed the command, if that is recorded.
    pub fn proposing_class(&self) -> Option<&str> {
        self.extensions.get(name::PROPOSER).map(String::as_str)
    }

    /// Records that a client of `class` sent the command. No [filter](crate::receive) then keeps it from that class.
    pub fn set_proposing_class(&mut self, class: String) {
        self.extensions.insert(name::PROPOSER.to_owned(), class);
    }

    /// Removes and returns the [proposing class](Self::proposing_class).
    pub fn take_proposing_class(&mut self) -> Option<String> {
        self.extensions.remove(name::PROPOSER)
    }

    /// Makes the command keep the fingerprint that it had before it was enriched.
    pub fn mark_enriched(&mut self, original: Fingerprint) {
        self.extensions.insert(name::ENRICHED.to_owned(), format!("{original:?}"));
    }

    /// Hashes the fields that a retry with the same identity must not change, as the client sent them.
    pub fn fingerprint(&self) -> Fingerprint {
        if let Some(original) = self.extensions.get(name::ENRICHED).and_then(|hex| Fingerprint::from_hex(hex))
        {
            return original;
        }
        let mut hash = Context::new(&SHA256);
        for part in self.content() {
            // The length prefix keeps field boundaries unambiguous. The tag distinguishes absent from empty.
            match part {
                Some(bytes) => {
                    hash.update(&[1]);
                    hash.update(&(bytes.len() as u64).to_be_bytes());
                    hash.update(bytes);
                }
                None => hash.update(&[0]),
            }
        }
        Fingerprint(hash.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes"))
    }

    /// Everything that the fingerprint depends on, for a cheaper hash that is not stored.
    pub fn fingerprint_input(&self) -> impl std::hash::Hash + '_ {
        (self.extensions.get(name::ENRICHED), self.content())
    }

    fn content(&self) -> [Option<&[u8]>; 5] {
        let request = self.request.as_ref();
        [
            request.map(|r| r.method.as_bytes()),
            request.map(|r| r.target.as_bytes()),
            self.kind.as_deref().map(str::as_bytes),
            self.content_type.as_deref().map(str::as_bytes),
            Some(&self.payload),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn engine() -> EngineName {
        EngineName { namespace: "shop".into(), name: "policy".into() }
    }

    #[test]
    fn the_identity_source_is_the_clients_or_defaults_to_the_engine() {
        let topic = Incarnation("t".into());
        let mut command = Command { id: Some("1".into()), ..Command::default() };
        assert_eq!(command.identity(&engine(), &topic, Position(3)).source, "/decree/shop/policy");
        command.source = Some("till-7".into());
        let identity = command.identity(&engine(), &topic, Position(9));
        assert_eq!((identity.source.as_str(), identity.id.as_str()), ("till-7", "1"));
    }

    #[test]
    fn a_record_without_an_id_is_identified_by_its_position() {
        let identity = Command::default().identity(&engine(), &Incarnation("t".into()), Position(3));
        assert_eq!((identity.source.as_str(), identity.id.as_str()), ("kafka:t/0", "3"));
    }

    #[test]
    fn an_enriched_command_keeps_the_fingerprint_of_its_original() {
        let original = Command { payload: Bytes::from_static(b"{}"), ..Command::default() }.fingerprint();
        let mut enriched = Command { payload: Bytes::from_static(b"{\"id\":1}"), ..Command::default() };
        let of_content = enriched.fingerprint();
        enriched.mark_enriched(original);
        assert_eq!(enriched.fingerprint(), original);
        for malformed in [String::new(), "g".repeat(64), "é".repeat(32), "0".repeat(65)] {
            enriched.extensions.insert(name::ENRICHED.into(), malformed);
            assert_eq!(enriched.fingerprint(), of_content);
        }
    }

    #[test]
    fn a_fingerprint_ignores_trace_and_time_but_covers_type_and_request() {
        let base = Command {
            kind: Some("a".into()),
            content_type: Some("b".into()),
            payload: Bytes::from_static(b"p"),
            ..Command::default()
        };
        let traced = Command { traceparent: Some("00-1".into()), time: Some("now".into()), ..base.clone() };
        assert_eq!(base.fingerprint(), traced.fingerprint());
        let moved = Command { kind: Some("ab".into()), content_type: Some(String::new()), ..base.clone() };
        assert_ne!(base.fingerprint(), moved.fingerprint());
        let request = Request { method: "PUT".into(), target: "/".into(), headers: vec![] };
        assert_ne!(base.fingerprint(), Command { request: Some(request), ..base.clone() }.fingerprint());
    }
}
