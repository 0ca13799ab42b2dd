//! Checks the Kubernetes version, the CRDs, the operator and its webhook.

use anyhow::Result;
use decree_crds::{ConsensusGroup, DecisionEngine};
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, Resource, ResourceExt};

use crate::client::agents;
use crate::client::cluster::{Cluster, refusal_code};
use crate::client::health::finding::{Finding, SERVING};

/// The first release in which native sidecars are on by default.
const MIN_MINOR_VERSION: u32 = 29;
const OPERATOR_LABELS: &str = "app.kubernetes.io/name=decree,app.kubernetes.io/component=operator";
const INSTALL: &str = "Install Decree as in docs/how-to/install.md.";
const OPERATOR_DOWN: &str =
    "Running agents keep serving, but new ones are rejected and conditions are out of date.";

/// Fails only if the cluster is unreachable.
pub(super) async fn check(cluster: &Cluster) -> Result<Vec<Finding>> {
    let version = cluster.call(cluster.client.apiserver_version()).await?;
    let minor = version.minor.trim_end_matches('+').parse().unwrap_or(u32::MAX);
    let name = version.git_version;
    let version = if minor >= MIN_MINOR_VERSION {
        Finding::ok(format!("Kubernetes {name} is supported."))
    } else {
        let fix = format!("Upgrade the cluster to 1.{MIN_MINOR_VERSION} or later.");
        Finding::failure("KubernetesTooOld", format!("Kubernetes {name} has no native sidecars."), fix)
    };
    let results = [
        ("the CRDs", crds(cluster).await),
        ("the operator", operator(cluster).await),
        ("the webhook", webhook(cluster).await),
    ];
    let findings = results
        .map(|(what, result)| result.unwrap_or_else(|error| Finding::unchecked(what, SERVING, &error)));
    Ok([version].into_iter().chain(findings).collect())
}

async fn crds(cluster: &Cluster) -> Result<Finding> {
    let served = match cluster
        .call(cluster.client.list_api_group_resources(&DecisionEngine::api_version(&())))
        .await
    {
        Err(error) if refusal_code(&error) == Some(404) => Vec::new(),
        served => served?.resources,
    };
    let mut kinds = [DecisionEngine::kind(&()), ConsensusGroup::kind(&())].into_iter();
    Ok(match kinds.find(|kind| served.iter().all(|resource| resource.kind != *kind)) {
        Some(kind) => {
            Finding::failure("CrdMissing", format!("The cluster does not know the kind {kind}."), INSTALL)
        }
        None => Finding::ok("The CRDs are installed."),
    })
}

/// The Deployments that run an operator.
pub(super) async fn operators(cluster: &Cluster) -> Result<Vec<Deployment>> {
    let selector = ListParams::default().labels(OPERATOR_LABELS);
    Ok(cluster.call(Api::<Deployment>::all(cluster.client.clone()).list(&selector)).await?.items)
}

async fn operator(cluster: &Cluster) -> Result<Finding> {
    let selector = ListParams::default().labels(OPERATOR_LABELS);
    let deployments = operators(cluster).await?;
    let Some(deployment) = deployments.first() else {
        return Ok(Finding::failure("OperatorMissing", "No Deployment runs the operator.", INSTALL));
    };
    let namespace = deployment.namespace().unwrap_or_default();
    let name = deployment.name_any();
    let wanted = deployment.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1).unsigned_abs() as usize;
    if wanted == 0 {
        let message = format!("Deployment {namespace}/{name} is scaled to zero. {OPERATOR_DOWN}");
        let fix = format!("kubectl -n {namespace} scale deployment {name} --replicas=2");
        return Ok(Finding::failure("OperatorStopped", message, fix));
    }
    let pods = cluster.call(cluster.api::<Pod>(&namespace).list(&selector)).await?.items;
    let (ready, unready): (Vec<_>, Vec<_>) = pods.iter().partition(|pod| agents::is_ready(pod));
    let summary = format!(
        "{} of {wanted} replicas of the operator {namespace}/{name} are ready.",
        ready.len().min(wanted)
    );
    if ready.len() >= wanted {
        return Ok(Finding::ok(summary));
    }
    let (cause, fix) = match unready.first().map(|pod| (pod.name_any(), agents::waiting_reason(pod))) {
        Some((pod, reason)) => (
            format!("Pod {pod} is not ready ({reason})."),
            format!(
                "Find the cause with `kubectl -n {namespace} describe pod {pod}` and `kubectl -n {namespace} logs {pod}`."
            ),
        ),
        None => (
            "Its pods are missing.".into(),
            format!("Find the cause with `kubectl -n {namespace} get events`."),
        ),
    };
    Ok(if ready.is_empty() {
        Finding::failure("OperatorNotReady", format!("{summary} {cause} {OPERATOR_DOWN}"), fix)
    } else {
        Finding::warning("OperatorNotReady", format!("{summary} {cause}"), fix)
    })
}

async fn webhook(cluster: &Cluster) -> Result<Finding> {
    let api = Api::<MutatingWebhookConfiguration>::all(cluster.client.clone());
    let configurations = cluster.call(api.list(&ListParams::default().labels(OPERATOR_LABELS))).await?;
    let webhook =
        configurations.iter().flat_map(|configuration| configuration.webhooks.iter().flatten()).next();
    Ok(match webhook.map(|webhook| &webhook.client_config.ca_bundle) {
        None => Finding::failure("WebhookMissing", "No webhook injects the sidecar into new pods.", INSTALL),
        Some(Some(bundle)) if !bundle.0.is_empty() => Finding::ok("The injection webhook is registered."),
        Some(_) => Finding::failure(
            "WebhookUntrusted",
            "The webhook has no CA bundle, so new agents are rejected.",
            "Start the operator, which sets it. Make sure that no GitOps tool removes it again.",
        ),
    })
}
