//! Merges the schemas of a released struct and its additions.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::Extended;

const RULES: &str = "x-kubernetes-validations";

impl<R: JsonSchema, A: JsonSchema> JsonSchema for Extended<R, A> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        R::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut schema = R::json_schema(generator);
        merge(schema.ensure_object(), A::json_schema(generator).as_value());
        schema
    }
}

/// Adds properties and CEL rules. A released field keeps its description, default and other keywords.
fn merge(released: &mut Map<String, Value>, additions: &Value) {
    if let Some(Value::Object(properties)) = released.get_mut("properties") {
        for (name, added) in additions["properties"].as_object().into_iter().flatten() {
            match properties.get_mut(name) {
                Some(Value::Object(property)) => merge(property, added),
                _ => _ = properties.insert(name.clone(), added.clone()),
            }
        }
    }
    if let Some(Value::Object(item)) = released.get_mut("items") {
        merge(item, &additions["items"]);
    }
    if let Value::Array(added) = &additions[RULES]
        && let Value::Array(rules) = released.entry(RULES).or_insert_with(|| json!([]))
    {
        rules.extend_from_slice(added);
    }
}
