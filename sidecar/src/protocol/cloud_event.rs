//! An event in the binary mode of the CloudEvents Kafka binding, and its form in HTTP. No I/O.

use bytes::Bytes;
use decree_wire::attributes::{HTTP_PREFIX, RECORD_PREFIX};
use decree_wire::delivery::encode_attribute;
use serde::{Deserialize, Serialize};

mod shorten;
pub(crate) mod structured;

/// The attribute with the `Content-Encoding` of the data.
pub(crate) const ENCODING: &str = "decreeencoding";

/// The log stores this with postcard, so the fields are a format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CloudEvent {
    pub(crate) headers: Vec<Header>,
    pub(crate) data: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) name: String,
    pub(crate) value: Bytes,
}

impl Header {
    pub(crate) fn new(name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        Self { name: name.into(), value: value.into() }
    }

    pub(crate) fn attribute(name: &str, value: impl Into<Bytes>) -> Self {
        Self::new([RECORD_PREFIX, name].concat(), value)
    }
}

impl CloudEvent {
    pub(crate) fn size(&self) -> usize {
        self.data.len()
            + self.headers.iter().map(|header| header.name.len() + header.value.len()).sum::<usize>()
    }

    pub(crate) fn attributes(&self) -> impl Iterator<Item = (&str, &str)> {
        self.headers.iter().filter_map(|header| {
            header.name.strip_prefix(RECORD_PREFIX).zip(str::from_utf8(&header.value).ok())
        })
    }

    pub(crate) fn attribute(&self, name: &str) -> Option<&str> {
        self.attributes().find(|(attribute, _)| *attribute == name).map(|(_, value)| value)
    }

    /// A header that is not an attribute, if HTTP can carry its value.
    pub(crate) fn plain_header(&self, name: &str) -> Option<&str> {
        let value = &self.headers.iter().find(|header| header.name == name)?.value;
        str::from_utf8(value).ok().filter(|text| text.bytes().all(|byte| matches!(byte, b' '..=b'~')))
    }

    /// The headers of the HTTP binding. Every name and value is valid in HTTP.
    pub(crate) fn http_headers(&self) -> impl Iterator<Item = (String, String)> {
        let attributes = self.attributes().map(|(name, value)| ([HTTP_PREFIX, name].concat(), value));
        let encoding = self.attribute(ENCODING).map(|value| ("content-encoding".to_owned(), value));
        let others = self.headers.iter().filter(|header| !header.name.starts_with(RECORD_PREFIX));
        (attributes.chain(encoding).map(|(name, value)| (name, encode_attribute(value).into_owned()))).chain(
            others.filter_map(|header| {
                Some((header.name.clone(), self.plain_header(&header.name)?.to_owned()))
            }),
        )
    }
}
