//! Fetches the objects that the production checks need.

use anyhow::Result;
use decree_crds::DecisionEngine;
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::client::cluster::{Cluster, refusal_code};
use crate::client::health::finding::{Finding, Level};
use crate::manifest::{GROUP, Object, production};

/// The API group, version and kind.
type Kind = (&'static str, &'static str, &'static str);

const OPERATOR_KINDS: [Kind; 2] =
    [("networking.k8s.io", "v1", "NetworkPolicy"), ("monitoring.coreos.com", "v1", "PrometheusRule")];
const ENGINE_KINDS: [Kind; 7] = [
    ("decree.dev", "v1alpha1", GROUP),
    ("apps", "v1", "Deployment"),
    ("apps", "v1", "StatefulSet"),
    ("autoscaling", "v2", "HorizontalPodAutoscaler"),
    ("policy", "v1", "PodDisruptionBudget"),
    ("", "v1", "Service"),
    ("networking.k8s.io", "v1", "NetworkPolicy"),
];

/// Warnings that mean that the running pods may lack settings which the spec has.
const NOT_IN_EFFECT: [&str; 4] = ["Paused", "PodsOutdated", "ProtocolLevelPending", "SidecarsOutdated"];

pub(super) async fn operator(cluster: &Cluster, deployment: &Deployment) -> Vec<Finding> {
    let mut findings = production::check_operator(deployment);
    match objects(cluster, &deployment.namespace().unwrap_or_default(), &OPERATOR_KINDS).await {
        Ok(objects) => findings.extend(production::check_operator_namespace(deployment, &objects)),
        Err(error) => findings.push(Finding::unchecked("the operator's policies and alerts", &error)),
    }
    findings
}

/// Adds to the findings about an engine's health.
pub(super) async fn extend(cluster: &Cluster, engine: &DecisionEngine, findings: &mut Vec<Finding>) {
    let added = match objects(cluster, &engine.namespace().unwrap_or_default(), &ENGINE_KINDS).await {
        Ok(objects) => production::check(engine, &objects),
        // An engine must not pass for lack of a permission.
        Err(error) => {
            vec![Finding { level: Level::Failure, ..Finding::unchecked("the production settings", &error) }]
        }
    };
    merge(findings, added);
}

fn merge(findings: &mut Vec<Finding>, added: Vec<Finding>) {
    findings.retain(|old| old.level == Level::Failure || added.iter().all(|new| new.reason != old.reason));
    for finding in findings.iter_mut() {
        if finding.reason.as_deref().is_some_and(|reason| NOT_IN_EFFECT.contains(&reason)) {
            finding.level = Level::Failure;
        }
    }
    findings.extend(added);
}

async fn objects(cluster: &Cluster, namespace: &str, kinds: &[Kind]) -> Result<Vec<Object>> {
    let mut objects = Vec::new();
    for &(group, version, kind) in kinds {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        let api = Api::<DynamicObject>::namespaced_with(cluster.client.clone(), namespace, &resource);
        let list = match cluster.call(api.list(&ListParams::default())).await {
            // The kind's CRD is not installed.
            Err(error) if refusal_code(&error) == Some(404) => continue,
            list => list?,
        };
        for item in list.items {
            let mut value = serde_json::to_value(item)?;
            // The items of a built-in kind's list have no type.
            value["apiVersion"] = json!(resource.api_version);
            value["kind"] = json!(kind);
            objects.push(Object { source: namespace.to_owned(), value });
        }
    }
    Ok(objects)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outdated_pods_fail_and_no_reason_is_repeated() {
        let mut findings =
            ["PodsOutdated", "Bypassed", "Changing"].map(|reason| Finding::warning(reason, "", "")).to_vec();
        merge(&mut findings, vec![Finding::failure("Bypassed", "", "")]);
        let levels: Vec<_> = findings.iter().map(|finding| finding.level).collect();
        assert_eq!(levels, [Level::Failure, Level::Warning, Level::Failure]);
    }
}
