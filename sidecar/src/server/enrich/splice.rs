//! Puts values into a JSON object, and copies every other byte unchanged. No I/O.
//!
//! The application's parser must find the new value, whichever of several members it prefers. Every member with the
//! name is therefore replaced, and a name that only some parsers take for it is refused.

use std::fmt;

use decree_wire::json_pointer::{fold, segments};
use decree_wire::shown::truncate;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

/// Why a body cannot take the values. The messages are returned to the client.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("the body is not valid JSON: {0}")]
    Invalid(#[from] serde_json::Error),
    #[error("the body must be a JSON object")]
    NotAnObject,
    #[error("the member {0:?} must be an object or null")]
    Parent(String),
    #[error("the application might take the member {sent:?} for {name:?}; remove or rename it")]
    Ambiguous { sent: String, name: String },
    #[error("the enriched body exceeds the limit of {0} bytes")]
    TooLarge(usize),
}

/// A value, and the names that lead to it from the object being written.
#[derive(Clone, Copy)]
struct Field<'a> {
    path: &'a [String],
    value: &'a [u8],
}

/// Returns `body` with each JSON text at its pointer. The pointers must not overlap. Missing parents are created.
pub(super) fn insert(body: &[u8], values: &[(&str, &[u8])], limit: usize) -> Result<Vec<u8>, Error> {
    let object = serde_json::from_slice::<&RawValue>(body)?.get();
    if !object.starts_with('{') {
        return Err(Error::NotAnObject);
    }
    let paths: Vec<Vec<_>> = values.iter().map(|(pointer, _)| segments(pointer).collect()).collect();
    let fields: Vec<_> = paths.iter().zip(values).map(|(path, (_, value))| Field { path, value }).collect();
    let added: usize = values.iter().map(|(pointer, value)| 4 * pointer.len() + value.len()).sum();
    let mut out = Output { bytes: Vec::with_capacity(limit.min(body.len() + added)), limit };
    let start = offset(body, object);
    out.push(&body[..start])?;
    out.object(object, &fields)?;
    out.push(&body[start + object.len()..])?;
    Ok(out.bytes)
}

/// Where `part`, which is a slice of `whole`, begins.
fn offset(whole: &[u8], part: &str) -> usize {
    part.as_ptr().addr() - whole.as_ptr().addr()
}

struct Output {
    bytes: Vec<u8>,
    limit: usize,
}

impl Output {
    fn push(&mut self, text: impl AsRef<[u8]>) -> Result<(), Error> {
        if self.bytes.len() + text.as_ref().len() > self.limit {
            return Err(Error::TooLarge(self.limit));
        }
        self.bytes.extend_from_slice(text.as_ref());
        Ok(())
    }

