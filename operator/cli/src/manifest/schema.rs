//! Checks an object against the structural schema of a CRD or of a built-in kind.
//!
//! A JSON Schema validator would not do: the API server also rejects unknown fields, drops nulls and requires
//! unique keys in lists. A test ensures that the CRDs use no keyword that is ignored here.

use std::collections::BTreeSet;

use kube::core::CustomResourceExt;
use regex::Regex;
use serde_json::{Map, Value};

/// Fields of every object, which its schema leaves out.
const ROOT_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

pub(super) fn of<K: CustomResourceExt>() -> Value {
    let mut crd = serde_json::to_value(K::crd()).unwrap_or_default();
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"].take()
}

/// Returns the errors in `object`, and normalizes it as the API server does.
pub(super) fn check(schema: &Value, object: &mut Value) -> Vec<String> {
    let mut checker = Checker::default();
    checker.check(schema, object, "");
    checker.errors
}

/// Like [`check`], for a built-in kind. Its numeric quantities become strings.
pub(super) fn check_built_in(schema: &Value, object: &mut Value) -> Checker {
    let mut checker = Checker { is_built_in: true, ..Checker::default() };
    checker.check(schema, object, "");
    checker
}

#[derive(Default)]
pub(super) struct Checker {
    is_built_in: bool,
    pub(super) errors: Vec<String>,
    /// Paths in a built-in kind that resemble no known field. A newer Kubernetes version may have them.
    pub(super) unknown_fields: Vec<String>,
}

impl Checker {
    fn add(&mut self, path: &str, message: &str) {
        self.errors.push(format!("{}: {message}", path.trim_start_matches('.')));
    }

    fn check(&mut self, schema: &Value, value: &mut Value, path: &str) {
        // Only a built-in kind accepts a fraction, as in `cpu: 0.5`.
        let is_amount = value.is_i64() || (self.is_built_in && value.is_number());
        if schema["x-kubernetes-int-or-string"] == true && is_amount {
            *value = value.to_string().into();
        }
        if let Some(expected) = wrong_type(schema, value) {
            return self.add(path, &format!("must be {expected}{}", type_hint(schema, value)));
        }
        if let Some(allowed) = schema["enum"].as_array().filter(|allowed| !allowed.contains(value)) {
            let allowed: Vec<_> = allowed.iter().filter(|one| !one.is_null()).map(Value::to_string).collect();
            return self.add(path, &format!("must be one of {}, not {value}", allowed.join(", ")));
        }
        match value {
            Value::Object(fields) => self.check_object(schema, fields, path),
            Value::Array(items) => self.check_list(schema, items, path),
            Value::String(text) => {
                self.check_range(schema, "minLength", "maxLength", text.chars().count() as f64, path);
                let pattern = schema["pattern"].as_str().and_then(|pattern| Regex::new(pattern).ok());
                if let Some(pattern) = pattern.filter(|pattern| !pattern.is_match(text)) {
                    self.add(path, &format!("{text:?} must match {pattern}"));
                }
            }
            Value::Number(number) => {
                self.check_range(schema, "minimum", "maximum", number.as_f64().unwrap_or(0.0), path);
            }
            Value::Bool(_) | Value::Null => {}
        }
    }

    fn check_range(&mut self, schema: &Value, min: &str, max: &str, actual: f64, path: &str) {
        let subject = if min == "minimum" { "must be" } else { "its length must be" };
        if let Some(min) = schema[min].as_f64().filter(|min| actual < *min) {
            self.add(path, &format!("{subject} at least {min}"));
        }
        if let Some(max) = schema[max].as_f64().filter(|max| actual > *max) {
            self.add(path, &format!("{subject} at most {max}"));
        }
    }

