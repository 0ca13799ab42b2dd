//! Reads the parts of a request that can hold a key, unless the application might find something else there.

use std::borrow::Cow;

use http::HeaderMap;
use percent_encoding::percent_decode;

use super::characters::fold_lossy;
use super::path::Path;
use super::reason::Reason;
use super::spelling::{Extraction, decode};
use crate::command::Command;
use crate::json_pointer::{Miss, Siblings, find, parse_object, segments};
use crate::media_type::{STRUCTURED, is_form};

const METHOD_OVERRIDES: [&str; 3] = ["x-http-method-override", "x-http-method", "x-method-override"];

/// A command or a read.
pub(super) struct Message<'a> {
    extraction: Extraction,
    is_post: bool,
    target: &'a str,
    headers: Vec<(&'a str, &'a [u8])>,
    content_type: &'a str,
    body: &'a [u8],
}

impl<'a> Message<'a> {
    pub(super) fn of_command(command: &'a Command, extraction: Extraction) -> Self {
        let request = command.request.as_ref();
        let headers = request.into_iter().flat_map(|request| &request.headers);
        Self {
            extraction,
            is_post: request.is_some_and(|request| request.method.eq_ignore_ascii_case("POST")),
            target: request.map_or("", |request| request.target.as_str()),
            headers: headers.map(|(name, value)| (name.as_str(), &value[..])).collect(),
            content_type: command.content_type.as_deref().unwrap_or_default(),
            body: &command.payload,
        }
    }

    pub(super) fn of_read(target: &'a str, headers: &'a HeaderMap, extraction: Extraction) -> Self {
        let headers = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        Self { extraction, is_post: false, target, headers, content_type: "", body: &[] }
    }

    /// The path, if every server splits it into the same segments.
    pub(super) fn path(&self) -> Result<Path<'a>, Reason> {
        let sent = self.target.split('?').next().unwrap_or_default();
        Path::parse(sent, self.extraction).ok_or(Reason::Path)
    }

    /// A header's only value. A comma may separate the values of repeated headers that a proxy has joined.
    pub(super) fn header(&self, name: &str) -> Result<&'a str, Reason> {
        let mut spellings = self.headers.iter().filter(|(sent, _)| is_same_header(sent, name));
        let &(sent, value) = spellings.next().ok_or(Reason::Missing)?;
        if spellings.next().is_some() || !sent.eq_ignore_ascii_case(name) || value.contains(&b',') {
            return Err(Reason::Header);
        }
        std::str::from_utf8(value).map_err(|_| Reason::Characters)
    }

    /// The string or number at `pointer` in the body.
    pub(super) fn json(&self, pointer: &str) -> Result<String, Reason> {
        let first = segments(pointer).next().ok_or(Reason::Missing)?;
        // Some servers prefer a query parameter to the member of the same name.
        if !self.is_plain_json() || self.has_parameter(&first) {
            return Err(Reason::Json);
        }
        let siblings = match self.extraction {
            Extraction::Level13 => Siblings::AllDistinct,
            Extraction::Level19 => Siblings::NoneLikeSelected(is_same_member),
        };
        let document = parse_object(self.body).ok_or(Reason::Json)?;
        let text = match find(document, pointer, siblings) {
            Ok(value) => value.get(),
            Err(Miss::Absent) => return Err(Reason::Missing),
            Err(Miss::Ambiguous) => return Err(Reason::Json),
        };
        match text.as_bytes().first() {
            Some(b'-' | b'0'..=b'9') => Ok(text.to_owned()),
            Some(b'"') => serde_json::from_str(text).map_err(|_| Reason::Characters),
            _ => Err(Reason::Missing),
        }
    }

    pub(super) fn is_structured_event(&self) -> bool {
        self.content_type.split(';').next().is_some_and(|media| media.trim().eq_ignore_ascii_case(STRUCTURED))
    }

    pub(super) fn may_override_method(&self) -> bool {
        if self.has_parameter("_method") || METHOD_OVERRIDES.iter().any(|name| self.has_header(name)) {
            return true;
        }
        if !self.is_post || !is_form(self.content_type.as_bytes()) {
            return false;
        }
        let form: Cow<'_, [u8]> = percent_decode(self.body).into();
        self.has_header("content-encoding") || self.has_method_field(&form)
    }

    /// From level 19, the end of a longer name such as `payment_method` does not count.
    fn has_method_field(&self, form: &[u8]) -> bool {
        let field = b"_method";
        let continues_name = |start: usize| form[..start].last().is_some_and(u8::is_ascii_alphanumeric);
        form.windows(field.len()).enumerate().any(|(start, text)| {
            text.eq_ignore_ascii_case(field)
                && (self.extraction == Extraction::Level13 || !continues_name(start))
        })
    }

    fn is_plain_json(&self) -> bool {
        let content_type = self.content_type.to_ascii_lowercase().replace([' ', '\t', '"'], "");
        let mut parts = content_type.split(';');
        let subtype = parts.next().and_then(|media| media.strip_prefix("application/"));
        subtype.is_some_and(|subtype| subtype == "json" || subtype.ends_with("+json"))
            && parts.all(|parameter| !parameter.starts_with("charset") || self.reads_as_utf8(parameter))
            && !self.has_header("content-encoding")
    }

    fn reads_as_utf8(&self, charset_parameter: &str) -> bool {
        match (charset_parameter, self.extraction) {
            ("charset=utf-8", _) | ("charset=utf8", Extraction::Level19) => true,
            ("charset=us-ascii" | "charset=iso-8859-1", Extraction::Level19) => self.body.is_ascii(),
            _ => false,
        }
    }

    fn has_header(&self, name: &str) -> bool {
        self.headers.iter().any(|(sent, _)| is_same_header(sent, name))
    }

    /// Whether the query may have this parameter, also as in `name[field]`.
    fn has_parameter(&self, name: &str) -> bool {
        let Some((_, query)) = self.target.split_once('?') else { return false };
        query.split(['&', ';']).any(|parameter| {
            let sent = decode(parameter.split('=').next().unwrap_or_default());
            sent.is_none_or(|sent| sent.split('[').next().unwrap_or_default().eq_ignore_ascii_case(name))
        })
    }
}

/// Compares member names as lenient parsers do. Go ignores case, and takes `ſ` for `s`. Some C libraries stop at a NUL.
fn is_same_member(a: &str, b: &str) -> bool {
    let [a, b] = [a, b].map(|name| fold_lossy(name.split('\0').next().unwrap_or_default()));
    a.eq_ignore_ascii_case(&b)
}

/// Compares header names as CGI, WSGI and PHP servers do, to which `X_User` is `X-User`.
fn is_same_header(a: &str, b: &str) -> bool {
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    a.bytes().map(fold).eq(b.bytes().map(fold))
}
