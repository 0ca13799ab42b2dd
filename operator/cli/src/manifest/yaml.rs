//! Converts YAML to the JSON that kubectl sends for it.
//!
//! kubectl reads YAML 1.1, where an unquoted `yes` is a boolean and `0400` is octal. That depends on the quotes, which a
//! serde deserializer does not report, so this works on the parser's events.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use granit_parser::{Event, Parser, ScalarStyle, StrInput, Tag};
use serde_json::{Map, Value};

const MERGE_KEY: &str = "<<";
/// Limits what aliases expand to in one file, which can otherwise grow exponentially.
const MAX_ALIASED_NODES: usize = 100_000;

#[derive(Debug)]
pub(super) struct Error {
    problem: String,
    /// Counted from 1.
    pub(super) line: usize,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.problem)
    }
}

pub(super) fn documents(text: &str) -> Result<Vec<Value>, Error> {
    let parser = Parser::new_from_str_with_options(text, granit_parser::options! { emit_comments: false });
    let mut reader = Reader { parser, line: 1, anchors: BTreeMap::new(), aliased_nodes: 0 };
    let mut documents = Vec::new();
    loop {
        match reader.next_event()? {
            Event::StreamEnd => return Ok(documents),
            Event::StreamStart | Event::DocumentStart(..) | Event::DocumentEnd => {}
            event => documents.push(reader.node(event, "")?),
        }
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// Where the last event started.
    line: usize,
    anchors: BTreeMap<usize, Value>,
    aliased_nodes: usize,
}

impl<'a> Reader<'a> {
    fn next_event(&mut self) -> Result<Event<'a>, Error> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => {
                self.line = span.start.line();
                Ok(event)
            }
            Some(Err(error)) => Err(Error { problem: error.info(), line: error.marker().line() }),
            None => Ok(Event::StreamEnd),
        }
    }

    fn error(&self, problem: impl Into<String>) -> Error {
        Error { problem: problem.into(), line: self.line }
    }

    /// Reads the node that starts with `event`. The parser limits the depth.
    fn node(&mut self, event: Event<'a>, path: &str) -> Result<Value, Error> {
        let (value, anchor) = match event {
            Event::Scalar(.., Some(tag)) if tag.suffix() == "binary" => {
                return Err(self.error(format!("{path} has the unsupported tag !!binary. Write it as text")));
            }
            Event::Scalar(text, style, anchor, tag) => (scalar(&text, style, tag.as_deref()), anchor),
            Event::SequenceStart(_, anchor, _) => (self.sequence(path)?, anchor),
            Event::MappingStart(_, anchor, _) => (self.mapping(path)?, anchor),
            Event::Alias(anchor) => return self.alias(anchor),
            _ => return Err(self.error("expected a value")),
        };
        // The parser numbers anchors from 1.
        if anchor != 0 {
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    fn alias(&mut self, anchor: usize) -> Result<Value, Error> {
        let value = self.anchors.get(&anchor).ok_or_else(|| self.error("an anchor contains itself"))?;
        self.aliased_nodes += count_nodes(value);
        if self.aliased_nodes > MAX_ALIASED_NODES {
            return Err(self.error(format!("the aliases expand to more than {MAX_ALIASED_NODES} values")));
        }
        Ok(value.clone())
    }

    fn sequence(&mut self, path: &str) -> Result<Value, Error> {
        let mut items = Vec::new();
        loop {
            match self.next_event()? {
                Event::SequenceEnd => return Ok(items.into()),
                event => items.push(self.node(event, &format!("{path}[{}]", items.len()))?),
            }
        }
    }

    fn mapping(&mut self, path: &str) -> Result<Value, Error> {
        let mut fields = Map::new();
        // The keys that no merge brought in.
        let mut written = BTreeSet::new();
        loop {
            let event = self.next_event()?;
            if matches!(event, Event::MappingEnd) {
                return Ok(fields.into());
            }
            let is_merge = event.scalar() == Some((MERGE_KEY, ScalarStyle::Plain));
            let key = self.key(event, path)?;
            let line = self.line;
            let field = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
            let event = self.next_event()?;
            let value = self.node(event, &field)?;
            if is_merge {
                self.merge(&mut fields, value)?;
                continue;
            }
            // Charts often repeat a label. Of two values, kubectl takes the last, but Kustomize and Flux fail.
            if !written.insert(key.clone()) && fields.get(&key) != Some(&value) {
                let advice = if path.is_empty() { "Separate objects with ---" } else { "Remove one" };
                return Err(Error { problem: format!("{field} has two different values. {advice}"), line });
            }
            fields.insert(key, value);
        }
    }

    fn key(&mut self, event: Event<'a>, path: &str) -> Result<String, Error> {
        match self.node(event, path)? {
            Value::String(text) => Ok(text),
            Value::Array(_) | Value::Object(_) => Err(self.error("a key must be text")),
            other => Ok(other.to_string()),
        }
    }

    /// As in kubectl, a merge also overrides the keys that precede it. The first of several sources wins.
    fn merge(&self, fields: &mut Map<String, Value>, sources: Value) -> Result<(), Error> {
        let sources = match sources {
            Value::Array(several) => several,
            one => vec![one],
        };
        for source in sources.into_iter().rev() {
            let Value::Object(merged) = source else {
                return Err(self.error("<< needs a mapping or a list of mappings"));
            };
            fields.extend(merged);
        }
        Ok(())
    }
}

fn count_nodes(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(count_nodes).sum::<usize>(),
        Value::Object(fields) => 1 + fields.values().map(count_nodes).sum::<usize>(),
        _ => 1,
    }
}

fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Value {
    let is_text = match tag {
        Some(tag) => tag.core_suffix().is_none_or(|name| name == "str"),
        None => style != ScalarStyle::Plain,
    };
    if is_text {
        return text.into();
    }
    if ["", "~", "null", "Null", "NULL"].contains(&text) {
        return Value::Null;
    }
    boolean(text).map(Value::from).or_else(|| parse_number(text)).unwrap_or_else(|| text.into())
}

/// The meaning of an unquoted word, if it is a boolean.
pub(super) fn boolean(word: &str) -> Option<bool> {
    match word {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => Some(true),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

fn parse_number(text: &str) -> Option<Value> {
    let plain = match text.chars().next()? {
        '0'..='9' | '+' | '-' => text.replace('_', "").to_ascii_lowercase(),
        '.' => text.to_owned(),
        _ => return None,
    };
    let float = || plain.parse().ok().filter(|float: &f64| float.is_finite());
    parse_integer(&plain).map(Value::from).or_else(|| float().map(number))
}

fn parse_integer(text: &str) -> Option<i64> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let prefixes = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8), ("", 10)];
    let (digits, radix) =
        prefixes.into_iter().find_map(|(prefix, radix)| Some((unsigned.strip_prefix(prefix)?, radix)))?;
    if digits.starts_with(['+', '-']) {
        return None;
    }
    let magnitude = i64::from_str_radix(digits, radix).ok()?;
    Some(if text.starts_with('-') { -magnitude } else { magnitude })
}

/// kubectl sends a whole number, such as `3.0` or Helm's `1e+06`, as an integer.
pub(super) fn number(float: f64) -> Value {
    let is_whole = float.fract() == 0.0 && float.abs() < i64::MAX as f64;
    if is_whole { (float as i64).into() } else { float.into() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The expected values are those of `kubectl label --local -o json`, version 1.34.
    #[test]
    fn values_are_those_that_kubectl_sends() {
        for (yaml, expected) in [
            ("[3.0, 5., 1e3, 1e+06, -0.0, !!float 3]", json!([3, 5, 1000, 1_000_000, 0, 3])),
            ("[0, 08, 017, 0o17, 0x1F, 0X1f, -0b11, +5, 1_000]", json!([0, 8, 15, 15, 31, 31, -3, 5, 1000])),
            ("[.5, -.5, 1_0.5, 1e30]", json!([0.5, -0.5, 10.5, 1e30])),
            ("[y, Yes, ON, n, off, ~, null]", json!([true, true, true, false, false, null, null])),
            ("[yEs, _1, ._5, 1:30, 2030-01-01]", json!(["yEs", "_1", "._5", "1:30", "2030-01-01"])),
            ("[1e999, 1.2.3, -inf, 0x-1, 100m]", json!(["1e999", "1.2.3", "-inf", "0x-1", "100m"])),
            ("['yes', \"0400\", !!str 5, !own 5, !!int '5', '']", json!(["yes", "0400", "5", "5", 5, ""])),
            ("{on: 1, 5.0: 2, 8080: 3, empty: }", json!({"true": 1, "5": 2, "8080": 3, "empty": null})),
            ("a: |\n  7\nb: [\n  x\n] # comment\n", json!({"a": "7\n", "b": ["x"]})),
            ("{a: 1, a: 1}", json!({"a": 1})),
            ("[&b {p: 1}, {p: 9, <<: *b}, {<<: *b, p: 9}]", json!([{"p": 1}, {"p": 1}, {"p": 9}])),
            ("{<<: [{p: 1}, {p: 5, r: 1}]}", json!({"p": 1, "r": 1})),
        ] {
            assert_eq!(documents(yaml).unwrap(), [expected], "{yaml}");
        }
    }

    #[test]
    fn an_error_names_its_line() {
        let doubling: String = (1..40).map(|n| format!("- &a{n} [*a{0}, *a{0}]\n", n - 1)).collect();
        for (yaml, expected) in [
            (
                "spec:\n  ports:\n  - port: 1\n    port: 2\n",
                "line 4: spec.ports[0].port has two different values",
            ),
            (
                "kind: A\nspec: {}\nkind: B\n",
                "line 3: kind has two different values. Separate objects with ---",
            ),
            ("a: 1\nb: {{ c }}\n", "line 2: a key must be text"),
            ("a: !!binary aGk=", "line 1: a has the unsupported tag"),
            ("a: &a [*a]\n", "line 1: an anchor contains itself"),
            ("a:\n  <<: 1\n", "line 2: << needs a mapping"),
            (&format!("- &a0 []\n{doubling}"), "the aliases expand to more than"),
        ] {
            let error = documents(yaml).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