    fn check_object(&mut self, schema: &Value, fields: &mut Map<String, Value>, path: &str) {
        fields.retain(|_, value| !value.is_null());
        self.check_range(schema, "minProperties", "maxProperties", fields.len() as f64, path);
        let mut misspelled = BTreeSet::new();
        for (name, value) in fields.iter_mut() {
            let field = format!("{path}.{name}");
            match schema["properties"].get(name).or(schema.get("additionalProperties")) {
                _ if path.is_empty() && !self.is_built_in && ROOT_FIELDS.contains(&name.as_str()) => {}
                Some(schema) => self.check(schema, value, &field),
                // The schema leaves this object's content open.
                None if self.is_built_in && schema["properties"].is_null() => {}
                None => {
                    let suggestion = closest(name, schema);
                    if self.is_built_in && suggestion.is_none() {
                        self.unknown_fields.push(field.trim_start_matches('.').to_owned());
                        continue;
                    }
                    let hint = suggestion
                        .map(|suggestion| format!(". Did you mean {suggestion}?"))
                        .unwrap_or_default();
                    self.add(&field, &format!("unknown field{hint}"));
                    misspelled.extend(suggestion);
                }
            }
        }
        for name in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            if !fields.contains_key(name) && !misspelled.contains(name) {
                self.add(&format!("{path}.{name}"), "is required");
            }
        }
    }

    fn check_list(&mut self, schema: &Value, items: &mut [Value], path: &str) {
        self.check_range(schema, "minItems", "maxItems", items.len() as f64, path);
        let mut seen = BTreeSet::new();
        for (index, item) in items.iter_mut().enumerate() {
            let path = format!("{path}[{index}]");
            self.check(&schema["items"], item, &path);
            if let Some(key) = list_key(schema, item).filter(|key| !seen.insert(key.clone())) {
                self.add(&path, &format!("{key} appears more than once"));
            }
        }
    }
}

/// The likely cause of a wrong type.
fn type_hint(schema: &Value, value: &Value) -> &'static str {
    match value {
        Value::String(text) if text.contains('\u{a0}') => ", but is text with a no-break space (U+00A0)",
        Value::Bool(_) if schema["type"] == "string" => {
            ". Put the value in quotes: kubectl reads yes, no, y, n, on and off as true or false."
        }
        Value::Number(_) if schema["type"] == "string" => ". Put the value in quotes.",
        _ => "",
    }
}

/// The expected type, if `value` has another.
fn wrong_type(schema: &Value, value: &Value) -> Option<&'static str> {
    let (is_right, expected) = match schema["type"].as_str().unwrap_or("string") {
        "object" => (value.is_object(), "a mapping"),
        "array" => (value.is_array(), "a list"),
        "boolean" => (value.is_boolean(), "true or false"),
        "integer" if schema["format"] == "int32" => {
            (value.as_i64().is_some_and(|number| i32::try_from(number).is_ok()), "a 32-bit integer")
        }
        "integer" => (value.is_i64(), "an integer"),
        "number" => (value.is_number(), "a number"),
        _ => (value.is_string(), "a string"),
    };
    (!is_right).then_some(expected)
}

/// What must be unique about an item of this list, if anything.
fn list_key(schema: &Value, item: &Value) -> Option<String> {
    if schema["x-kubernetes-list-type"] == "set" {
        return Some(item.to_string());
    }
    let keys = schema["x-kubernetes-list-map-keys"].as_array()?.iter().filter_map(Value::as_str);
    keys.map(|key| Some(format!("{key} {}", item.get(key)?))).collect()
}

fn closest<'a>(name: &str, schema: &'a Value) -> Option<&'a str> {
    let distance = |known: &str| strsim::damerau_levenshtein(&name.to_lowercase(), &known.to_lowercase());
    let known = schema["properties"].as_object()?.keys().map(String::as_str);
    known.min_by_key(|known| distance(known)).filter(|known| distance(known) <= 2)
}

#[cfg(test)]
mod tests {
    use decree_crds::{ConsensusGroup, DecisionEngine};

    use super::*;

    fn assert_supported(schema: &Value) {
        let supported = "type description format nullable default enum pattern required properties items \
            additionalProperties minimum maximum minLength maxLength minItems maxItems maxProperties \
            x-kubernetes-validations x-kubernetes-int-or-string x-kubernetes-list-type x-kubernetes-list-map-keys";
        for (keyword, value) in schema.as_object().unwrap() {
            assert!(supported.split(' ').any(|known| known == keyword), "{keyword} is not checked");
            match keyword.as_str() {
                "properties" => {
                    for property in value.as_object().unwrap().values() {
                        assert_supported(property);
                    }
                }
                "items" | "additionalProperties" => assert_supported(value),
                "pattern" => assert!(Regex::new(value.as_str().unwrap()).is_ok(), "{value}"),
                _ => {}
            }
        }
    }

    #[test]
    fn the_crds_use_only_keywords_that_are_checked() {
        assert_supported(&of::<DecisionEngine>()["properties"]["spec"]);
        assert_supported(&of::<ConsensusGroup>()["properties"]["spec"]);
    }
}
