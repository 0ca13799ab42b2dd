//! Checks the user's PodDisruptionBudgets. The operator creates none for a group whose pods already have one.

use super::class::Class;
use crate::manifest::Object;
use crate::manifest::workload::{evictable, is_managed, pod_counts, selects};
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
                let most = *pod_counts(workload, objects).end();
                if spec["selector"].is_object() && selects(&spec["selector"], &class.pod_labels(workload)) {
                    selected += most;
                } else {
                    others += most;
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
