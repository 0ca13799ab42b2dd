//! A delivered command as it is stored in a snapshot, with everything needed to deliver it again unchanged.
//!
//! It keeps its entropy, so a restore needs none of the earlier keys from which that was derived. It also keeps the
//! status and a short hash of its response. A restore compares those, because it cannot recompute the digest once
//! compaction has dropped commands.
//!
//! The entropy is in the attribute `decreeentropy`. From generator 2 on, it starts with the generator, as in `2:`.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use decree_wire::command::{Command, Identity, Request};
use decree_wire::comparison::ResponseFingerprint;
use decree_wire::hook::direct::DirectAddresses;
use decree_wire::hook::route::Routes;
use decree_wire::position::Position;
use decree_wire::record::MAX_HEADERS;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::protocol::calls::Recording;
use crate::protocol::calls::records::Responses;
use crate::protocol::note::StreamStop;

/// The version byte in front of the [`OriginalResponse`] and the aborted status. Those of another version are ignored.
const RESPONSE_FORMAT: u8 = 1;
/// That byte if the command's routes follow too.
const ROUTES_FORMAT: u8 = 2;
/// That byte if its direct addresses follow those.
const DIRECT_FORMAT: u8 = 3;
/// That byte if [`StoredCommand::strict_generation`] follows those.
const STRICT_FORMAT: u8 = 4;

/// A command that the application processed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredCommand {
    pub(crate) position: Position,
    /// The monotonic log time that it was delivered with.
    pub(crate) log_time: i64,
    pub(crate) identity: Identity,
    /// Whether the response had a 2xx status, if that is known.
    pub(crate) succeeded: Option<bool>,
    /// Where the response was cut off, if it was.
    pub(crate) stream_stop: Option<StreamStop>,
    /// The status of the response, if the application aborted it.
    pub(crate) aborted_status: Option<u16>,
    pub(crate) calls: StoredCalls,
    /// `None` if a restore does not compare the response.
    pub(crate) response: Option<OriginalResponse>,
    /// The digests' generation at the command, if a restore that differs from it must halt.
    pub(crate) strict_generation: Option<u64>,
    pub(crate) command: Command,
}

/// What the digest covered of a response, by the settings at the command's position. It follows the [`StoredCalls`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OriginalResponse {
    pub(crate) fingerprint: ResponseFingerprint,
    pub(crate) digest_generation: u64,
    pub(crate) covers_body: bool,
    pub(crate) ignored_fields: Vec<String>,
    pub(crate) ignores_field_order: bool,
}

/// A command's recorded calls. They follow the [`Trailer`] if there is an upstream or a response, or if more follows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredCalls {
    pub(crate) upstreams: Vec<String>,
    pub(crate) responses: Responses,
    /// These two are stored at the end of the record.
    #[serde(skip)]
    pub(crate) routed: Routes,
    #[serde(skip)]
    pub(crate) direct: DirectAddresses,
}

/// The postcard layout. It is separate from [`Command`], so that a new field there cannot change the format.
#[derive(Serialize, Deserialize)]
struct Layout {
    position: u64,
    log_time: i64,
    source: String,
    id: String,
    succeeded: bool,
    kind: Option<String>,
    time: Option<String>,
    content_type: Option<String>,
    version: Option<u32>,
    traceparent: Option<String>,
    tracestate: Option<String>,
    extensions: BTreeMap<String, String>,
    request: Option<RequestLayout>,
    payload: Bytes,
}

/// Follows the [`Layout`] unless it has the default value.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Trailer {
    /// The response is known not to have had a 2xx status.
    failed: bool,
    stream_stop: Option<StreamStop>,
}

/// Method, target and headers.
type RequestLayout = (String, String, Vec<(String, Bytes)>);

