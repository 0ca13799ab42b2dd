//! An event in the binary mode of the CloudEvents Kafka binding, and its form in HTTP. No I/O.

use std::borrow::Cow;

use bytes::Bytes;
use decree_wire::attributes::{HTTP_PREFIX, RECORD_PREFIX};
use decree_wire::delivery::encode_attribute;
use serde::{Deserialize, Serialize};

mod headers;
mod shorten;
pub(crate) mod structured;

use headers::Header;
pub(crate) use headers::Headers;

/// The attribute with the `Content-Encoding` of the data.
pub(crate) const ENCODING: &str = "decreeencoding";

/// The log stores this with postcard, so the fields are a format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CloudEvent {
    pub(crate) headers: Headers,
    pub(crate) data: Bytes,
}

impl CloudEvent {
    pub(crate) fn size(&self) -> usize {
        self.data.len() + self.headers.size()
    }

    pub(crate) fn attributes(&self) -> impl Iterator<Item = (&str, &str)> {
        self.headers.iter().filter_map(Header::attribute)
    }

    pub(crate) fn attribute(&self, name: &str) -> Option<&str> {
        let mut named =
            self.headers.iter().filter(|header| header.name.strip_prefix(RECORD_PREFIX) == Some(name));
        named.find_map(|header| str::from_utf8(header.value).ok())
    }

    /// A header that is not an attribute, if HTTP can carry its value.
    pub(crate) fn plain_header(&self, name: &str) -> Option<&str> {
        let value = self.headers.iter().find(|header| header.name == name)?.value;
        str::from_utf8(value).ok().filter(|text| text.bytes().all(|byte| matches!(byte, b' '..=b'~')))
    }

    /// The headers of the HTTP binding. Every name and value is valid in HTTP.
    pub(crate) fn http_headers(&self) -> impl Iterator<Item = (String, Cow<'_, str>)> {
        self.http_header_parts().map(|(prefix, name, value)| ([prefix, name].concat(), value))
    }

    /// For each of those headers: the prefix of its name, the rest of its name, and its value.
    fn http_header_parts(&self) -> impl Iterator<Item = (&str, &str, Cow<'_, str>)> {
        let attributes = self.attributes().map(|(name, value)| (HTTP_PREFIX, name, encode_attribute(value)));
        let encoding =
            self.attribute(ENCODING).map(|value| ("", "content-encoding", encode_attribute(value)));
        let others = self
            .headers
            .iter()
            .filter(|header| !header.name.starts_with(RECORD_PREFIX))
            .filter_map(|header| Some(("", header.name, self.plain_header(header.name)?.into())));
        attributes.chain(encoding).chain(others)
    }
}
