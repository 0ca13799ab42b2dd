//! Converts the files of an earlier state directory as they are loaded. No other module knows those formats.
//!
//! | Format of `decree.json` | Adds |
//! | --- | --- |
//! | 2 | `classes` |
//! | 3 | `import` |
//! | 4 | `wasAlone` and `import.subscriptionsResumed` |
//! | 5 | `unaffected` |
//! | 6 | `generator` |
//! | 7 | No field, but turns on the `defaults` |
//!
//! 0.7.0 derives the defaults from the format, and drops the field `defaults`. A directory without them therefore stays
//! at format 6, so that both releases run it alike.

use serde_json::{Map, Value, json};

pub(super) const FORMAT: u64 = 7;
/// The first format that has every field.
const COMPLETE_FORMAT: u64 = 6;
/// The generator of the releases that stored none.
const UNSTORED_GENERATOR: u32 = 2;

/// Completes the content of `decree.json`. Returns `None` if its format is unknown.
pub(super) fn saved(json: &[u8]) -> Option<Value> {
    let mut saved: Map<String, Value> = serde_json::from_slice(json).ok()?;
    let format = saved.get("format")?.as_u64().filter(|format| (1..=FORMAT).contains(format))?;
    let has_defaults = format > COMPLETE_FORMAT;
    saved.insert("format".into(), format.max(COMPLETE_FORMAT).into());
    saved.entry("generator").or_insert(UNSTORED_GENERATOR.into());
    saved.entry("defaults").or_insert(json!({"compareFiles": has_defaults, "readYourWrites": has_defaults}));
    Some(saved.into())
}

/// Completes the content of `spec.json`, so that every hook names its generator.
pub(super) fn spec(json: &[u8]) -> Option<Value> {
    let mut spec: Value = serde_json::from_slice(json).ok()?;
    for class in spec.get_mut("agents")?.as_array_mut()? {
        if let Some(Value::Object(hook)) = class.pointer_mut("/app/deterministic") {
            hook.entry("generator").or_insert(UNSTORED_GENERATOR.into());
        }
    }
    Some(spec)
}
