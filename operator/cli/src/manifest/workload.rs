//! Queries on workloads, and on the objects that select or scale them.
//!
//! They work on JSON, so that fields of newer Kubernetes versions and other controllers' kinds are kept.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use decree_crds::labels::{FIELD_MANAGER, MANAGED_BY};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt};
use serde_json::Value;

use crate::manifest::Object;

/// The kind of KEDA's autoscaler.
pub(crate) const KEDA: &str = "ScaledObject";
/// The annotation by which common Prometheus configurations find the port to scrape.
/// A pod's label `controller-revision-hash` has the StatefulSet's name and 11 more characters, and holds 63.
pub(crate) const MAX_STATEFUL_SET_NAME: usize = 52;

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

pub(crate) fn items_mut(list: Option<&mut Value>) -> &mut [Value] {
    list.and_then(Value::as_array_mut).map(Vec::as_mut_slice).unwrap_or_default()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A quantity as text. A manifest may have a number instead.
pub(crate) fn quantity(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

pub(crate) fn pod_spec(workload: &Object) -> &Value {
    &workload.value["spec"]["template"]["spec"]
}

pub(crate) fn pod_labels(workload: &Object) -> &Value {
    &workload.value["spec"]["template"]["metadata"]["labels"]
}

pub(crate) fn pod_annotations(workload: &Object) -> &Value {
    &workload.value["spec"]["template"]["metadata"]["annotations"]
}

/// The item of `list` with this name.
pub(crate) fn named<'a>(list: &'a Value, name: &str) -> Option<&'a Value> {
    items(list).iter().find(|item| item["name"] == name)
}

/// Whether a StatefulSet gives each pod its own claim for the volume of this name.
pub(crate) fn has_claim_template(workload: &Object, name: &str) -> bool {
    let templates = items(&workload.value["spec"]["volumeClaimTemplates"]);
    templates.iter().any(|claim| claim["metadata"]["name"] == name)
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

/// Whether a label selector asks for every label by which `workload` selects its own pods. It then selects no other
/// workload's pods, not even those that the manifests lack.
pub(crate) fn selects_only(selector: &Value, workload: &Object) -> bool {
    let own = workload.value["spec"]["selector"]["matchLabels"].as_object().filter(|own| !own.is_empty());
    selects(selector, pod_labels(workload))
        && own.is_some_and(|own| own.iter().all(|(key, value)| selector["matchLabels"][key] == *value))
}

/// Whether `object` sets the number of the workload's pods, as a HorizontalPodAutoscaler or KEDA does.
pub(crate) fn is_autoscaler_of(object: &Object, workload: &Object) -> bool {
    let target = &object.value["spec"]["scaleTargetRef"];
    // KEDA's default kind.
    let kind = target["kind"].as_str().unwrap_or("Deployment");
    [KEDA, "HorizontalPodAutoscaler"].contains(&object.kind())
        && kind == workload.kind()
        && target["name"] == workload.name()
}

/// Whether `object` is an Argo Rollout that runs the workload's pods in its place.
pub(crate) fn is_rollout_of(object: &Object, workload: &Object) -> bool {
    let target = &object.value["spec"]["workloadRef"];
    object.kind() == "Rollout" && target["kind"] == workload.kind() && target["name"] == workload.name()
}

pub(crate) fn rollout_of<'a>(workload: &Object, objects: &[&'a Object]) -> Option<&'a Object> {
    objects.iter().copied().find(|object| is_rollout_of(object, workload))
}

/// The fewest and the most pods that `workload`, or its Argo Rollout, is scaled to.
pub(crate) fn pod_counts(workload: &Object, objects: &[&Object]) -> RangeInclusive<u64> {
    let workload = rollout_of(workload, objects).unwrap_or(workload);
    let autoscalers = objects.iter().filter(|object| is_autoscaler_of(object, workload));
    // A cluster has both KEDA's object and the HorizontalPodAutoscaler that KEDA derives from it.
    let widest = autoscalers
        .map(|autoscaler| autoscaler_range(autoscaler))
        .reduce(|one, other| *one.start().min(other.start())..=*one.end().max(other.end()));
    let replicas = workload.value["spec"]["replicas"].as_u64().unwrap_or(1);
    widest.unwrap_or(replicas..=replicas)
}

fn autoscaler_range(autoscaler: &Object) -> RangeInclusive<u64> {
    let spec = &autoscaler.value["spec"];
    if autoscaler.kind() != KEDA {
        return spec["minReplicas"].as_u64().unwrap_or(1)..=spec["maxReplicas"].as_u64().unwrap_or(1);
    }
    let paused = &autoscaler.value["metadata"]["annotations"]["autoscaling.keda.sh/paused-replicas"];
    let exceptions =
        [spec["idleReplicaCount"].as_u64(), spec["fallback"]["replicas"].as_u64(), text(paused).parse().ok()];
    let fewest =
        exceptions.into_iter().flatten().fold(spec["minReplicaCount"].as_u64().unwrap_or(0), u64::min);
    fewest..=spec["maxReplicaCount"].as_u64().unwrap_or(100)
}

/// How many of `pods` a PodDisruptionBudget's spec lets a drain evict. Kubernetes rounds percentages up.
pub(crate) fn evictable(budget: &Value, pods: u64) -> u64 {
    let count = |field: &str| {
        let percent = budget[field].as_str().and_then(|text| text.strip_suffix('%')?.parse::<u64>().ok());
        percent.map(|percent| pods.saturating_mul(percent).div_ceil(100)).or(budget[field].as_u64())
    };
    let beyond_minimum = count("minAvailable").map_or(0, |minimum| pods.saturating_sub(minimum));
    count("maxUnavailable").unwrap_or(beyond_minimum).min(pods)
}

/// Whether a pod's spec asks the scheduler to keep replicas apart.
pub(crate) fn is_spread(pod: &Value) -> bool {
    let mut anti_affinity = pod["affinity"]["podAntiAffinity"].as_object().into_iter().flatten();
    !items(&pod["topologySpreadConstraints"]).is_empty()
        || anti_affinity.any(|(_, terms)| !items(terms).is_empty())
}
