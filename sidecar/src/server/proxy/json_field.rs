//! Finds a string in a client's JSON document, unless the application's parser might find something else there.

use std::collections::HashSet;
use std::fmt;

use decree_wire::json_pointer::{fold, segments};
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// An object with more members is not searched. This bounds the memory for finding duplicates.
const MAX_MEMBERS: usize = 1024;

/// Parses a body that is exactly one JSON object. An array may be a batch of requests.
pub(super) fn parse(body: &[u8]) -> Option<&RawValue> {
    serde_json::from_slice(body).ok().filter(|document: &&RawValue| document.get().starts_with('{'))
}

/// The string at `pointer`. Returns `None` if an object on the way has members that some parser takes for duplicates.
pub(super) fn string_at(document: &RawValue, pointer: &str) -> Option<String> {
    let mut value = document;
    for segment in segments(pointer) {
        value = serde_json::Deserializer::from_str(value.get()).deserialize_any(Child(&segment)).ok()??;
    }
    serde_json::from_str(value.get()).ok()
}

/// Selects a member of an object or an element of an array, without parsing it.
struct Child<'a>(&'a str);

impl<'de> Visitor<'de> for Child<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let (mut names, mut found) = (HashSet::new(), None);
        while let Some((name, value)) = members.next_entry::<String, &RawValue>()? {
            if !names.insert(fold(&name)) || names.len() > MAX_MEMBERS {
                return Err(A::Error::custom("ambiguous members"));
            }
            found = found.or((name == self.0).then_some(value));
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let (wanted, mut index, mut found) = (self.0.parse::<usize>().ok(), 0, None);
        while let Some(value) = elements.next_element()? {
            found = found.or((Some(index) == wanted).then_some(value));
            index += 1;
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(body: impl AsRef<[u8]>, pointer: &str) -> Option<String> {
        string_at(parse(body.as_ref())?, pointer)
    }

    #[test]
    fn a_string_is_found_through_objects_arrays_and_escapes() {
        for (body, pointer) in [
            (" {\"id\": 1, \"method\": \"list\"}\n", "/method"),
            (r#"{"m\u0065thod": "l\u0069st"}"#, "/method"),
            (r#"{"params": [1, {"a/b~": "list"}, 3]}"#, "/params/1/a~1b~0"),
            (r#"{"params": {"method": "add"}, "method": "list"}"#, "/method"),
        ] {
            assert_eq!(find(body, pointer).as_deref(), Some("list"), "{body}");
        }
    }

    #[test]
    fn nothing_is_found_in_an_invalid_or_ambiguous_document() {
        for body in [
            "",
            r#"{"method": "list""#,
            r#"{"method": "list",}"#,
            r#"{"method": "list"} {"method": "add"}"#,
            "\u{feff}{\"method\": \"list\"}",
            r#"{"method": "list", "method": "add"}"#,
            r#"{"method": "add", "method": "list"}"#,
            r#"{"method": "list", "METHOD": "add"}"#,
            r#"{"method": "list", "m\u0065thod": "add"}"#,
            r#"{"method\u0000": "add", "method": "list"}"#,
            r#"{"method": "list", "params": 1, "paramſ": 2}"#,
            r#"{"Method": "list"}"#,
            r#"{"method": ["list"]}"#,
            r#"{"method": null}"#,
        ] {
            assert_eq!(find(body, "/method"), None, "{body}");
        }
        assert_eq!(find(b"{\"method\": \"list\", \"a\": \"\xff\"}", "/method"), None);
        assert_eq!(find(r#"[{"method": "list"}, {"method": "add"}]"#, "/0/method"), None);
        assert_eq!(find(r#"{"a": {"b": "list", "B": "add"}}"#, "/a/b"), None);
    }

    #[test]
    fn a_very_wide_object_is_not_searched_and_deep_nesting_is_harmless() {
        let members: Vec<_> = (0..MAX_MEMBERS).map(|n| format!("\"{n}\": 0,")).collect();
        assert_eq!(find(format!("{{{}\"method\": \"list\"}}", members.concat()), "/method"), None);
        let nested =
            format!("{{\"a\": {}{}, \"method\": \"list\"}}", "[".repeat(100_000), "]".repeat(100_000));
        assert_eq!(find(nested, "/method").as_deref(), Some("list"));
    }
}
