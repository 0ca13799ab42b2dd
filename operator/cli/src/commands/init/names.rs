//! Derives valid names from the workload's. A Deployment's name may have 253 characters and dots, which few others may.

use sha2::{Digest, Sha256};

use crate::manifest::Object;
use crate::manifest::workload::{MAX_STATEFUL_SET_NAME, items, pod_spec};

/// The limit in the engine's CRD.
const MAX_ENGINE_NAME: usize = 40;

pub(super) fn engine(workload: &str) -> String {
    dns_label(workload, MAX_ENGINE_NAME)
}

pub(super) fn stateful_set(workload: &str) -> String {
    dns_label(workload, MAX_STATEFUL_SET_NAME)
}

/// The Service that the operator creates. One with the workload's own name may exist in the cluster.
pub(super) fn service(engine: &str) -> String {
    let starts_with_letter = engine.starts_with(|first: char| first.is_ascii_lowercase());
    if starts_with_letter { format!("{engine}-decree") } else { format!("app-{engine}-decree") }
}

/// A claim template silently replaces the pod's volume of the same name.
pub(super) fn log_volume(workload: &Object) -> String {
    let volumes = items(&pod_spec(workload)["volumes"]).iter().map(|volume| &volume["name"]);
    let claims =
        items(&workload.value["spec"]["volumeClaimTemplates"]).iter().map(|claim| &claim["metadata"]["name"]);
    let taken: Vec<_> = volumes.chain(claims).collect();
    let mut name = "decree".to_owned();
    while taken.iter().any(|other| **other == name) {
        name.push_str("-log");
    }
    name
}

/// A shortened name ends in a hash, so that two workloads with a long common prefix do not share an engine.
fn dns_label(name: &str, max_length: usize) -> String {
    let label = name.replace('.', "-");
    if label.len() <= max_length {
        return label;
    }
    let hash = Sha256::digest(name);
    let suffix = format!("-{:02x}{:02x}{:02x}", hash[0], hash[1], hash[2]);
    let start: String = label.chars().take(max_length - suffix.len()).collect();
    format!("{}{suffix}", start.trim_end_matches('-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_stay_distinct() {
        let [first, second] = ["api", "worker"].map(|end| engine(&format!("{}.{end}", "a".repeat(60))));
        assert_eq!((first.len(), second.len()), (40, 40));
        assert_ne!(first, second);
        assert_eq!(stateful_set("api.v2"), "api-v2");
    }
}
