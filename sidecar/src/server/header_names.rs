//! Selects headers by name, including the spellings that an application server treats alike.

use http::{HeaderMap, HeaderValue, header};
use mime::Mime;

use super::hop_by_hop::is_hop_by_hop;

/// Compares header names as CGI and WSGI servers do, to which `X_User` is `X-User`.
pub(super) fn is_same_header(a: &str, b: &str) -> bool {
    let fold = |byte: u8| if byte == b'_' { b'-' } else { byte.to_ascii_lowercase() };
    a.bytes().map(fold).eq(b.bytes().map(fold))
}

pub(super) fn remove_if(headers: &mut HeaderMap, matches: impl Fn(&str) -> bool) {
    let names: Vec<_> = headers.keys().filter(|name| matches(name.as_str())).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

/// A header's value, if the application receives exactly that one under this name.
pub(super) fn single_value<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a HeaderValue> {
    let mut spellings = headers.iter().filter(|(sent, _)| is_same_header(sent.as_str(), name));
    let (sent, value) = spellings.next()?;
    (spellings.next().is_none() && sent == name && !is_hop_by_hop(headers, sent.as_str())).then_some(value)
}

/// Whether the body is declared as JSON in UTF-8, without a content encoding.
pub(super) fn is_plain_json(headers: &HeaderMap) -> bool {
    let content_type = single_value(headers, header::CONTENT_TYPE.as_str());
    let Some(media) = content_type.and_then(|value| value.to_str().ok()?.parse::<Mime>().ok()) else {
        return false;
    };
    let mut charsets = media.params().filter(|(name, _)| *name == mime::CHARSET);
    media.type_() == mime::APPLICATION
        && (media.subtype() == mime::JSON || media.suffix() == Some(mime::JSON))
        && charsets.all(|(_, charset)| charset.as_str().eq_ignore_ascii_case("utf-8"))
        && !headers.keys().any(|sent| is_same_header(sent.as_str(), header::CONTENT_ENCODING.as_str()))
}
