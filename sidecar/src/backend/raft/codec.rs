//! The binary encoding of Raft entry payloads.
//!
//! A record is encoded once by the proposer and stays opaque until a reader decodes it. The leader also
//! appends ingest and publish progress, which only members see.
//!
//! ```text
//!   1 · record                                    record = value · header count · (name · value)…
//!   2 · index u64                                 text   = length · bytes
//!   3 · number u64 · offset u64 · topic · record  value  = length + 1 · bytes, or 0 if absent
//!   4 (seal), 5 (unseal)
//! ```
//!
//! Integers are big-endian, and `u32` unless marked otherwise.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use decree_wire::command::Command;
use decree_wire::record::{self, Record};
use xxhash_rust::xxh3::xxh3_64;

const RECORD: u8 = 1;
const PUBLISHED: u8 = 2;
const INGESTED: u8 = 3;
const SEAL: u8 = 4;
const UNSEAL: u8 = 5;

/// A decoded entry payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DecodedPayload {
    /// A record proposed by a member.
    Record(Record),
    /// A record ingested from the proposals topic.
    Ingested(Ingested, Record),
    /// A marker that all entries before this Raft index are on the decisions topic.
    Published(u64),
    /// From here on, records are dropped (`true`) or accepted again (`false`).
    Sealed(bool),
}

/// The origin of a record ingested from the proposals topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ingested {
    /// The sequence number: how many proposals were ingested before it. An out-of-sequence record is dropped.
    pub number: u64,
    /// The topic ID.
    pub topic: String,
    /// The record's offset in the topic.
    pub offset: u64,
}

/// An entry payload's type and metadata, without the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// See [`DecodedPayload::Record`].
    Record,
    /// See [`DecodedPayload::Ingested`]. Includes the record's [`checksum`].
    Ingested(Ingested, u64),
    /// See [`DecodedPayload::Published`].
    Published(u64),
    /// See [`DecodedPayload::Sealed`].
    Sealed(bool),
}

/// A record that borrows its headers' names from an encoded payload.
#[derive(Debug, Default)]
pub(super) struct BorrowedRecord<'a> {
    pub(super) value: Option<Bytes>,
    pub(super) headers: Vec<(&'a str, Option<Bytes>)>,
}

impl BorrowedRecord<'_> {
    fn into_owned(self) -> Record {
        let headers = self.headers.into_iter().map(|(name, value)| (name.to_owned(), value));
        Record { value: self.value, headers: headers.collect() }
    }
}

/// The payload is malformed or uses a format that this version does not support.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("decode a record: {0}")]
pub struct Error(String);

/// Encodes a record.
pub fn encode_record(record: &Record) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + size(record));
    out.put_u8(RECORD);
    put_record(&mut out, record);
    out.freeze()
}

/// Encodes a command's record without building it. Fails with the limit that the record exceeds.
pub(super) fn encode_command(command: &Command) -> Result<Bytes, String> {
    let mut headers = BytesMut::with_capacity(512);
    let mut count = 0;
    record::for_each_header(command, |prefix, name, value| {
        count += 1;
        headers.put_u32(length(prefix.len() + name.len()));
        headers.put_slice(prefix.as_bytes());
        headers.put_slice(name.as_bytes());
        put_value(&mut headers, Some(value));
    });
    // The log's cache counts lengths, so there must be no spare capacity.
    let mut out = BytesMut::with_capacity(9 + command.payload.len() + headers.len());
    out.put_u8(RECORD);
    put_value(&mut out, Some(&command.payload));
    out.put_u32(count);
    out.put_slice(&headers);
    let encoded = out.freeze();
    // These sizes include what the limits do not count, so most records need no exact check.
    let may_exceed_limits = command.payload.len() > record::MAX_VALUE
        || count as usize > record::MAX_OWN_HEADERS
        || headers.len() > record::MAX_OWN_HEADER_BYTES;
    if may_exceed_limits {
        let (_, parts) = decode_borrowed(&encoded).map_err(|error| error.to_string())?;
        record::check_parts(parts.value.as_ref(), &parts.headers)?;
    }
    Ok(encoded)
}

/// Encodes a record ingested from the proposals topic.
pub fn encode_ingested(origin: &Ingested, record: &Record) -> Bytes {
    let Ingested { number, topic, offset } = origin;
    let mut out = BytesMut::with_capacity(21 + topic.len() + size(record));
    out.put_u8(INGESTED);
    out.put_u64(*number);
    out.put_u64(*offset);
    put_text(&mut out, topic);
    put_record(&mut out, record);
    out.freeze()
}

