//! What the log holds of a call's response.

use std::io::{self, Read, Write};

use bytes::Bytes;
use decree_wire::attributes::header::CANCELED;
use decree_wire::position::{Incarnation, Position};
use serde::{Deserialize, Serialize};

use super::error_event::ends_with_error;
use super::stream::{StreamEnd, StreamHead, Unit};
use crate::protocol::call_request::hash::hash;
use crate::protocol::note::CallId;
use crate::util::buffer::{Buffer, BufferPool};

/// Limit on the body of a recorded response.
pub(crate) const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// That limit for a command below protocol level 22.
pub(crate) const OLD_MAX_RESPONSE_BYTES: usize = 4 << 20;
/// Leaves room for the largest headers that the HTTP client accepts.
const HEADER_ROOM: usize = 1 << 20;
const COMPRESSION_LEVEL: i32 = 1;
/// The first byte of a response that was recorded as a stream. Version 1 has no such byte: it is a zstd frame.
const STREAM_VERSION: u8 = 2;
/// No SDK retries this status, or takes it for a problem with its credentials.
const CANCELED_STATUS: u16 = 410;
/// Has the fields that the SDKs of OpenAI, Anthropic, Google and AWS show. Applications may keep it, so it is a format.
const CANCELED_BODY: &str = r#"{"type":"error","message":"the command was canceled","error":{"type":"canceled","message":"the command was canceled"}}"#;

fn is_stream(encoded: &[u8]) -> bool {
    encoded.first() == Some(&STREAM_VERSION)
}

/// The size that an encoded response declares for itself, or 0.
pub(crate) fn decoded_size(encoded: &[u8]) -> usize {
    let frame = &encoded[usize::from(is_stream(encoded))..];
    let declared = zstd::zstd_safe::get_frame_content_size(frame).ok().flatten();
    usize::try_from(declared.unwrap_or_default()).unwrap_or(usize::MAX)
}

/// The `Idempotency-Key` of a call. Every agent of the class derives the same one.
pub(crate) fn idempotency_key(epoch: &Incarnation, class: &str, position: Position, id: &CallId) -> String {
    let position = position.0.to_be_bytes();
    let occurrence = id.occurrence.to_be_bytes();
    hash([epoch.0.as_bytes(), class.as_bytes(), &position, id.hash.as_bytes(), &occurrence])
}

/// The response to a call, or the sidecar's error in its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordedResponse {
    pub(crate) status: u16,
    pub(crate) headers: Vec<(String, Bytes)>,
    pub(crate) body: Bytes,
    /// Set if it was recorded as a stream.
    pub(crate) stream: Option<Streamed>,
}

/// What postcard stores of a response: the status, the headers and the body. Version 2 adds [`Streamed`].
type Layout<'a> = (u16, Vec<(String, Bytes)>, &'a [u8]);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Streamed {
    pub(crate) unit: Unit,
    pub(crate) end: StreamEnd,
}

impl RecordedResponse {
    pub(crate) fn whole(status: u16, headers: Vec<(String, Bytes)>, body: Bytes) -> Self {
        Self { status, headers, body, stream: None }
    }

    pub(crate) fn of_stream(head: StreamHead, body: Bytes, end: StreamEnd) -> Self {
        let StreamHead { status, headers, unit } = head;
        Self { status, headers, body, stream: Some(Streamed { unit, end }) }
    }

    /// What a canceled command gets in place of a response that has not begun.
    pub(crate) fn canceled() -> Self {
        let headers = [("content-type", "application/json"), ("x-should-retry", "false"), (CANCELED, "true")];
        let headers = headers.map(|(name, value)| (name.to_owned(), Bytes::from_static(value.as_bytes())));
        Self::whole(CANCELED_STATUS, headers.into(), Bytes::from_static(CANCELED_BODY.as_bytes()))
    }

    /// Whether a cancellation has cut or refused the call.
    pub(crate) fn is_canceled(&self) -> bool {
        self.end() == StreamEnd::Canceled || self.status == CANCELED_STATUS && *self == Self::canceled()
    }

    /// How the body ends. Only a stream can be incomplete.
    pub(crate) fn end(&self) -> StreamEnd {
        self.stream.map_or(StreamEnd::Complete, |stream| stream.end)
    }

    /// The status to report if the call has failed, and the same request may succeed later.
    pub(crate) fn failure_status(&self) -> Option<u16> {
        match self.status {
            408 | 429 | 500.. => Some(self.status),
            200..300 if self.end().is_failure() || self.has_error_event() => Some(502),
            _ => None,
        }
    }

    /// What the body consists of, also if it was recorded whole.
    pub(crate) fn unit(&self) -> Option<Unit> {
        let content_type = self.headers.iter().find(|(name, _)| name == "content-type");
        let declared = content_type.and_then(|(_, value)| Unit::of_content_type(str::from_utf8(value).ok()?));
        self.stream.map(|stream| stream.unit).or(declared)
    }

    fn has_error_event(&self) -> bool {
        self.end() == StreamEnd::Complete && self.unit().is_some_and(|unit| ends_with_error(unit, &self.body))
    }

    pub(crate) fn encode(&self, buffers: &BufferPool) -> Bytes {
        encode(self.status, &self.headers, &self.body, self.stream, buffers)
    }