    /// Writes the valid JSON object `text`. Fields that it lacks follow its last member.
    fn object(&mut self, text: &str, fields: &[Field<'_>]) -> Result<(), Error> {
        let mut names: Vec<&str> = Vec::new();
        for name in fields.iter().filter_map(|field| field.path.first()) {
            if !names.contains(&name.as_str()) {
                names.push(name);
            }
        }
        let found = serde_json::Deserializer::from_str(text).deserialize_map(Members(&names))??;
        let mut copied = 0;
        for (name, old) in &found {
            let start = offset(text.as_bytes(), old);
            self.push(&text[copied..start])?;
            self.value(name, old, fields)?;
            copied = start + old.len();
        }
        let end = text[..text.len() - 1].trim_end().len();
        self.push(&text[copied..end])?;
        let mut separator = if end == 1 { "" } else { "," };
        for name in names.iter().filter(|name| !found.iter().any(|(present, _)| present == *name)) {
            self.push(format!("{separator}{}:", serde_json::to_string(name)?))?;
            self.value(name, "null", fields)?;
            separator = ",";
        }
        self.push(&text[end..])
    }

    /// Writes the new value of the member `name`, whose value was `old`.
    fn value(&mut self, name: &str, old: &str, fields: &[Field<'_>]) -> Result<(), Error> {
        let below = fields.iter().filter_map(|field| {
            let (first, path) = field.path.split_first()?;
            (first == name).then_some(Field { path, ..*field })
        });
        match &below.collect::<Vec<_>>()[..] {
            [Field { path: [], value }] => self.push(value),
            fields if old == "null" => self.object("{}", fields),
            fields if old.starts_with('{') => self.object(old, fields),
            _ => Err(Error::Parent(name.to_owned())),
        }
    }
}

/// Finds the members with these names, in order, without parsing their values.
struct Members<'a>(&'a [&'a str]);

impl<'de, 'a> Visitor<'de> for Members<'a> {
    type Value = Result<Vec<(&'a str, &'de str)>, Error>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let folded: Vec<_> = self.0.iter().map(|name| (fold(name), *name)).collect();
        let mut found = Vec::new();
        let mut ambiguous = None;
        while let Some((sent, value)) = members.next_entry::<String, &RawValue>()? {
            let like = fold(&sent);
            match folded.iter().find(|(folded, _)| *folded == like) {
                Some((_, name)) if *name == sent => found.push((*name, value.get())),
                Some((_, name)) => {
                    ambiguous = Some(Error::Ambiguous { sent: truncate(&sent), name: (*name).to_owned() });
                }
                None => {}
            }
        }
        Ok(ambiguous.map_or(Ok(found), Err))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn inserted(body: impl AsRef<[u8]>, pointers: &[&str]) -> Result<String, String> {
        let values: Vec<_> = pointers.iter().map(|pointer| (*pointer, &b"7"[..])).collect();
        let result = insert(body.as_ref(), &values, 1 << 20);
        result.map(|bytes| String::from_utf8(bytes).unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn only_the_named_values_change() {
        let body = |id: &str, added: &str| {
            format!(
                " {{\"z\" : 123456789012345678901234567890.10,\n\t\"id\" :  {id} , \"a\": \"\\u00e9\\/\", \
                 \"z\": 1E999, \"in\": {{\"id\": 1, \"ID\": 2}}{added}\n}}\r\n"
            )
        };
        assert_eq!(inserted(body("[\"x\"]", ""), &["/risk", "/id"]).unwrap(), body("7", ",\"risk\":7"));
    }

    #[test]
    fn every_member_with_the_name_is_replaced_however_it_is_escaped() {
        for (body, pointer, expected) in [
            (r#"{"id": 1, "\u0069d": 2, "id": 3}"#, "/id", r#"{"id": 7, "\u0069d": 7, "id": 7}"#),
            (r#"{"a": {"b": 1}, "a": {}}"#, "/a/b", r#"{"a": {"b": 7}, "a": {"b":7}}"#),
            (r#"{"a\/b~": 1}"#, "/a~1b~0", r#"{"a\/b~": 7}"#),
        ] {
            assert_eq!(inserted(body, &[pointer]).unwrap(), expected);
        }
    }

    #[test]
    fn missing_and_null_parents_are_created() {
        let pointers = ["/m/a", "/\"q\"", "/m/b/c"];
        assert_eq!(inserted("{ }", &pointers).unwrap(), r#"{"m":{"a":7,"b":{"c":7}},"\"q\"":7 }"#);
        assert_eq!(inserted(r#"{"m": null}"#, &["/m/a"]).unwrap(), r#"{"m": {"a":7}}"#);
    }

    #[test]
    fn a_body_in_which_a_parser_could_find_another_value_is_refused() {
        for (body, expected) in [
            (r#"{"m": {"risk": 1, "Risk": 0}}"#, r#"member "Risk" for "risk""#),
            (r#"{"m": {"riſK": 0}}"#, r#"for "risk""#),
            (r#"{"m": {"risk\u0000": 0}}"#, r#"for "risk""#),
            (r#"{"M": {"risk": 0}}"#, r#"member "M" for "m""#),
            (r#"{"m": [{"risk": 0}]}"#, r#""m" must be an object"#),
            (r#"{"m": {}, "m": "{\"risk\": 0}"}"#, r#""m" must be an object"#),
            (r#"[{"m": {}}]"#, "must be a JSON object"),
            (r#"{} {"m": {"risk": 0}}"#, "not valid JSON"),
            (r#"{"m\ud800": {}}"#, "not valid JSON"),
            ("\u{feff}{}", "not valid JSON"),
            ("{/**/}", "not valid JSON"),
        ] {
            let error = inserted(body, &["/m/risk"]).unwrap_err();
            assert!(error.contains(expected), "{body}: {error}");
        }
        assert!(inserted(b"{\"a\xff\": 1}", &["/a"]).unwrap_err().contains("not valid JSON"));
    }

    #[test]
    fn the_result_may_reach_the_limit_but_not_exceed_it() {
        assert_eq!(insert(b"{}", &[("/a", b"1")], 7).unwrap(), br#"{"a":1}"#);
        assert!(matches!(insert(b"{}", &[("/a", b"1")], 6), Err(Error::TooLarge(6))));
    }

    #[test]
    fn deep_nesting_beside_the_field_is_copied() {
        let nested = ["[".repeat(100_000), "]".repeat(100_000)].concat();
        assert_eq!(
            inserted(format!("{{\"a\":{nested}}}"), &["/b"]).unwrap(),
            format!("{{\"a\":{nested},\"b\":7}}")
        );
    }

    fn object() -> impl Strategy<Value = Value> {
        let members = |value: BoxedStrategy<Value>| {
            prop::collection::btree_map("[ab\"}é]", value, 0..4).prop_map(|members| json!(members))
        };
        let leaf = prop_oneof![Just(Value::Null), Just(json!({})), "[ {}\"\\\\]{0,3}".prop_map(Value::from)];
        members(leaf.prop_recursive(3, 16, 4, members).boxed())
    }

    proptest! {
        #[test]
        fn the_result_equals_an_assignment_to_the_parsed_body(mut body in object()) {
            let result = inserted(format!("{body:#}"), &["/a/b", "/a/é", "/b"]);
            prop_assert_eq!(result.is_err(), body["a"].is_string());
            if let Ok(text) = result {
                body["a"]["b"] = json!(7);
                body["a"]["é"] = json!(7);
                body["b"] = json!(7);
                prop_assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), body);
            }
        }
    }
}
