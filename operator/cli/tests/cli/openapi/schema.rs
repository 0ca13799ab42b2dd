//! Compares JSON with the schemas in `docs/reference/openapi.yaml`.
//!
//! This is stricter than a standard validator: a field must be documented unless its object has `additionalProperties`.
//! The file itself cannot forbid other fields, because generated clients must accept those of later releases.

use std::sync::LazyLock;

use serde_json::Value;

pub(super) static FILE: LazyLock<Value> = LazyLock::new(|| {
    serde_yaml::from_str(include_str!("../../../../../docs/reference/openapi.yaml")).unwrap()
});

const CHECKED: [&str; 7] =
    ["type", "nullable", "enum", "items", "properties", "required", "additionalProperties"];
const ANNOTATIONS: [&str; 4] = ["description", "example", "externalDocs", "format"];

/// Follows a `$ref`, if `item` is one.
pub(super) fn resolve(item: &Value) -> &Value {
    match item["$ref"].as_str() {
        Some(target) => FILE.pointer(&target[1..]).unwrap_or_else(|| panic!("{target} does not exist")),
        None => item,
    }
}

/// Returns every difference between `value` and `schema`. Each begins with `path`, the name of `value`.
pub(super) fn violations(schema: &Value, value: &Value, path: &str) -> Vec<String> {
    let schema = resolve(schema);
    for keyword in schema.as_object().unwrap().keys().map(String::as_str) {
        assert!(
            CHECKED.contains(&keyword) || ANNOTATIONS.contains(&keyword),
            "{path}: cannot check {keyword}"
        );
    }
    let Some(kind) = schema["type"].as_str() else { return Vec::new() };
    if schema["enum"].as_array().is_some_and(|allowed| !allowed.contains(value)) {
        return vec![format!("{path} is {value}, which is not in its enum")];
    }
    match (kind, value) {
        ("object", Value::Object(_)) => field_violations(schema, value, path),
        ("array", Value::Array(items)) => {
            items.iter().flat_map(|item| violations(&schema["items"], item, &format!("{path}[]"))).collect()
        }
        ("string", Value::String(_)) | ("boolean", Value::Bool(_)) => Vec::new(),
        ("integer", Value::Number(number)) if number.is_i64() => Vec::new(),
        (_, Value::Null) if schema["nullable"] == true => Vec::new(),
        _ => vec![format!("{path} is {value}, not of type {kind}")],
    }
}

fn field_violations(schema: &Value, object: &Value, path: &str) -> Vec<String> {
    let required = schema["required"].as_array().into_iter().flatten().map(|name| name.as_str().unwrap());
    let missing = required.filter(|name| object.get(name).is_none());
    let mut found: Vec<_> = missing.map(|name| format!("{path}.{name} is missing")).collect();
    for (name, value) in object.as_object().unwrap() {
        let path = format!("{path}.{name}");
        match schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]) {
            Value::Null => found.push(format!("{path} is not documented")),
            Value::Bool(true) => {}
            field => found.extend(violations(field, value, &path)),
        }
    }
    found
}

#[test]
fn each_kind_of_difference_is_found() {
    let outcome = serde_json::json!({"headers": [[null]], "extra": 1});
    let command = serde_json::json!({"id": 1, "state": "lost", "position": 1, "outcome": outcome});
    let mut found = violations(&FILE["components"]["schemas"]["Command"], &command, "command");
    found.sort();
    let expected = [
        "command.id is 1, not of type string",
        "command.outcome.extra is not documented",
        "command.outcome.headers[][] is null, not of type string",
        "command.outcome.status is missing",
        "command.state is \"lost\", which is not in its enum",
    ];
    assert_eq!(found, expected);
}
