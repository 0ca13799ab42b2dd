//! Fetches the objects that the production checks need.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use anyhow::Result;
use decree_crds::DecisionEngine;
use decree_operator::model::reasons::{self, Group, Trait};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, ResourceExt};
use serde_json::json;

use super::{installation, voters};
use crate::client::agents;
use crate::client::cluster::{Cluster, refusal_code};
use crate::client::health::finding::{Finding, Level, SERVING};
use crate::client::sidecar::status::Status;
use crate::manifest::production::{self, Installation};
use crate::manifest::workload::{KEDA, items, text};
use crate::manifest::{GROUP, Object};

/// The API group, version and kind.
type Kind = (&'static str, &'static str, &'static str);

const POLICY: Kind = ("networking.k8s.io", "v1", "NetworkPolicy");
const OPERATOR_KINDS: [Kind; 2] = [POLICY, ("monitoring.coreos.com", "v1", "PrometheusRule")];
const ENGINE_KINDS: [Kind; 7] = [
    ("decree.dev", "v1alpha1", GROUP),
    ("apps", "v1", "Deployment"),
    ("apps", "v1", "StatefulSet"),
    ("autoscaling", "v2", "HorizontalPodAutoscaler"),
    ("policy", "v1", "PodDisruptionBudget"),
    ("", "v1", "Service"),
    POLICY,
];
/// Lacking the permission to list these is only a warning.
const OPTIONAL_KINDS: [Kind; 5] = [
    ("", "v1", "PersistentVolumeClaim"),
    ("", "v1", "ResourceQuota"),
    ("security.istio.io", "v1", "PeerAuthentication"),
    ("keda.sh", "v1alpha1", KEDA),
    ("argoproj.io", "v1alpha1", "Rollout"),
];

pub(super) async fn operator(cluster: &Cluster, deployment: &Deployment) -> Vec<Finding> {
    let mut findings = production::check_operator(deployment);
    match objects(cluster, &deployment.namespace().unwrap_or_default(), &OPERATOR_KINDS).await {
        Ok(objects) => findings.extend(production::check_operator_namespace(deployment, &objects)),
        Err(error) => findings.push(Finding::unchecked("the operator's policies and alerts", &[], &error)),
    }
    findings
}

/// Adds to the findings about an engine's health.
pub(super) async fn extend(
    cluster: &Cluster,
    engine: &DecisionEngine,
    pods: &[&Pod],
    findings: &mut Vec<Finding>,
) {
    // An engine must not pass for lack of a permission.
    let added = check(cluster, engine, pods).await.unwrap_or_else(|error| {
        vec![Finding {
            level: Level::Failure,
            ..Finding::unchecked("the production settings", &[Group::NotServing, Group::DataAtRisk], &error)
        }]
    });
    merge(findings, added);
}

async fn check(cluster: &Cluster, engine: &DecisionEngine, pods: &[&Pod]) -> Result<Vec<Finding>> {
    let namespace = engine.namespace().unwrap_or_default();
    let mut all = objects(cluster, &namespace, &ENGINE_KINDS).await?;
    let installation = find_installation(cluster).await;
    let operator_namespace = installation.operator_namespace();

    let mut optional = OPTIONAL_KINDS.map(|kind| (namespace.as_str(), kind)).to_vec();
    if operator_namespace != namespace {
        optional.push((operator_namespace, POLICY));
    }
    let mut unchecked = Vec::new();
    for (namespace, kind) in optional {
        match objects(cluster, namespace, &[kind]).await {
            Ok(found) => all.extend(found),
            Err(error) => unchecked.push(Finding::unchecked(
                &format!("the {} objects in {namespace}", kind.2),
                SERVING,
                &error,
            )),
        }
    }
    // Without a namespace's labels, a policy that needs them is reported.
    for name in [namespace.as_str(), operator_namespace] {
        all.extend(get(cluster, ("", "v1", "Namespace"), None, name).await);
    }
    let mut running = Vec::from_iter(uncompared_stores(cluster, engine).await?);
    running.extend(Box::pin(voters::check(cluster, engine, &all, pods)).await);
    production::accept(engine, &mut running);
    Ok([running, production::check(engine, &all, &installation), unchecked].concat())
}

/// Only the running pods know what their volumes hold.
async fn uncompared_stores(cluster: &Cluster, engine: &DecisionEngine) -> Result<Option<Finding>> {
    if engine.spec.agents.iter().all(|agent| agent.app.volume_check.is_none()) {
        return Ok(None);
    }
    let agents = agents::list(cluster, engine).await?;
    let statuses = agents.iter().filter_map(|agent| agent.status.as_ref().ok());
    let stores: BTreeSet<&str> = statuses.flat_map(Status::uncompared_files).map(String::as_str).collect();
    Ok((!stores.is_empty()).then(|| {
        Finding::failure(
            "StoreNotCompared",
            format!("The state check cannot compare {}, so that data can differ unnoticed.", Vec::from_iter(stores).join(", ")),
            "Instead of app.volumeCheck, set app.stateCheck.path to a path that returns the data. If it is not state, list it in app.stateCheckIgnore.",
        )
    }))
}

/// Assumes the chart's defaults for what cannot be read.
async fn find_installation(cluster: &Cluster) -> Installation {
    let operators = installation::operators(cluster).await.unwrap_or_default();
    let mut installation = match operators.first() {
        Some(operator) => Installation::of(operator),
        None => Installation::in_namespace(Installation::USUAL_NAMESPACE),
    };
    let kind = ("discovery.k8s.io", "v1", "EndpointSlice");
    if let Some(slice) = get(cluster, kind, Some("default"), "kubernetes").await {
        installation.api_servers = addresses(&slice);
    }
    if let Some(service) = get(cluster, ("", "v1", "Service"), Some("default"), "kubernetes").await {
        installation.api_service = text(&service.value["spec"]["clusterIP"]).parse().ok();
    }
    installation
}

fn addresses(slice: &Object) -> Vec<SocketAddr> {
    let port = slice.value["ports"][0]["port"].as_u64().and_then(|port| u16::try_from(port).ok());
    let listed = items(&slice.value["endpoints"]).iter().flat_map(|endpoint| items(&endpoint["addresses"]));
    listed.filter_map(|address| Some(SocketAddr::new(text(address).parse().ok()?, port?))).collect()
}

fn merge(findings: &mut Vec<Finding>, added: Vec<Finding>) {
    findings.retain(|old| old.level == Level::Failure || added.iter().all(|new| new.reason != old.reason));
    for finding in findings.iter_mut() {
        if reasons::has(finding.reason(), Trait::FailsProduction) {
            finding.level = Level::Failure;
        }
    }
    findings.extend(added);
}

async fn objects(cluster: &Cluster, namespace: &str, kinds: &[Kind]) -> Result<Vec<Object>> {
    let mut objects = Vec::new();
    for &kind in kinds {
        let resource = resource(kind);
        let api = Api::<DynamicObject>::namespaced_with(cluster.client.clone(), namespace, &resource);
        let list = match cluster.call(api.list(&ListParams::default())).await {
            // The kind's CRD is not installed.
            Err(error) if refusal_code(&error) == Some(404) => continue,
            list => list?,
        };
        objects.extend(list.items.iter().map(|item| object(item, &resource)));
    }
    Ok(objects)
}

/// `None` if the object is missing or cannot be read.
async fn get(cluster: &Cluster, kind: Kind, namespace: Option<&str>, name: &str) -> Option<Object> {
    let resource = resource(kind);
    let client = cluster.client.clone();
    let api: Api<DynamicObject> = match namespace {
        Some(namespace) => Api::namespaced_with(client, namespace, &resource),
        None => Api::all_with(client, &resource),
    };
    Some(object(&cluster.call(api.get(name)).await.ok()?, &resource))
}

fn resource((group, version, kind): Kind) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind))
}

fn object(item: &DynamicObject, resource: &ApiResource) -> Object {
    let mut value = json!(item);
    // The items of a built-in kind's list have no type.
    value["apiVersion"] = json!(resource.api_version);
    value["kind"] = json!(resource.kind);
    Object { source: item.namespace().unwrap_or_default(), value }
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
