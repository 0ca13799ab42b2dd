//! Renders the desired Kubernetes objects and Kafka topics for a validated engine. No I/O.

pub mod budget;
pub mod crds;
pub(crate) mod env_defaults;
pub mod group;
pub mod network_policy;
pub mod revoked;
pub mod secret;
pub mod service;
pub mod voters;

use std::collections::BTreeMap;

use decree_crds::{DecisionEngine, labels};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::Resource;
use serde::Serialize;
use serde_json::Value;

use crate::model::spec::Engine;

/// Metadata for an object that the engine owns, and that is garbage collected with it.
pub fn metadata(engine: &Engine, name: &str) -> ObjectMeta {
    let labels = BTreeMap::from([
        (labels::MANAGED_BY.to_owned(), labels::FIELD_MANAGER.to_owned()),
        (labels::ENGINE.to_owned(), engine.name.name.clone()),
    ]);
    // `blockOwnerDeletion` stays unset. Where owner reference permissions are enforced, the API server
    // rejects it for 30 seconds after the CRD is installed.
    let owner = OwnerReference {
        api_version: DecisionEngine::api_version(&()).into_owned(),
        kind: DecisionEngine::kind(&()).into_owned(),
        name: engine.name.name.clone(),
        uid: engine.uid.clone(),
        controller: Some(true),
        block_owner_deletion: None,
    };
    ObjectMeta {
        name: Some(name.to_owned()),
        namespace: Some(engine.name.namespace.clone()),
        labels: Some(labels),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    }
}

/// Whether an object belongs to the engine named `engine`. Matches by label, not UID, so that a recreated
/// engine adopts its predecessor's objects.
pub(crate) fn belongs_to(meta: &ObjectMeta, engine: &str) -> bool {
    let label = |key: &str| meta.labels.as_ref().and_then(|labels| labels.get(key)).map(String::as_str);
    label(labels::MANAGED_BY) == Some(labels::FIELD_MANAGER) && label(labels::ENGINE) == Some(engine)
}

/// Whether `existing` has every field of `desired`. Fields added by others are ignored.
pub(crate) fn is_up_to_date<K: Serialize>(desired: &K, existing: &K) -> bool {
    match (serde_json::to_value(desired), serde_json::to_value(existing)) {
        (Ok(desired), Ok(existing)) => covers(&existing, &desired),
        _ => false,
    }
}

fn covers(existing: &Value, desired: &Value) -> bool {
    match (existing, desired) {
        (Value::Object(existing), Value::Object(desired)) => desired
            .iter()
            .all(|(key, value)| existing.get(key).is_some_and(|existing| covers(existing, value))),
        (Value::Array(existing), Value::Array(desired)) => {
            existing.len() == desired.len()
                && existing.iter().zip(desired).all(|(existing, desired)| covers(existing, desired))
        }
        (existing, desired) => existing == desired,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::covers;

    #[test]
    fn extra_fields_are_ignored_but_missing_or_changed_ones_differ() {
        let existing = json!({"a": 1, "list": [{"x": 1, "defaulted": true}], "more": {}});
        assert!(covers(&existing, &json!({"a": 1, "list": [{"x": 1}]})));
        assert!(!covers(&existing, &json!({"a": 2})));
        assert!(!covers(&existing, &json!({"b": 1})));
        assert!(!covers(&existing, &json!({"list": []})));
    }
}
