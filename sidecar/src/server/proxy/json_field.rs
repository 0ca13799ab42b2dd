//! Finds a string in a client's JSON document, unless the application's parser might find something else there.

pub(super) use decree_wire::json_pointer::parse_object as parse;
use decree_wire::json_pointer::value_at;
use serde_json::value::RawValue;

/// The string at `pointer`. Returns `None` if an object on the way has members that some parser takes for duplicates.
pub(super) fn string_at(document: &RawValue, pointer: &str) -> Option<String> {
    serde_json::from_str(value_at(document, pointer)?.get()).ok()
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
        let members: Vec<_> = (0..1024).map(|n| format!("\"{n}\": 0,")).collect();
        assert_eq!(find(format!("{{{}\"method\": \"list\"}}", members.concat()), "/method"), None);
        let nested =
            format!("{{\"a\": {}{}, \"method\": \"list\"}}", "[".repeat(100_000), "]".repeat(100_000));
        assert_eq!(find(nested, "/method").as_deref(), Some("list"));
    }
}
