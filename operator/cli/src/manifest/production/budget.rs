//! Checks the user's PodDisruptionBudgets. The operator creates none for a group whose pods already have one.

use serde_json::Value;

use super::class::Class;
use crate::manifest::Object;
use crate::manifest::workload::{is_autoscaler_of, is_managed, selects};
use crate::render::finding::Finding;

/// `spare` is the number of voters that the group can lose.
pub(super) fn check(spare: u64, classes: &[Class<'_>], objects: &[&Object]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for budget in
        objects.iter().filter(|object| object.kind() == "PodDisruptionBudget" && !is_managed(object))
    {
        let name = budget.name();
        let spec = &budget.value["spec"];
        let mut selected = 0_u64;
        let mut others = 0_u64;
        for class in classes {
            for workload in &class.workloads {
                if spec["selector"].is_object() && selects(&spec["selector"], &class.pod_labels(workload)) {
                    selected += most_pods(workload, objects);
                } else {
                    others += most_pods(workload, objects);
                }
            }
        }
        let evictable = evictable(spec, selected) + others;
        if selected > 0 && evictable > spare {
            findings.push(Finding::failure(
                "QuorumUnprotected",
                format!(
                    "PodDisruptionBudget {name} replaces the operator's. A drain can evict {evictable} pods at once, which stops all writes."
                ),
                "Delete it, or make it select all of the engine's pods with maxUnavailable: 1.",
            ));
        }
    }
    findings
}

fn most_pods(workload: &Object, objects: &[&Object]) -> u64 {
    let autoscaler = objects.iter().find(|object| is_autoscaler_of(object, workload));
    let count =
        autoscaler.map_or(&workload.value["spec"]["replicas"], |found| &found.value["spec"]["maxReplicas"]);
    count.as_u64().unwrap_or(1)
}

/// How many of `pods` a budget lets a drain evict. Kubernetes rounds percentages up.
fn evictable(budget: &Value, pods: u64) -> u64 {
    let count = |field: &str| {
        let percent = budget[field].as_str().and_then(|text| text.strip_suffix('%')?.parse::<u64>().ok());
        percent.map(|percent| pods.saturating_mul(percent).div_ceil(100)).or(budget[field].as_u64())
    };
    let beyond_minimum = count("minAvailable").map_or(0, |minimum| pods.saturating_sub(minimum));
    count("maxUnavailable").unwrap_or(beyond_minimum).min(pods)
}
