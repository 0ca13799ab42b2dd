//! Queries on workloads, Services and NetworkPolicies.
//!
//! They work on JSON, so that fields of newer Kubernetes versions and other controllers' kinds are kept.

use std::collections::BTreeMap;

use decree_crds::labels::{FIELD_MANAGER, MANAGED_BY};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt};
use serde_json::Value;

use crate::manifest::Object;

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn pod_spec(workload: &Object) -> &Value {
    &workload.value["spec"]["template"]["spec"]
}

pub(crate) fn pod_labels(workload: &Object) -> &Value {
    &workload.value["spec"]["template"]["metadata"]["labels"]
}

/// The item of `list` with this name.
pub(crate) fn named<'a>(list: &'a Value, name: &str) -> Option<&'a Value> {
    items(list).iter().find(|item| item["name"] == name)
}

/// Whether a port of a container, a Service or a policy is a TCP port.
pub(crate) fn is_tcp(port: &Value) -> bool {
    port["protocol"].as_str().is_none_or(|protocol| protocol == "TCP")
}

/// Resolves a port's number or name in a container.
pub(crate) fn port_number(container: &Value, port: &Value) -> Option<i64> {
    port.as_i64().or_else(|| named(&container["ports"], port.as_str()?)?["containerPort"].as_i64())
}

/// The number or name to which a Service's port leads.
pub(crate) fn target_port(port: &Value) -> &Value {
    if port["targetPort"].is_null() || port["targetPort"] == 0 { &port["port"] } else { &port["targetPort"] }
}

/// Whether `object` is a Service that selects pods with these labels.
pub(crate) fn is_service_of(object: &Object, labels: &Value) -> bool {
    let selector = object.value["spec"]["selector"].as_object().filter(|selector| !selector.is_empty());
    object.kind() == "Service"
        && selector.is_some_and(|selector| selector.iter().all(|(key, value)| labels[key] == *value))
}

/// Whether a label selector matches these labels. Null matches all.
pub(crate) fn selects(selector: &Value, labels: &Value) -> bool {
    let labels = labels.as_object().into_iter().flatten();
    let labels: BTreeMap<String, String> =
        labels.map(|(key, value)| (key.clone(), text(value).to_owned())).collect();
    let selector = serde_json::from_value::<Option<LabelSelector>>(selector.clone()).ok();
    let selector = selector.and_then(|selector| Selector::try_from(selector.unwrap_or_default()).ok());
    selector.is_some_and(|selector| selector.matches(&labels))
}

/// Whether the operator created `object`.
pub(crate) fn is_managed(object: &Object) -> bool {
    object.value["metadata"]["labels"][MANAGED_BY] == FIELD_MANAGER
}

pub(crate) fn is_autoscaler_of(object: &Object, workload: &Object) -> bool {
    let target = &object.value["spec"]["scaleTargetRef"];
    object.kind() == "HorizontalPodAutoscaler"
        && target["kind"] == workload.kind()
        && target["name"] == workload.name()
}

/// Whether a pod's spec asks the scheduler to keep replicas apart.
pub(crate) fn is_spread(pod: &Value) -> bool {
    let mut anti_affinity = pod["affinity"]["podAntiAffinity"].as_object().into_iter().flatten();
    !items(&pod["topologySpreadConstraints"]).is_empty()
        || anti_affinity.any(|(_, terms)| !items(terms).is_empty())
}
