//! Splits a multipart body into its parts, and a form into its fields.

use std::borrow::Cow;
use std::ops::Range;

use decree_wire::treatment::is_form;
use memchr::memmem;
use percent_encoding::percent_decode_str;

use super::charset;
use super::parameter::parameter;
use crate::util::multipart::offsets;

/// Further parts count as the content of the last one.
const MAX_PARTS: usize = 1024;

/// A field of a form, or an uploaded file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FormField {
    pub name: String,
    /// The file's name.
    pub file: Option<String>,
    pub content_type: Option<String>,
    pub text: String,
}

pub(super) struct Part<'a> {
    head: Cow<'a, str>,
    /// Its place in the body.
    pub(super) content: Range<usize>,
}

impl Part<'_> {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().skip(1).filter_map(|line| line.split_once(':'));
        headers.find(|(found, _)| found.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }
}

/// Empty unless the body is multipart. The last part may lack its delimiter.
pub(super) fn parts<'a>(content_type: &str, body: &'a [u8]) -> Vec<Part<'a>> {
    let Some(boundary) = parameter(content_type, "boundary").filter(|_| is_multipart(content_type)) else {
        return Vec::new();
    };
    let delimiter = format!("--{boundary}");
    let after = |start: usize| &body[start + delimiter.len()..];
    let is_last = |start: usize| after(start).starts_with(b"--");
    let is_delimiter =
        |start: &usize| is_last(*start) || after(*start).first().is_none_or(u8::is_ascii_whitespace);
    let starts: Vec<_> = offsets(body, delimiter.as_bytes()).filter(is_delimiter).take(MAX_PARTS).collect();
    let ends = starts.iter().copied().skip(1).chain([body.len()]);
    let places = starts.iter().copied().zip(ends).take_while(|(start, _)| !is_last(*start));
    places.filter_map(|(start, end)| part(body, start..end)).collect()
}

fn is_multipart(content_type: &str) -> bool {
    content_type.split_once('/').is_some_and(|(kind, _)| kind.eq_ignore_ascii_case("multipart"))
}

/// `place` begins with the part's delimiter.
fn part(body: &[u8], place: Range<usize>) -> Option<Part<'_>> {
    let bytes = &body[place.clone()];
    let after = |empty_line: &str| Some(memmem::find(bytes, empty_line.as_bytes())? + empty_line.len());
    let (head, mut content) = bytes.split_at(after("\n\r\n").into_iter().chain(after("\n\n")).min()?);
    if place.end < body.len() {
        // The line break before a delimiter belongs to the delimiter.
        content = content.strip_suffix(b"\r\n").or(content.strip_suffix(b"\n")).unwrap_or(content);
    }
    let start = place.start + head.len();
    Some(Part { head: String::from_utf8_lossy(head), content: start..start + content.len() })
}

/// The fields in the text of a [`Readable`](super::Readable). Empty unless it is a form.
pub(crate) fn fields(content_type: &str, text: &str) -> Vec<FormField> {
    if !is_form(content_type.as_bytes()) {
        return Vec::new();
    }
    if !is_multipart(content_type) {
        return url_encoded(text, parameter(content_type, "charset").as_deref()).unwrap_or_default();
    }
    let field = |part: &Part<'_>| {
        let disposition = part.header("content-disposition").unwrap_or_default();
        FormField {
            name: parameter(disposition, "name").unwrap_or_default(),
            file: parameter(disposition, "filename"),
            content_type: part.header("content-type").map(str::to_owned),
            text: text[part.content.clone()].to_owned(),
        }
    };
    parts(content_type, text.as_bytes()).iter().map(field).collect()
}

/// `None` if `text` only has the label of a form, which `curl -d` also puts on JSON.
fn url_encoded(text: &str, label: Option<&str>) -> Option<Vec<FormField>> {
    if !text.contains('=') || text.starts_with('[') {
        return None;
    }
    let field = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let is_name =
            !name.contains(|character: char| character.is_whitespace() || "{<\"".contains(character));
        is_name.then(|| FormField {
            name: unescape(name, label),
            text: unescape(value, label),
            ..FormField::default()
        })
    };
    text.split('&').filter(|pair| !pair.is_empty()).map(field).collect()
}

/// Keeps the escapes of a value that is not text.
fn unescape(escaped: &str, label: Option<&str>) -> String {
    let bytes: Vec<u8> = percent_decode_str(&escaped.replace('+', " ")).collect();
    // Characters that were sent without escapes have been converted to UTF-8 already.
    let label = if escaped.is_ascii() { label } else { None };
    charset::decode(label, &bytes, 3 * bytes.len()).unwrap_or_else(|| escaped.to_owned())
}