impl StoredCommand {
    pub(crate) fn recording(&self) -> Recording<'_> {
        let StoredCalls { upstreams, responses, routed, direct } = &self.calls;
        Recording {
            upstreams,
            routed: Some(routed),
            direct: Some(direct),
            normalizes: true,
            stored: Some(responses),
            aborted_status: self.aborted_status,
            ..Recording::default()
        }
    }

    /// Encodes the command. Its own ID, source and head are left out, because deliveries do not use them.
    pub(crate) fn encode(self) -> io::Result<Vec<u8>> {
        let Self {
            position,
            log_time,
            identity: Identity { source, id },
            succeeded,
            stream_stop,
            aborted_status,
            calls,
            response,
            strict_generation,
            command,
        } = self;
        let Command {
            id: _,
            source: _,
            head: _,
            kind,
            time,
            content_type,
            version,
            traceparent,
            tracestate,
            extensions,
            request,
            payload,
        } = command;
        let request = request.map(|Request { method, target, headers }| (method, target, headers));
        let layout = Layout {
            position: position.0,
            log_time,
            source,
            id,
            succeeded: succeeded == Some(true),
            kind,
            time,
            content_type,
            version,
            traceparent,
            tracestate,
            extensions,
            request,
            payload,
        };
        let trailer = Trailer { failed: succeeded == Some(false), stream_stop };
        let encoded = match (response, aborted_status) {
            response if let Some(generation) = strict_generation => {
                let tail = (STRICT_FORMAT, response, &calls.routed, &calls.direct, generation);
                postcard::to_stdvec(&(layout, trailer, &calls, tail))
            }
            response if !calls.direct.is_empty() => {
                let tail = (DIRECT_FORMAT, response, &calls.routed, &calls.direct);
                postcard::to_stdvec(&(layout, trailer, &calls, tail))
            }
            response if !calls.routed.is_empty() => {
                postcard::to_stdvec(&(layout, trailer, &calls, ROUTES_FORMAT, response, &calls.routed))
            }
            (None, None) if calls != StoredCalls::default() => postcard::to_stdvec(&(layout, trailer, calls)),
            (None, None) if trailer != Trailer::default() => postcard::to_stdvec(&(layout, trailer)),
            (None, None) => postcard::to_stdvec(&layout),
            response => postcard::to_stdvec(&(layout, trailer, calls, RESPONSE_FORMAT, response)),
        };
        encoded.map_err(io::Error::other)
    }

    /// Decodes only the position.
    pub(crate) fn position_of(record: &[u8]) -> io::Result<Position> {
        postcard::from_bytes(record).map(Position).map_err(io::Error::other)
    }

    pub(crate) fn decode(record: &[u8]) -> io::Result<Self> {
        let (stored, rest): (Layout, _) = postcard::take_from_bytes(record).map_err(io::Error::other)?;
        let (Trailer { failed, stream_stop }, rest) = take_or_default(rest)?;
        let (mut calls, rest): (StoredCalls, _) = take_or_default(rest)?;
        let mut strict_generation = None;
        let (response, aborted_status) = match rest {
            [RESPONSE_FORMAT, rest @ ..] => postcard::from_bytes(rest).map_err(io::Error::other)?,
            [ROUTES_FORMAT, rest @ ..] => {
                let (response, routed) = postcard::from_bytes(rest).map_err(io::Error::other)?;
                calls.routed = routed;
                response
            }
            [DIRECT_FORMAT, rest @ ..] => {
                let (response, routed, direct) = postcard::from_bytes(rest).map_err(io::Error::other)?;
                calls.routed = routed;
                calls.direct = direct;
                response
            }
            [STRICT_FORMAT, rest @ ..] => {
                let (response, routed, direct, generation) =
                    postcard::from_bytes(rest).map_err(io::Error::other)?;
                calls.routed = routed;
                calls.direct = direct;
                strict_generation = Some(generation);
                response
            }
            _ => (None, None),
        };
        // No valid record has this many, and a much larger count would overflow the delivery's `HeaderMap`.
        let headers = stored.extensions.len() + stored.request.as_ref().map_or(0, |(.., all)| all.len());
        if headers > MAX_HEADERS {
            return Err(io::Error::other(format!("a stored command has more than {MAX_HEADERS} headers")));
        }
        Ok(Self {
            position: Position(stored.position),
            log_time: stored.log_time,
            identity: Identity { source: stored.source, id: stored.id },
            succeeded: (stored.succeeded || failed).then_some(stored.succeeded),
            stream_stop,
            aborted_status,
            calls,
            response,
            strict_generation,
            command: Command {
                kind: stored.kind,
                time: stored.time,
                content_type: stored.content_type,
                version: stored.version,
                traceparent: stored.traceparent,
                tracestate: stored.tracestate,
                extensions: stored.extensions,
                request: stored.request.map(|(method, target, headers)| Request { method, target, headers }),
                payload: stored.payload,
                ..Command::default()
            },
        })
    }
}

