//! Predicts whether a workload gets pods: Decree's webhook and the API server must admit them.

use decree_crds::DecisionEngine;
use decree_operator::admission::inject::rejection::Refusal;
use decree_operator::admission::inject::select::{Decision, select};
use decree_operator::admission::inject::sidecar::Sidecar;
use serde_json::json;

use crate::manifest::workload::{MAX_STATEFUL_SET_NAME, items, pod_spec};
use crate::manifest::{Object, built_in};
use crate::render::finding::Finding;

/// The reason of a finding that only a change of the workload's name or pod template resolves.
pub(crate) const PODS_REJECTED: &str = "PodsRejected";

pub(crate) fn check(engine: &DecisionEngine, workload: &Object) -> Option<Finding> {
    let label = workload.label();
    let name = workload.name();
    if workload.kind() == "StatefulSet" && (name.len() > MAX_STATEFUL_SET_NAME || name.contains('.')) {
        return Some(Finding::failure(
            PODS_REJECTED,
            format!("{label} would get no pods, because its name is part of their host names and labels."),
            format!("Choose a name of at most {MAX_STATEFUL_SET_NAME} characters, without dots."),
        ));
    }
    let refusal = refusal(engine, workload)?;
    let reason =
        if matches!(refusal, Refusal::OutlivingVolume { .. }) { "StateOutlivesPod" } else { PODS_REJECTED };
    Some(Finding::failure(
        reason,
        format!("The operator would reject the pods of {label}."),
        refusal.to_string(),
    ))
}

/// Applies the webhook's own rules to a pod of `workload`.
fn refusal(engine: &DecisionEngine, workload: &Object) -> Option<Refusal> {
    let claims = items(&workload.value["spec"]["volumeClaimTemplates"]);
    let claim_names: Vec<_> = claims.iter().map(|claim| &claim["metadata"]["name"]).collect();
    let mut volumes = items(&pod_spec(workload)["volumes"]).to_vec();
    volumes.retain(|volume| !claim_names.contains(&&volume["name"]));
    volumes.extend(
        claim_names.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}})),
    );
    let mut pod = workload.value["spec"]["template"].clone();
    pod["spec"]["volumes"] = volumes.into();
    // The types were checked when the manifests were read, or by the API server.
    let pod = built_in::pod(pod).ok()?;
    let namespace = workload.namespace().unwrap_or_default();
    match select(&pod, namespace, std::slice::from_ref(engine), &Sidecar::new("")) {
        Decision::Refuse(refusal) => Some(refusal),
        _ => None,
    }
}
