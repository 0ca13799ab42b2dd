//! Checks the types in the built-in kinds that Decree looks into. Otherwise `replicas: "3"` would count as absent.

use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::autoscaling;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::schemars::JsonSchema;
use k8s_openapi::schemars::generate::SchemaSettings;
use serde_json::Value;

use super::schema::{self, Checker};

struct Kind {
    api_version: &'static str,
    name: &'static str,
    schema: fn() -> Value,
}

const KINDS: [Kind; 8] = [
    kind::<Deployment>(),
    kind::<StatefulSet>(),
    kind::<Service>(),
    kind::<NetworkPolicy>(),
    kind::<PodDisruptionBudget>(),
    kind::<PersistentVolumeClaim>(),
    kind::<autoscaling::v2::HorizontalPodAutoscaler>(),
    kind::<autoscaling::v1::HorizontalPodAutoscaler>(),
];

const fn kind<K: Resource + JsonSchema>() -> Kind {
    Kind { api_version: K::API_VERSION, name: K::KIND, schema: schema_of::<K> }
}

fn schema_of<K: JsonSchema>() -> Value {
    let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
    settings.into_generator().into_root_schema_for::<K>().to_value()
}

/// What the API server would reject in the object's type, or in the types and names of its fields.
pub(super) fn errors(object: &Value) -> Vec<String> {
    let Some(name) = object["kind"].as_str() else { return vec!["kind: is required".into()] };
    if let Some(checker) = check(object) {
        let mut errors = checker.errors;
        if object["metadata"].is_object() && object["metadata"]["name"].is_null() {
            errors.push("metadata.name: is required".into());
        }
        return errors;
    }
    // Knative has a Service, and Calico a NetworkPolicy.
    let group = object["apiVersion"].as_str().and_then(|version| version.split_once('/'));
    let is_custom = group.is_some_and(|(group, _)| group.contains('.') && group != NetworkPolicy::GROUP);
    let meant = KINDS.iter().find(|kind| !is_custom && kind.name.eq_ignore_ascii_case(name));
    match meant {
        Some(kind) if kind.name == name => vec![format!("apiVersion: must be {}", kind.api_version)],
        Some(kind) => vec![format!("kind: must be {}", kind.name)],
        None => Vec::new(),
    }
}

/// The paths of fields that are misplaced, or newer than this version of Decree.
pub(crate) fn unknown_fields(object: &Value) -> Vec<String> {
    check(object).map(|checker| checker.unknown_fields).unwrap_or_default()
}

fn check(object: &Value) -> Option<Checker> {
    let kind =
        KINDS.iter().find(|kind| object["apiVersion"] == kind.api_version && object["kind"] == kind.name)?;
    let mut applied = object.clone();
    applied.as_object_mut()?.remove("status");
    Some(schema::check_built_in(&(kind.schema)(), &mut applied))
}

/// Parses a pod whose quantities may be numbers. Numeric ports of probes become text too.
pub(super) fn pod(mut pod: Value) -> serde_json::Result<Pod> {
    schema::check_built_in(&schema_of::<Pod>(), &mut pod);
    // The Kubernetes client parses text too. `from_value` would compile every type in a pod a second time.
    serde_json::from_str(&pod.to_string())
}