/// Encodes a marker that all entries before this Raft index are on the decisions topic.
pub fn encode_published(index: u64) -> Bytes {
    let mut out = BytesMut::with_capacity(9);
    out.put_u8(PUBLISHED);
    out.put_u64(index);
    out.freeze()
}

pub(crate) fn encode_seal() -> Bytes {
    Bytes::from_static(&[SEAL])
}

pub(crate) fn encode_unseal() -> Bytes {
    Bytes::from_static(&[UNSEAL])
}

/// Whether the payload is a record that a member proposed.
pub(crate) fn is_record(bytes: &Bytes) -> bool {
    bytes.first() == Some(&RECORD)
}

/// Returns a record's XXH3 checksum, used to recognize it later.
pub fn checksum(record: &Record) -> u64 {
    let mut out = BytesMut::with_capacity(size(record));
    put_record(&mut out, record);
    xxh3_64(&out)
}

/// Decodes a payload. The record's values share memory with `bytes`.
///
/// # Errors
/// Fails if the payload is malformed or its format is unsupported.
pub fn decode(bytes: Bytes) -> Result<DecodedPayload, Error> {
    let (kind, record) = decode_borrowed(&bytes)?;
    Ok(match kind {
        Kind::Record => DecodedPayload::Record(record.into_owned()),
        Kind::Ingested(origin, _) => DecodedPayload::Ingested(origin, record.into_owned()),
        Kind::Published(index) => DecodedPayload::Published(index),
        Kind::Sealed(is_sealed) => DecodedPayload::Sealed(is_sealed),
    })
}

/// Like [`decode`], without copying the names. The record is empty for the kinds that have none.
pub(super) fn decode_borrowed(bytes: &Bytes) -> Result<(Kind, BorrowedRecord<'_>), Error> {
    let mut rest = &bytes[..];
    let kind = take_kind(&mut rest)?;
    let record = match kind {
        Kind::Record | Kind::Ingested(..) => take_record(bytes, &mut rest)?,
        Kind::Published(_) | Kind::Sealed(_) => BorrowedRecord::default(),
    };
    if rest.is_empty() { Ok((kind, record)) } else { Err(Error("unexpected trailing bytes".into())) }
}

/// Decodes only the payload's type and metadata.
///
/// # Errors
/// Fails if the metadata is malformed or the format is unsupported.
pub fn kind(bytes: &Bytes) -> Result<Kind, Error> {
    take_kind(&mut &bytes[..])
}

fn take_kind(bytes: &mut &[u8]) -> Result<Kind, Error> {
    match bytes.try_get_u8().map_err(|_| Error("the payload is empty".into()))? {
        RECORD => Ok(Kind::Record),
        PUBLISHED => Ok(Kind::Published(take_u64(bytes)?)),
        SEAL => Ok(Kind::Sealed(true)),
        UNSEAL => Ok(Kind::Sealed(false)),
        INGESTED => {
            let number = take_u64(bytes)?;
            let offset = take_u64(bytes)?;
            let origin = Ingested { number, topic: take_text(bytes)?.to_owned(), offset };
            Ok(Kind::Ingested(origin, xxh3_64(bytes)))
        }
        other => Err(Error(format!("format {other} is not supported by this version"))),
    }
}

fn size(record: &Record) -> usize {
    let text: usize =
        record.headers.iter().map(|(n, v)| n.len() + 8 + v.as_ref().map_or(0, Bytes::len)).sum();
    8 + text + record.value.as_ref().map_or(0, Bytes::len)
}

fn put_record(out: &mut BytesMut, record: &Record) {
    put_value(out, record.value.as_deref());
    out.put_u32(length(record.headers.len()));
    for (name, value) in &record.headers {
        put_text(out, name);
        put_value(out, value.as_deref());
    }
}

/// `bytes` is the unread part of `payload`, with which the values share memory.
fn take_record<'a>(payload: &Bytes, bytes: &mut &'a [u8]) -> Result<BorrowedRecord<'a>, Error> {
    let value = take_value(payload, bytes)?;
    let count = number(bytes)?;
    let mut headers = Vec::with_capacity(count.min(64));
    for _ in 0..count {
        headers.push((take_text(bytes)?, take_value(payload, bytes)?));
    }
    Ok(BorrowedRecord { value, headers })
}

