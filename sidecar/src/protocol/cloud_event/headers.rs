//! The headers of an event, packed into shared buffers. No I/O.
//!
//! Every agent builds each event once and reads it from the log at least twice. With a string for each name and value,
//! most of that work would be allocation.

use std::fmt;

use decree_wire::attributes::RECORD_PREFIX;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The space that is reserved for one header.
const TYPICAL_NAME_BYTES: usize = 16;
const TYPICAL_VALUE_BYTES: usize = 24;
/// The most headers that space is reserved for. The count in a record is not trusted.
const MAX_RESERVED: usize = 32;

/// Headers in order. Names may repeat. It is serialized as a sequence of [`Header`].
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Headers {
    names: String,
    values: Vec<u8>,
    /// Where each header ends in `names` and in `values`.
    ends: Vec<(usize, usize)>,
}

/// The log stores this with postcard, so the fields are a format.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Header<'a> {
    pub(crate) name: &'a str,
    #[serde(serialize_with = "serialize_bytes")]
    pub(crate) value: &'a [u8],
}

impl<'a> Header<'a> {
    /// The attribute's name and value, if the header is one.
    pub(crate) fn attribute(self) -> Option<(&'a str, &'a str)> {
        Some((self.name.strip_prefix(RECORD_PREFIX)?, str::from_utf8(self.value).ok()?))
    }
}

impl Headers {
    pub(crate) fn with_capacity(count: usize) -> Self {
        let count = count.min(MAX_RESERVED);
        Self {
            names: String::with_capacity(count * TYPICAL_NAME_BYTES),
            values: Vec::with_capacity(count * TYPICAL_VALUE_BYTES),
            ends: Vec::with_capacity(count),
        }
    }

    pub(crate) fn push(&mut self, name: &str, value: impl AsRef<[u8]>) {
        self.names.push_str(name);
        self.values.extend_from_slice(value.as_ref());
        self.ends.push((self.names.len(), self.values.len()));
    }

    pub(crate) fn push_attribute(&mut self, name: &str, value: impl AsRef<[u8]>) {
        self.names.push_str(RECORD_PREFIX);
        self.push(name, value);
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&Header<'_>) -> bool) {
        *self = self.iter().filter(keep).map(|header| (header.name, header.value)).collect();
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Header<'_>> {
        let mut start = (0, 0);
        self.ends.iter().map(move |&(name_end, value_end)| {
            let (name_start, value_start) = std::mem::replace(&mut start, (name_end, value_end));
            Header { name: &self.names[name_start..name_end], value: &self.values[value_start..value_end] }
        })
    }

    pub(crate) fn count(&self) -> usize {
        self.ends.len()
    }

    /// The length of all names and values.
    pub(crate) fn size(&self) -> usize {
        self.names.len() + self.values.len()
    }
}

impl<'a, V: AsRef<[u8]>> FromIterator<(&'a str, V)> for Headers {
    fn from_iter<I: IntoIterator<Item = (&'a str, V)>>(pairs: I) -> Self {
        let mut headers = Self::with_capacity(0);
        for (name, value) in pairs {
            headers.push(name, value);
        }
        headers
    }
}

impl fmt::Debug for Headers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = self.iter().map(|header| (header.name, String::from_utf8_lossy(header.value)));
        f.debug_map().entries(pairs).finish()
    }
}

/// Serde would write a slice one byte at a time.
fn serialize_bytes<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

impl Serialize for Headers {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(HeadersVisitor)
    }
}

struct HeadersVisitor;

impl<'de> Visitor<'de> for HeadersVisitor {
    type Value = Headers;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence of headers")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Headers, A::Error> {
        let mut headers = Headers::with_capacity(sequence.size_hint().unwrap_or(0));
        while let Some(Header { name, value }) = sequence.next_element()? {
            headers.push(name, value);
        }
        Ok(headers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &[u8] = b"\x04\x05ce_id\x011\x00\x00\x02\xd0\xb6\x02\xff\x00\x05ce_id\x012";

    #[test]
    fn headers_keep_their_stored_form() {
        let mut headers = Headers::from_iter([("ce_id", "1"), ("", "")]);
        headers.push("ж", b"\xff\x00");
        headers.push_attribute("id", "2");
        assert_eq!(postcard::to_stdvec(&headers).unwrap(), STORED);
        assert_eq!(postcard::from_bytes(STORED), Ok(headers));
    }

    #[test]
    fn truncated_headers_and_a_name_that_is_not_text_are_rejected() {
        for length in 0..STORED.len() {
            assert!(postcard::from_bytes::<Headers>(&STORED[..length]).is_err(), "{length}");
        }
        assert!(postcard::from_bytes::<Headers>(b"\x01\x01\xff\x00").is_err());
    }
}
