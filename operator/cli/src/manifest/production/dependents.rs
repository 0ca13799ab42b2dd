//! Checks objects that suited one pod of a Deployment, but not a StatefulSet of several.

use super::scope::Scope;
use crate::manifest::workload::{items, pod_counts, pod_spec};
use crate::manifest::{Object, references};
use crate::render::finding::Finding;

/// The access modes with which pods on different nodes can mount one claim.
const SHARED_MODES: [&str; 2] = ["ReadOnlyMany", "ReadWriteMany"];

pub(super) fn check(scope: &Scope<'_>, workload: &Object) -> Vec<Finding> {
    let mut findings = stale_references(scope, workload);
    if *pod_counts(workload, &scope.objects).end() > 1 {
        let volumes = items(&pod_spec(workload)["volumes"]);
        let claims =
            volumes.iter().filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
        findings.extend(claims.filter_map(|name| shared_claim(scope, workload, name)));
    }
    findings
}

/// References to the Deployment that a StatefulSet of the same name has replaced.
fn stale_references(scope: &Scope<'_>, workload: &Object) -> Vec<Finding> {
    let name = workload.name();
    if scope.find("Deployment", name).is_some() {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for object in &scope.objects {
        for path in references::to_deployment(&object.value, name) {
            findings.push(Finding::failure(
                "StaleReference",
                format!("{path} of {} refers to Deployment {name}, which does not exist.", object.label()),
                format!("Point it to {}. If it supports only Deployments, delete it.", workload.label()),
            ));
        }
    }
    findings
}

fn shared_claim(scope: &Scope<'_>, workload: &Object, name: &str) -> Option<Finding> {
    let sharing = format!("All pods of {} mount PersistentVolumeClaim {name}", workload.label());
    let fix =
        "Use the access mode ReadOnlyMany or ReadWriteMany, or copy the files into an emptyDir in each pod.";
    let Some(claim) = scope.find("PersistentVolumeClaim", name) else {
        let message = format!("{sharing}, which was not found. Pods on other nodes may be unable to start.");
        return Some(Finding::warning("ClaimUnverified", message, fix));
    };
    let modes = items(&claim.value["spec"]["accessModes"]);
    if modes.iter().any(|mode| SHARED_MODES.iter().any(|shared| mode == shared)) {
        return None;
    }
    let message = format!("{sharing}, which only one node can use. Pods on other nodes cannot start.");
    Some(Finding::failure("ClaimShared", message, fix))
}
