//! Writes YAML that kubectl, which reads YAML 1.1, understands in the same way as a YAML 1.2 parser.

use anyhow::Result;
use serde_json::Value;

use super::yaml;

/// A prefix that makes the serializer quote a string, which it has no option for.
const QUOTE: &str = "@decree-quote@";

/// YAML in which kubectl reads every string as a string, including `on`, `1_000` and `2030-01-01`.
pub(crate) fn to_yaml(value: &Value) -> Result<String> {
    Ok(serde_yaml::to_string(&marked(value))?.replace(QUOTE, ""))
}

fn marked(value: &Value) -> Value {
    match value {
        Value::String(text) => mark(text).into(),
        Value::Array(items) => items.iter().map(marked).collect(),
        Value::Object(fields) => fields.iter().map(|(key, field)| (mark(key), marked(field))).collect(),
        other => other.clone(),
    }
}

fn mark(text: &str) -> String {
    let may_be_number =
        text.trim_start_matches(['+', '-', '.']).starts_with(|first: char| first.is_ascii_digit());
    if may_be_number || yaml::boolean(text).is_some() { format!("{QUOTE}{text}") } else { text.to_owned() }
}
