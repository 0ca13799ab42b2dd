//! Sorts the fields of JSON objects, so that their order does not count as a difference. Every replica must produce the
//! same bytes, so changing this needs a new protocol level.

use serde::Deserializer as _;
use serde_json::value::RawValue;

use crate::digest_ignore::{Members, rewrite_documents};

/// Deeper values are kept as they are. Each level reads its content again, so this bounds both time and stack.
const MAX_DEPTH: usize = 32;

/// Returns `body` with sorted fields and without whitespace between values, or `None` if it has no JSON.
///
/// The body is a JSON document, or has one on each line, as in JSON Lines and after the `data:` of an event stream.
/// Numbers, strings, the order of array items and the order of fields with the same name stay as they are.
pub fn sorted(body: &[u8]) -> Option<Vec<u8>> {
    let mut has_json = false;
    let out = rewrite_documents(body, |document, out| {
        has_json = true;
        write(document, MAX_DEPTH, out);
    });
    has_json.then_some(out)
}

fn write(value: &RawValue, levels: usize, out: &mut Vec<u8>) {
    let text = value.get();
    let mut separator = None;
    if levels > 0
        && text.starts_with('{')
        && let Ok(mut fields) = serde_json::Deserializer::from_str(text).deserialize_map(Members)
    {
        fields.sort_by(|(a, _), (b, _)| a.cmp(b));
        out.push(b'{');
        for (name, field) in fields {
            out.extend(separator.replace(b','));
            // Writing a string to memory cannot fail.
            let _ = serde_json::to_writer(&mut *out, &name);
            out.push(b':');
            write(field, levels - 1, out);
        }
        out.push(b'}');
    } else if levels > 0
        && text.starts_with('[')
        && let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(text)
    {
        out.push(b'[');
        for item in items {
            out.extend(separator.replace(b','));
            write(item, levels - 1, out);
        }
        out.push(b']');
    } else {
        out.extend_from_slice(text.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sort(body: &str) -> Option<String> {
        sorted(body.as_bytes()).map(|sorted| String::from_utf8(sorted).unwrap())
    }

    #[test]
    fn fields_are_sorted_at_every_level_and_values_are_kept_exactly() {
        let body = r#" {"z": 12345678901234567890123, "a\"": [2, {"y": 1.0, "x": "b a"}, 1], "z": 0} "#;
        assert_eq!(
            sort(body).unwrap(),
            r#"{"a\"":[2,{"x":"b a","y":1.0},1],"z":12345678901234567890123,"z":0}"#
        );
    }

    #[test]
    fn each_event_and_each_json_line_is_sorted() {
        let events = "event: a\ndata: {\"b\": 1, \"a\": 2}\n\ndata: [DONE]\n\n";
        assert_eq!(sort(events).unwrap(), "event: a\ndata:{\"a\":2,\"b\":1}\n\ndata: [DONE]\n\n");
        assert_eq!(sort("{\"b\":1,\"a\":2}\n{}\n").unwrap(), "{\"a\":2,\"b\":1}\n{}\n");
    }

    #[test]
    fn other_text_has_no_sorted_form() {
        assert_eq!(["", "<p>1</p>\n", r#"{"b": 1"#].map(sort), [None, None, None]);
    }

    #[test]
    fn deep_nesting_does_not_overflow_the_stack() {
        let body = format!(r#"{}{{"b":1,"a":2}}{}"#, "[".repeat(100_000), "]".repeat(100_000));
        assert!(sort(&body) == Some(body));
    }
}
