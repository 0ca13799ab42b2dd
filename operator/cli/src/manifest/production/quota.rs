//! Checks that the ResourceQuotas leave room for the claims of the dedicated voters.

use decree_crds::labels;
use decree_operator::model::quantity::bytes;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;
use serde_json::Value;

use super::scope::Scope;
use super::voters::Voters;
use crate::manifest::workload::{items, quantity};
use crate::render::finding::Finding;

/// Separates a StorageClass from the resource, in a limit for that class.
const CLASS_SEPARATOR: &str = ".storageclass.storage.k8s.io/";

pub(super) fn check(scope: &Scope<'_>, voters: &Voters) -> Vec<Finding> {
    let mut findings = Vec::new();
    for quota in scope.objects.iter().filter(|object| object.kind() == "ResourceQuota") {
        let spec = &quota.value["spec"];
        // It may not apply to these claims.
        if !items(&spec["scopes"]).is_empty() || spec["scopeSelector"].is_object() {
            continue;
        }
        for (resource, limit) in spec["hard"].as_object().into_iter().flatten() {
            if let Some(limit) = amount(limit)
                && let Some(needed) = needed(scope, voters, resource)
                && needed > limit
            {
                findings.push(Finding::failure(
                    "QuotaTooSmall",
                    format!(
                        "{resource} of {} leaves no room for the voters' claims, which are {} of {}.",
                        quota.label(),
                        voters.count,
                        voters.size
                    ),
                    "Raise that limit, or delete claims that you no longer need.",
                ));
            }
        }
    }
    findings
}

/// How much of a quota's resource the voters and the other claims take. `None` if the voters take none.
fn needed(scope: &Scope<'_>, voters: &Voters, resource: &str) -> Option<u64> {
    let (class, resource) = match resource.split_once(CLASS_SEPARATOR) {
        Some((class, resource)) if voters.storage_class.as_deref() == Some(class) => (Some(class), resource),
        Some(_) => return None,
        None => (None, resource),
    };
    let sizes = other_sizes(scope, class);
    match resource {
        "persistentvolumeclaims" | "count/persistentvolumeclaims" => {
            Some(voters.count.saturating_add(u64::try_from(sizes.len()).ok()?))
        }
        "requests.storage" => {
            let of_voters = bytes(&Quantity(voters.size.clone()))?.saturating_mul(voters.count);
            Some(sizes.into_iter().fold(of_voters, u64::saturating_add))
        }
        _ => None,
    }
}

/// The size of each claim that is not a voter's, in one StorageClass or in all.
fn other_sizes(scope: &Scope<'_>, class: Option<&str>) -> Vec<u64> {
    let engine = scope.engine.name_any();
    let mut sizes = Vec::new();
    for claim in scope.objects.iter().filter(|object| object.kind() == "PersistentVolumeClaim") {
        let spec = &claim.value["spec"];
        let is_of_voter = claim.value["metadata"]["labels"][labels::VOTER] == engine.as_str();
        if !is_of_voter && class.is_none_or(|class| spec["storageClassName"] == class) {
            sizes.push(amount(&spec["resources"]["requests"]["storage"]).unwrap_or(0));
        }
    }
    sizes
}

fn amount(value: &Value) -> Option<u64> {
    bytes(&Quantity(quantity(value)?))
}
