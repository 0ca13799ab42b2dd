//! Turns a body into text for people: decompressed, in its declared charset, and of bounded size. No I/O.
//!
//! The text is still the users'. Whoever prints it must escape it.

use std::borrow::Cow;

use decree_wire::command::Command;
use http::header::CONTENT_ENCODING;
use http::{HeaderMap, HeaderValue};
use sha2::{Digest, Sha256};

use super::decompress::decompress;

mod charset;
pub(crate) mod form;
mod parameter;
#[cfg(test)]
mod tests;

use form::Part;
use parameter::parameter;

pub(crate) const MAX_TEXT_BYTES: usize = 64 << 10;
/// Decompression stops one byte after this.
pub(crate) const MAX_DECOMPRESSED_BYTES: usize = 4 << 20;
const MAX_BINARY_BYTES: usize = 256;
/// A part of a multipart body is not cut below this size.
const MIN_PART_BYTES: usize = 1 << 10;

/// What is shown of a body.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Readable {
    /// In hexadecimal if `is_binary`.
    pub(crate) text: String,
    pub(crate) is_binary: bool,
    pub(crate) is_cut: bool,
}

impl Readable {
    /// `body` is already [`decompressed`].
    pub(crate) fn new(content_type: Option<&str>, body: &[u8]) -> Self {
        let content_type = content_type.unwrap_or_default();
        let label = parameter(content_type, "charset");
        let parts = form::parts(content_type, body);
        if !parts.is_empty() {
            return Self::of_parts(body, &parts, label.as_deref());
        }
        Self::of_text(label.as_deref(), body, MAX_TEXT_BYTES).unwrap_or_else(|| Self {
            text: hex::encode(&body[..body.len().min(MAX_BINARY_BYTES)]),
            is_binary: true,
            is_cut: body.len() > MAX_BINARY_BYTES,
        })
    }

    fn of_text(label: Option<&str>, bytes: &[u8], limit: usize) -> Option<Self> {
        charset::decode(label, bytes, limit).map(|text| Self::cut(text, limit))
    }

    fn cut(mut text: String, limit: usize) -> Self {
        let is_cut = text.len() > limit;
        text.truncate(text.floor_char_boundary(limit));
        Self { text, is_binary: false, is_cut }
    }

    /// Keeps the multipart syntax, and replaces each part's content with its text or a description.
    fn of_parts(body: &[u8], parts: &[Part<'_>], label: Option<&str>) -> Self {
        // Large parts share half of the limit, so that a file does not displace the fields after it.
        let large = parts.iter().filter(|part| part.content.len() > MIN_PART_BYTES).count();
        let limit = match body.len() > MAX_TEXT_BYTES {
            true => (MAX_TEXT_BYTES / 2 / large.max(1)).max(MIN_PART_BYTES),
            false => MAX_TEXT_BYTES,
        };
        let syntax = |bytes: &[u8]| {
            String::from_utf8_lossy(&bytes[..bytes.len().min(MAX_TEXT_BYTES + 1)]).into_owned()
        };
        let mut text = String::new();
        let mut has_cut_part = false;
        let mut copied = 0;
        for part in parts {
            if text.len() > MAX_TEXT_BYTES {
                break;
            }
            text += &syntax(&body[copied..part.content.start]);
            copied = part.content.end;
            let content = &body[part.content.clone()];
            let own_label = part.header("content-type").and_then(|value| parameter(value, "charset"));
            match Self::of_text(own_label.as_deref().or(label), content, limit) {
                Some(shown) if shown.is_cut => {
                    has_cut_part = true;
                    text += &format!("{}\n(cut: this part has {} bytes)", shown.text, content.len());
                }
                Some(shown) => text += &shown.text,
                None => {
                    let hash = hex::encode(Sha256::digest(content));
                    text += &format!("({} bytes of binary data, SHA-256 {hash})", content.len());
                }
            }
        }
        text += &syntax(&body[copied..]);
        let whole = Self::cut(text, MAX_TEXT_BYTES);
        Self { is_cut: whole.is_cut || has_cut_part, ..whole }
    }
}

/// Undoes the `Content-Encoding`. A body that does not match it, or has an unknown one, stays as it is.
pub(crate) fn decompressed<'a>(content_encoding: Option<&str>, body: &'a [u8]) -> Cow<'a, [u8]> {
    let value = content_encoding.and_then(|value| HeaderValue::from_str(value).ok());
    let headers: HeaderMap = value.into_iter().map(|value| (CONTENT_ENCODING, value)).collect();
    match decompress(&headers, body, MAX_DECOMPRESSED_BYTES) {
        Ok(Some(plain)) => Cow::Owned(plain),
        Ok(None) | Err(_) => Cow::Borrowed(body),
    }
}

/// All `Content-Encoding` values as one list. Names are in lower case.
pub(crate) fn content_encoding(headers: &[(String, bytes::Bytes)]) -> Option<String> {
    let named = headers.iter().filter(|(name, _)| name == CONTENT_ENCODING.as_str());
    let values: Vec<_> = named.map(|(_, value)| String::from_utf8_lossy(value)).collect();
    (!values.is_empty()).then(|| values.join(", "))
}

/// The `Content-Encoding` of a replicated request.
pub(crate) fn encoding_of(command: &Command) -> Option<String> {
    content_encoding(&command.request.as_ref()?.headers)
}

/// At most `limit` bytes from the start of a command's text. `None` if its body is binary.
pub(crate) fn excerpt(command: &Command, limit: usize) -> Option<String> {
    let body = decompressed(encoding_of(command).as_deref(), &command.payload);
    let Readable { text, is_binary, .. } = Readable::new(command.content_type.as_deref(), &body);
    (!is_binary).then(|| Readable::cut(text, limit).text)
}
