//! Removes the fields of `digestIgnore` from a response's body. Every replica must remove the same bytes, so changing
//! this needs a new protocol level.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

/// Returns whether `text` is a JSON pointer to something within a document.
pub fn is_pointer(text: &str) -> bool {
    text.starts_with('/') && text.split('~').skip(1).all(|rest| rest.starts_with(['0', '1']))
}

/// Returns what the digest covers of `body`.
///
/// The body is a JSON document, or has one on each line, as in JSON Lines and after the `data:` of an event stream.
/// Anything else is kept. Numbers, duplicate members and the order of members stay as they are.
///
/// ```
/// use decree_wire::digest_ignore::remove;
///
/// let ignored = ["/orders/*/ms".to_owned()];
/// let fast = remove(br#"{"orders":[{"id":1,"ms":3}]}"#, &ignored);
/// assert_eq!(fast, remove(br#"{"orders":[{"id":1,"ms":250}]}"#, &ignored));
/// assert_ne!(fast, remove(br#"{"orders":[{"id":2,"ms":3}]}"#, &ignored));
/// ```
pub fn remove<'a>(body: &'a [u8], pointers: &[String]) -> Cow<'a, [u8]> {
    if pointers.is_empty() {
        return Cow::Borrowed(body);
    }
    let unescape = |segment: &str| segment.replace("~1", "/").replace("~0", "~");
    let paths: Vec<Vec<_>> =
        pointers.iter().map(|text| text.split('/').skip(1).map(unescape).collect()).collect();
    let paths: Vec<_> = paths.iter().map(Vec::as_slice).collect();
    Cow::Owned(rewrite_documents(body, |document, out| write(document, &paths, out)))
}

/// Replaces the JSON document that `body` is, or each one on a line of it, with the output of `rewrite`.
pub(crate) fn rewrite_documents(body: &[u8], mut rewrite: impl FnMut(&RawValue, &mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::with_capacity(body.len());
    if let Ok(document) = serde_json::from_slice(body) {
        rewrite(document, &mut out);
        return out;
    }
    for line in body.split_inclusive(|byte| *byte == b'\n') {
        let (field, data) = line.split_at(if line.starts_with(b"data:") { b"data:".len() } else { 0 });
        out.extend_from_slice(field);
        match serde_json::from_slice(data) {
            Ok(document) => {
                rewrite(document, &mut out);
                out.push(b'\n');
            }
            Err(_) => out.extend_from_slice(data),
        }
    }
    out
}

/// Writes `value` without what `paths` point to. It parses only the containers on those paths.
fn write(value: &RawValue, paths: &[&[String]], out: &mut Vec<u8>) {
    let text = value.get();
    if paths.is_empty() {
        return out.extend_from_slice(text.as_bytes());
    }
    let children = match text.as_bytes().first() {
        Some(b'{') => serde_json::Deserializer::from_str(text).deserialize_map(Members).ok(),
        Some(b'[') => serde_json::from_str::<Vec<&RawValue>>(text)
            .ok()
            .map(|items| (0_usize..).map(|index| index.to_string()).zip(items).collect()),
        _ => None,
    };
    let Some(children) = children else { return out.extend_from_slice(text.as_bytes()) };
    let is_object = text.starts_with('{');
    out.push(if is_object { b'{' } else { b'[' });
    let mut separator = None;
    for (name, child) in children {
        let matching = paths.iter().filter_map(|path| path.split_first());
        let rest: Vec<_> =
            matching.filter(|(first, _)| **first == name || *first == "*").map(|(_, rest)| rest).collect();
        if rest.iter().any(|path| path.is_empty()) {
            continue;
        }
        out.extend(separator.replace(b','));
        if is_object {
            out.extend_from_slice(serde_json::Value::String(name).to_string().as_bytes());
            out.push(b':');
        }
        write(child, &rest, out);
    }
    out.push(if is_object { b'}' } else { b']' });
}

/// Reads an object's members in order, without parsing their values.
pub(crate) struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| members.next_entry().transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn without(pointers: &[&str], body: &str) -> String {
        let pointers: Vec<_> = pointers.iter().map(ToString::to_string).collect();
        String::from_utf8(remove(body.as_bytes(), &pointers).into_owned()).unwrap()
    }

    #[test]
    fn named_fields_are_removed_and_all_others_are_kept_exactly() {
        let body =
            r#"{"z": 12345678901234567890123, "took": 1, "a": {"b/c": 2, "d": [1, 2]}, "took": 2, "z": 1.0}"#;
        assert_eq!(
            without(&["/took", "/a/b~1c", "/missing/field"], body),
            r#"{"z":12345678901234567890123,"a":{"d":[1, 2]},"z":1.0}"#
        );
    }

    #[test]
    fn a_segment_is_an_index_or_a_wildcard() {
        let body =
            r#"{"trace": {"x": {"ms": 1, "ok": true}, "y": 5}, "rows": [{"ms": 1}, {"ms": 2, "n": 3}, 4]}"#;
        assert_eq!(
            without(&["/trace/*/ms", "/rows/*/ms", "/rows/2"], body),
            r#"{"trace":{"x":{"ok":true},"y":5},"rows":[{},{"n":3}]}"#
        );
    }

    #[test]
    fn fields_are_removed_from_each_event_and_each_json_line() {
        assert_eq!(
            without(&["/ms"], "event: a\r\ndata: {\"ms\": 1, \"n\": 2}\r\n\r\ndata: [DONE]\n\n"),
            "event: a\r\ndata:{\"n\":2}\n\r\ndata: [DONE]\n\n"
        );
        assert_eq!(without(&["/ms"], "{\"ms\":1}\n{\"n\":2}\n"), "{}\n{\"n\":2}\n");
    }

    #[test]
    fn a_body_that_is_not_json_is_kept() {
        for body in ["", "<p>ms</p>\n", r#"{"ms": 1"#] {
            assert_eq!(without(&["/ms"], body), body);
        }
    }

    #[test]
    fn a_pointer_starts_with_a_slash_and_has_valid_escapes() {
        assert!(["/a", "/a~0b~1", "/*/0"].into_iter().all(is_pointer));
        assert!(!["", "a", "/a~", "/a~2"].into_iter().any(is_pointer));
    }
}
