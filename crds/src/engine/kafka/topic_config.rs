//! Topic settings, whose values may be unquoted numbers as in other Kafka operators.

use std::collections::BTreeMap;

#[cfg(not(decree_quickstart))]
use schemars::{Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// A map whose values are strings or integers.
#[cfg(not(decree_quickstart))]
pub(super) fn schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 64,
        "additionalProperties": {"x-kubernetes-int-or-string": true},
    })
}

/// Reads topic settings, converting each value to text.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let values = BTreeMap::<String, Value>::deserialize(deserializer)?;
    Ok(values.into_iter().map(|(key, value)| (key, text(value))).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn topic_settings_may_be_numbers() {
        let read = deserialize(json!({"segment.bytes": 268_435_456, "compression.type": "zstd"})).unwrap();
        assert_eq!(
            (read["segment.bytes"].as_str(), read["compression.type"].as_str()),
            ("268435456", "zstd")
        );
    }
}
