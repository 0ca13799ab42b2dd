//! Reads the parts of a request that can hold a key, unless the application might find something else there.

use std::borrow::Cow;

use http::HeaderMap;
use percent_encoding::percent_decode;

use super::spelling::{decode, without_suffix};
use crate::command::Command;
use crate::json_pointer::{parse_object, segments, value_at};
use crate::media_type::{STRUCTURED, is_form};
use crate::pattern::may_match;

const METHOD_OVERRIDES: [&str; 3] = ["x-http-method-override", "x-http-method", "x-method-override"];

/// A command or a read.
#[derive(Default)]
pub(super) struct Message<'a> {
    is_post: bool,
    target: &'a str,
    headers: Vec<(&'a str, &'a [u8])>,
    content_type: &'a str,
    body: &'a [u8],
}

impl<'a> Message<'a> {
    pub(super) fn of_command(command: &'a Command) -> Self {
        let request = command.request.as_ref();
        let headers = request.into_iter().flat_map(|request| &request.headers);
        Self {
            is_post: request.is_some_and(|request| request.method.eq_ignore_ascii_case("POST")),
            target: request.map_or("", |request| request.target.as_str()),
            headers: headers.map(|(name, value)| (name.as_str(), &value[..])).collect(),
            content_type: command.content_type.as_deref().unwrap_or_default(),
            body: &command.payload,
        }
    }

    pub(super) fn of_read(target: &'a str, headers: &'a HeaderMap) -> Self {
        let headers = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        Self { target, headers, ..Self::default() }
    }

    /// The path, if every server splits it into the same segments.
    pub(super) fn path(&self) -> Option<Path<'a>> {
        let sent = self.target.split('?').next()?;
        let decoded = decode(sent)?;
        let folded = fold_path(&decoded);
        let is_ambiguous = sent.matches('/').count() != folded.matches('/').count()
            || folded.contains("//")
            || folded.bytes().any(|byte| byte.is_ascii_control() || b"\\;?#".contains(&byte))
            || folded.split('/').any(|segment| matches!(segment, "." | ".."));
        (!is_ambiguous).then_some(Path { sent, decoded, folded })
    }

    /// A header's only value. A comma may separate the values of repeated headers that a proxy has joined.
    pub(super) fn header(&self, name: &str) -> Option<&'a str> {
        let mut spellings = self.headers.iter().filter(|(sent, _)| is_same_header(sent, name));
        let &(sent, value) = spellings.next()?;
        let is_single =
            spellings.next().is_none() && sent.eq_ignore_ascii_case(name) && !value.contains(&b',');
        if is_single { std::str::from_utf8(value).ok() } else { None }
    }

    /// The string or number at `pointer` in the body.
    pub(super) fn json(&self, pointer: &str) -> Option<String> {
        // Some servers prefer a query parameter to the member of the same name.
        if !self.is_plain_json() || self.has_parameter(&segments(pointer).next()?) {
            return None;
        }
        let text = value_at(parse_object(self.body)?, pointer)?.get();
        let is_number = text.starts_with(|c: char| c == '-' || c.is_ascii_digit());
        if is_number { Some(text.to_owned()) } else { serde_json::from_str(text).ok() }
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
        let field = b"_method";
        self.has_header("content-encoding")
            || form.windows(field.len()).any(|text| text.eq_ignore_ascii_case(field))
    }

    fn is_plain_json(&self) -> bool {
        let content_type = self.content_type.to_ascii_lowercase().replace([' ', '\t', '"'], "");
        let mut parts = content_type.split(';');
        let subtype = parts.next().and_then(|media| media.strip_prefix("application/"));
        subtype.is_some_and(|subtype| subtype == "json" || subtype.ends_with("+json"))
            && parts.all(|parameter| !parameter.starts_with("charset") || parameter == "charset=utf-8")
            && !self.has_header("content-encoding")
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

/// A path with unambiguous segments.
pub(super) struct Path<'a> {
    pub(super) sent: &'a str,
    decoded: Cow<'a, str>,
    folded: String,
}

impl Path<'_> {
    /// Whether any server might route this path to something under `prefix`.
    pub(super) fn may_match(&self, prefix: &str) -> bool {
        decode(prefix).is_none_or(|prefix| may_match(&fold_path(&prefix), &self.folded))
    }

    /// The segment with this number, unless it may end in a custom method, as `7:cancel` does.
    pub(super) fn segment(&self, number: u32) -> Option<&str> {
        self.decoded.split('/').nth(number as usize).filter(|segment| without_suffix(segment, ':').is_none())
    }
}

fn fold_path(path: &str) -> String {
    let mut folded = path.to_ascii_lowercase();
    folded.retain(|c| c != ' ');
    folded
}

/// Compares header names as CGI, WSGI and PHP servers do, to which `X_User` is `X-User`.
fn is_same_header(a: &str, b: &str) -> bool {
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    a.bytes().map(fold).eq(b.bytes().map(fold))
}