/// Decodes a value that may be left out at the end of a record, and returns what follows it.
fn take_or_default<T: Default + DeserializeOwned>(rest: &[u8]) -> io::Result<(T, &[u8])> {
    if rest.is_empty() {
        Ok((T::default(), rest))
    } else {
        postcard::take_from_bytes(rest).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::note::CallId;

    #[test]
    fn format_1_is_stable() {
        let request =
            Request { method: "PUT".into(), target: "/a".into(), headers: vec![("h".into(), "v".into())] };
        let stored = StoredCommand {
            position: Position(7),
            log_time: 1,
            identity: Identity { source: "s".into(), id: "i".into() },
            succeeded: Some(true),
            command: Command {
                version: Some(2),
                request: Some(request),
                payload: "p".into(),
                ..Command::default()
            },
            ..StoredCommand::default()
        };
        let bytes = b"\x07\x02\x01s\x01i\x01\0\0\0\x01\x02\0\0\0\x01\x03PUT\x02/a\x01\x01h\x01v\x01p";
        assert_eq!(stored.clone().encode().unwrap(), bytes);
        assert_eq!(StoredCommand::decode(bytes).unwrap(), stored);

        let mut bytes = bytes.to_vec();
        bytes[6] = 0;
        assert_eq!(
            StoredCommand::decode(&bytes).unwrap().succeeded,
            None,
            "a failure was not recorded as such"
        );
        bytes.extend([1, 1, 9, 1]);
        let stream_stop = Some(StreamStop { events: 9, idle: true });
        let stored = StoredCommand { succeeded: Some(false), stream_stop, ..stored };
        assert_eq!(stored.clone().encode().unwrap(), bytes);
        assert_eq!(StoredCommand::decode(&bytes).unwrap(), stored);

        bytes.extend(b"\x01\x01u\x01\x01h\x03\x01r");
        let responses = [(CallId { hash: "h".into(), occurrence: 3 }, "r".into())].into();
        let calls = StoredCalls { upstreams: vec!["u".into()], responses, ..StoredCalls::default() };
        let stored = StoredCommand { calls, ..stored };
        assert_eq!(stored.clone().encode().unwrap(), bytes);
        assert_eq!(StoredCommand::decode(&bytes).unwrap(), stored);
        assert_eq!(StoredCommand::decode(&[&bytes[..], b"\x7fnewer"].concat()).unwrap(), stored);

        bytes.extend(b"\x01\x01\x87\x80\xa0\x06\x03\x01\x01\x02/t\x00\x01\xc8\x01");
        let response = Some(OriginalResponse {
            fingerprint: ResponseFingerprint::new(200, [0, 7]),
            digest_generation: 3,
            covers_body: true,
            ignored_fields: vec!["/t".into()],
            ignores_field_order: false,
        });
        let stored = StoredCommand { response, aborted_status: Some(200), ..stored };
        assert_eq!(stored.clone().encode().unwrap(), bytes);
        assert_eq!(StoredCommand::decode(&bytes).unwrap(), stored);
    }

    #[test]
    fn format_4_adds_the_generation_and_is_stable() {
        let stored = StoredCommand { strict_generation: Some(9), ..StoredCommand::default() };
        let bytes = [&[0; 18][..], b"\x04\0\0\0\0\0\0\x09"].concat();
        assert_eq!(stored.clone().encode().unwrap(), bytes);
        assert_eq!(StoredCommand::decode(&bytes).unwrap(), stored);
    }

    #[test]
    fn format_2_adds_the_routes_and_is_stable() {
        let routed = Routes::from([("u".into(), "http://a".into())]);
        let stored = StoredCommand {
            position: Position(7),
            log_time: 1,
            identity: Identity { source: "s".into(), id: "i".into() },
            succeeded: Some(true),
            stream_stop: None,
            aborted_status: Some(200),
            calls: StoredCalls {
                upstreams: vec!["u".into()],
                responses: Responses::new(),
                routed,
                ..StoredCalls::default()
            },
            response: None,
            strict_generation: None,
            command: Command::default(),
        };
        let bytes =
            b"\x07\x02\x01s\x01i\x01\0\0\0\0\0\0\0\0\0\0\0\x01\x01u\0\x02\0\x01\xc8\x01\x01\x01u\x08http://a";
        assert_eq!(stored.clone().encode().unwrap(), bytes);
        assert_eq!(StoredCommand::decode(bytes).unwrap(), stored);
        assert_eq!(stored.recording().routed, Some(&stored.calls.routed));
    }

    #[test]
    fn more_headers_than_a_record_can_have_are_an_error() {
        let decode = |count| {
            let headers = vec![("h".into(), Bytes::new()); count];
            let request = Some(Request { method: "PUT".into(), target: "/".into(), headers });
            let stored = StoredCommand {
                position: Position(1),
                log_time: 1,
                identity: Identity { source: "s".into(), id: "i".into() },
                succeeded: Some(true),
                command: Command { request, ..Command::default() },
                ..StoredCommand::default()
            };
            StoredCommand::decode(&stored.encode().unwrap())
        };
        assert!(decode(MAX_HEADERS).is_ok());
        assert!(decode(MAX_HEADERS + 1).is_err());
    }

    #[test]
    fn responses_and_direct_addresses_are_stored_without_any_upstream() {
        let id = crate::protocol::note::CallId { hash: "h.t".into(), occurrence: 0 };
        let direct =
            DirectAddresses { allowed: vec!["a:1".into()], in_pod: true, upstream_ports: [2].into() };
        for direct in [DirectAddresses::default(), direct] {
            let responses = [(id.clone(), Bytes::from_static(b"r"))].into();
            let calls = StoredCalls { responses, direct, ..StoredCalls::default() };
            let stored = StoredCommand { calls, ..StoredCommand::default() };
            assert_eq!(StoredCommand::decode(&stored.clone().encode().unwrap()).unwrap(), stored);
        }
    }
}