    pub(crate) fn decode(encoded: &[u8], buffers: &BufferPool) -> Option<Self> {
        let is_stream = is_stream(encoded);
        let plain = decompress(&encoded[usize::from(is_stream)..], decoded_size(encoded), buffers)?;
        let ((status, headers, body), rest): (Layout<'_>, _) = postcard::take_from_bytes(&plain).ok()?;
        let stream = if is_stream { Some(postcard::from_bytes(rest).ok()?) } else { None };
        Some(Self { status, headers, body: plain.slice_ref(body), stream })
    }
}

/// Encodes a stream without taking its body.
pub(super) fn encode_stream(head: &StreamHead, body: &Buffer, end: StreamEnd) -> Bytes {
    encode(head.status, &head.headers, body, Some(Streamed { unit: head.unit, end }), body.pool())
}

fn encode(
    status: u16,
    headers: &[(String, Bytes)],
    body: &[u8],
    stream: Option<Streamed>,
    buffers: &BufferPool,
) -> Bytes {
    // No step can fail, because a buffer takes every write.
    let head = postcard::to_stdvec(&(status, headers, body.len())).unwrap_or_default();
    let tail = stream.and_then(|stream| postcard::to_stdvec(&stream).ok()).unwrap_or_default();
    let mut out = buffers.buffer();
    if stream.is_some() {
        out.push(&[STREAM_VERSION]);
    }
    compress([&head, body, &tail], out).map(|out| out.freeze().into_bytes()).unwrap_or_default()
}

fn compress(parts: [&[u8]; 3], out: Buffer) -> io::Result<Buffer> {
    let mut encoder = zstd::Encoder::new(out, COMPRESSION_LEVEL)?;
    encoder.set_pledged_src_size(Some(parts.iter().map(|part| part.len() as u64).sum()))?;
    for part in parts {
        encoder.write_all(part)?;
    }
    encoder.finish()
}

fn decompress(compressed: &[u8], declared_size: usize, buffers: &BufferPool) -> Option<Bytes> {
    let limit = MAX_RESPONSE_BYTES + HEADER_ROOM;
    let mut plain = buffers.buffer();
    plain.reserve(declared_size.min(limit));
    let mut decoder = zstd::Decoder::with_buffer(compressed).ok()?.take(limit as u64);
    let mut piece = vec![0; declared_size.clamp(1 << 10, 64 << 10)];
    loop {
        match decoder.read(&mut piece).ok()? {
            0 => return Some(plain.freeze().into_bytes()),
            read => plain.push(&piece[..read]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_a_response_is_stable() {
        let response = RecordedResponse::whole(200, vec![("a".into(), "b".into())], "hi".into());
        let stored = zstd::bulk::compress(b"\xc8\x01\x01\x01a\x01b\x02hi", 3).unwrap();
        assert_eq!(RecordedResponse::decode(&stored, &BufferPool::default()).as_ref(), Some(&response));
        assert_eq!(
            zstd::decode_all(&response.encode(&BufferPool::default())[..]).unwrap(),
            zstd::decode_all(&stored[..]).unwrap()
        );
    }

    #[test]
    fn the_encoding_of_a_stream_is_stable_and_only_a_broken_one_is_a_failure() {
        for (end, byte, failure) in [
            (StreamEnd::Complete, 0, None),
            (StreamEnd::Broken, 1, Some(502)),
            (StreamEnd::CallerLost, 2, Some(502)),
            (StreamEnd::Abandoned, 3, None),
            (StreamEnd::Canceled, 4, None),
        ] {
            let head = StreamHead { status: 200, headers: vec![], unit: Unit::Event };
            let response = RecordedResponse::of_stream(head, "hi".into(), end);
            let plain = [&b"\xc8\x01\x00\x02hi\x00"[..], &[byte]].concat();
            let stored = [vec![2], zstd::bulk::compress(&plain, 3).unwrap()].concat();
            assert_eq!(RecordedResponse::decode(&stored, &BufferPool::default()).as_ref(), Some(&response));
            assert_eq!(response.failure_status(), failure);
            assert!(is_stream(&response.encode(&BufferPool::default())));
            assert_eq!(
                RecordedResponse::decode(&response.encode(&BufferPool::default()), &BufferPool::default()),
                Some(response)
            );
        }
        assert!(!is_stream(
            &RecordedResponse::whole(200, vec![], "hi".into()).encode(&BufferPool::default())
        ));
    }

    #[test]
    fn a_response_of_the_largest_size_round_trips() {
        for size in [OLD_MAX_RESPONSE_BYTES, MAX_RESPONSE_BYTES] {
            let response = RecordedResponse::whole(200, vec![], vec![1; size].into());
            let encoded = response.encode(&BufferPool::default());
            assert!(RecordedResponse::decode(&encoded, &BufferPool::default()) == Some(response));
        }
    }

    #[test]
    fn an_empty_or_oversized_record_is_not_decoded() {
        let oversized =
            RecordedResponse::whole(200, vec![], vec![0; MAX_RESPONSE_BYTES + HEADER_ROOM].into());
        assert_eq!(
            [
                RecordedResponse::decode(b"", &BufferPool::default()),
                RecordedResponse::decode(&oversized.encode(&BufferPool::default()), &BufferPool::default())
            ],
            [None, None]
        );
    }
}