fn put_text(out: &mut BytesMut, text: &str) {
    out.put_u32(length(text.len()));
    out.put_slice(text.as_bytes());
}

fn take_text<'a>(bytes: &mut &'a [u8]) -> Result<&'a str, Error> {
    let length = number(bytes)?;
    std::str::from_utf8(take(bytes, length)?).map_err(|_| Error("a name is not valid UTF-8".into()))
}

fn take_u64(bytes: &mut &[u8]) -> Result<u64, Error> {
    bytes.try_get_u64().map_err(|_| Error("the payload is truncated".into()))
}

fn length(len: usize) -> u32 {
    u32::try_from(len).expect("invariant: a record is far below 4 GiB")
}

fn put_value(out: &mut BytesMut, value: Option<&[u8]>) {
    match value {
        None => out.put_u32(0),
        Some(value) => {
            out.put_u32(length(value.len() + 1));
            out.put_slice(value);
        }
    }
}

fn number(bytes: &mut &[u8]) -> Result<usize, Error> {
    let number = bytes.try_get_u32().map_err(|_| Error("the payload is truncated".into()))?;
    usize::try_from(number).map_err(|error| Error(error.to_string()))
}

fn take<'a>(bytes: &mut &'a [u8], length: usize) -> Result<&'a [u8], Error> {
    bytes.split_off(..length).ok_or_else(|| Error("the payload is truncated".into()))
}

fn take_value(payload: &Bytes, bytes: &mut &[u8]) -> Result<Option<Bytes>, Error> {
    match number(bytes)? {
        0 => Ok(None),
        length => Ok(Some(payload.slice_ref(take(bytes, length - 1)?))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> Record {
        let headers = vec![
            ("ce_id".into(), Some(Bytes::from_static(b"7"))),
            ("ce_id".into(), None),
            (String::new(), Some(Bytes::new())),
        ];
        Record { value: Some(Bytes::from_static(b"payload")), headers }
    }

    fn all() -> Vec<(Bytes, DecodedPayload)> {
        let origin = Ingested { number: 7, topic: "dGhlIHRvcGlj".into(), offset: u64::MAX };
        let records = [record(), Record::default(), Record { value: Some(Bytes::new()), headers: vec![] }];
        let mut all = vec![(encode_published(1 << 40), DecodedPayload::Published(1 << 40))];
        for record in records {
            all.push((
                encode_ingested(&origin, &record),
                DecodedPayload::Ingested(origin.clone(), record.clone()),
            ));
            all.push((encode_record(&record), DecodedPayload::Record(record)));
        }
        all
    }

    #[test]
    fn payloads_round_trip_with_their_kind() {
        for (bytes, payload) in all() {
            let kind = kind(&bytes).unwrap();
            let same = match (&payload, kind) {
                (DecodedPayload::Record(_), Kind::Record) => true,
                (DecodedPayload::Ingested(origin, record), Kind::Ingested(found, sum)) => {
                    *origin == found && sum == checksum(record)
                }
                (DecodedPayload::Published(origin), Kind::Published(found)) => *origin == found,
                _ => false,
            };
            assert!(same, "{payload:?}");
            assert_eq!(decode(bytes), Ok(payload));
        }
    }

    #[test]
    fn truncated_overlong_and_unknown_payloads_fail_to_decode() {
        for (encoded, _) in all() {
            for end in 0..encoded.len() {
                assert!(decode(encoded.slice(..end)).is_err(), "truncated to {end}");
            }
            assert!(decode([&encoded[..], b"x"].concat().into()).is_err());
            assert!(decode([b"\x09", &encoded[1..]].concat().into()).is_err());
        }
    }

    #[test]
    fn a_command_is_encoded_and_limited_like_its_record() {
        let headers = vec![("host".into(), "shop".into()), ("x-empty".into(), Bytes::new())];
        let request = decree_wire::command::Request { method: "PUT".into(), target: "/a?b".into(), headers };
        let mut command = Command {
            id: Some("7".into()),
            request: Some(request),
            payload: "{}".into(),
            ..Command::default()
        };
        command.set_proposing_class("rules".into());
        for command in [&command, &Command::default()] {
            assert_eq!(encode_command(command), Ok(encode_record(&record::encode_command(command))));
        }

        command.extensions.insert("long".into(), "x".repeat(record::MAX_OWN_HEADER_BYTES));
        let exceeded = record::check_limits(&record::encode_command(&command)).unwrap_err();
        assert_eq!(encode_command(&command), Err(exceeded));
    }
}
