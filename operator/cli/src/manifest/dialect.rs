//! Translates between kubectl's YAML 1.1 and the YAML 1.2 of our parser, for kinds whose schema is unknown.

use anyhow::Result;
use serde_json::Value;

use super::schema::yaml_1_1_boolean;

/// The common ones.
const BOOLEAN_FIELDS: &str = "allowPrivilegeEscalation automountServiceAccountToken enableServiceLinks hostNetwork \
    optional privileged publishNotReadyAddresses readOnly readOnlyRootFilesystem runAsNonRoot stdin tty \
    hostPID shareProcessNamespace compact idempotent isolate orderForms paused record useProxy";
/// A prefix that makes the serializer quote a string, which it has no option for.
const QUOTE: &str = "@decree-quote@";

/// Gives file modes such as `0400`, booleans such as `yes` and quantities the types that the API server stores.
pub(super) fn normalize(spec: &mut Value) {
    for item in spec.as_array_mut().into_iter().flatten() {
        normalize(item);
    }
    for (key, value) in spec.as_object_mut().into_iter().flatten() {
        match key.as_str() {
            "metadata" | "selector" | "matchLabels" | "nodeSelector" | "volumeAttributes" => {}
            "defaultMode" | "mode" => {
                if let Some(mode) =
                    value.as_str().and_then(|text| u32::from_str_radix(text.strip_prefix('0')?, 8).ok())
                {
                    *value = mode.into();
                }
            }
            "limits" | "requests" => {
                for (_, amount) in value.as_object_mut().into_iter().flatten() {
                    quantity(amount);
                }
            }
            "divisor" | "sizeLimit" => quantity(value),
            name => match value.as_str().and_then(yaml_1_1_boolean) {
                Some(boolean) if BOOLEAN_FIELDS.split(' ').any(|known| known == name) => {
                    *value = boolean.into()
                }
                _ => normalize(value),
            },
        }
    }
}

fn quantity(value: &mut Value) {
    if value.is_number() {
        *value = value.to_string().into();
    }
}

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
    if may_be_number || yaml_1_1_boolean(text).is_some() { format!("{QUOTE}{text}") } else { text.to_owned() }
}
