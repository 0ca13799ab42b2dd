//! Adapts the objects that scale or protect the workload to a StatefulSet of voting pods, and names the others that
//! refer to it.

use serde_json::{Value, json};

use super::input::{Input, remove};
use super::names;
use crate::manifest::workload::{
    KEDA, evictable, is_autoscaler_of, is_rollout_of, pod_counts, rollout_of, selects_only,
};
use crate::manifest::{Object, references};

const MIN_REPLICAS: u64 = 3;

/// Call this while the workload still has its old kind, name and selector.
pub(super) fn convert(input: &mut Input, notes: &mut Vec<String>) {
    absorb_rollouts(input, notes);
    scale(input, notes);
    tighten_budgets(input, notes);
    retarget(input, notes);
    if input.workload.kind() == "Deployment" {
        name_mentions(input, notes);
    }
}

fn is_reference(target: &Value, object: &Object) -> bool {
    target["kind"] == object.kind() && target["name"] == object.name()
}

/// An Argo Rollout with `workloadRef` runs the Deployment's pods in its place, so it has the real number of replicas.
fn absorb_rollouts(input: &mut Input, notes: &mut Vec<String>) {
    let workload = &mut input.workload;
    let rollouts: Vec<_> = input.others.extract_if(.., |object| is_rollout_of(object, workload)).collect();
    for rollout in rollouts {
        workload.value["spec"]["replicas"] = rollout.value["spec"]["replicas"].clone();
        for target in input.others.iter_mut().filter_map(target_mut) {
            if is_reference(target, &rollout) {
                point_to(target, workload.kind(), workload.name());
            }
        }
        notes.push(format!(
            "{} was not copied, because it cannot run a StatefulSet, which takes over its replicas. If it runs, delete \
             it afterward. To release new versions, see docs/how-to/release.md.",
            rollout.title()
        ));
    }
}

/// Keeps enough pods for a quorum.
fn scale(input: &mut Input, notes: &mut Vec<String>) {
    let raise = |count: &mut Value| *count = json!(count.as_u64().unwrap_or(0).max(MIN_REPLICAS));
    raise(&mut input.workload.value["spec"]["replicas"]);
    let mut has_horizontal_autoscaler = false;
    for autoscaler in input.others.iter_mut().filter(|object| is_autoscaler_of(object, &input.workload)) {
        notes.push(format!("{} now keeps at least {MIN_REPLICAS} pods.", autoscaler.label()));
        if autoscaler.kind() == KEDA {
            remove(&mut autoscaler.value, "/spec", &["idleReplicaCount"]);
            raise(&mut autoscaler.value["spec"]["minReplicaCount"]);
            for optional in ["/spec/maxReplicaCount", "/spec/fallback/replicas"] {
                if let Some(count) = autoscaler.value.pointer_mut(optional) {
                    raise(count);
                }
            }
        } else {
            raise(&mut autoscaler.value["spec"]["minReplicas"]);
            raise(&mut autoscaler.value["spec"]["maxReplicas"]);
            has_horizontal_autoscaler = true;
        }
    }
    if has_horizontal_autoscaler {
        // Otherwise each `kubectl apply` would undo its decision.
        remove(&mut input.workload.value, "/spec", &["replicas"]);
    }
}

/// This applies to a Deployment too.
pub(super) fn warn_of_cpu_scaling(input: &Input, notes: &mut Vec<String>) {
    let others: Vec<&Object> = input.others.iter().collect();
    let scaled = rollout_of(&input.workload, &others).unwrap_or(&input.workload);
    for autoscaler in others {
        if is_autoscaler_of(autoscaler, scaled) && scales_on_cpu(autoscaler) {
            notes.push(format!(
                "{} scales on CPU. Every pod applies every write, so more pods lower only the load of reads, and \
                 writes can drive it to its maximum. Scale on the rate of reads, or keep that maximum low.",
                autoscaler.label()
            ));
        }
    }
}

fn scales_on_cpu(autoscaler: &Object) -> bool {
    let spec = &autoscaler.value["spec"];
    let list = |field: &str| spec[field].as_array().map(Vec::as_slice).unwrap_or_default();
    if autoscaler.kind() == KEDA {
        return list("triggers").iter().any(|trigger| trigger["type"] == "cpu");
    }
    let is_cpu =
        |metric: &Value| metric["resource"]["name"] == "cpu" || metric["containerResource"]["name"] == "cpu";
    // Without metrics, as always in `autoscaling/v1`, Kubernetes uses the CPU.
    list("metrics").is_empty() || list("metrics").iter().any(is_cpu)
}

/// A budget that suited independent pods, such as `minAvailable: 1`, lets a drain evict a quorum.
fn tighten_budgets(input: &mut Input, notes: &mut Vec<String>) {
    let most = *pod_counts(&input.workload, &input.others.iter().collect::<Vec<_>>()).end();
    for budget in input.others.iter_mut().filter(|object| object.kind() == "PodDisruptionBudget") {
        let spec = &budget.value["spec"];
        if selects_only(&spec["selector"], &input.workload) && evictable(spec, most) > 1 {
            remove(&mut budget.value, "/spec", &["minAvailable"]);
            budget.value["spec"]["maxUnavailable"] = json!(1);
            notes.push(format!("{} now lets a drain evict only one pod at a time.", budget.label()));
        }
    }
}

fn retarget(input: &mut Input, notes: &mut Vec<String>) {
    let workload = &input.workload;
    let name = names::stateful_set(workload.name());
    for object in &mut input.others {
        let label = object.label();
        let is_scaler = is_autoscaler_of(object, workload);
        if let Some(target) = target_mut(object).filter(|target| is_scaler || is_reference(target, workload))
        {
            point_to(target, "StatefulSet", &name);
            notes.push(format!("{label} now targets the StatefulSet."));
        }
    }
}

/// The reference of an autoscaler, which can also name a StatefulSet. Another kind's `targetRef` may not.
fn target_mut(object: &mut Object) -> Option<&mut Value> {
    let is_vertical = object.kind() == "VerticalPodAutoscaler";
    object.value.pointer_mut(if is_vertical { "/spec/targetRef" } else { "/spec/scaleTargetRef" })
}

fn point_to(target: &mut Value, kind: &str, name: &str) {
    target["kind"] = json!(kind);
    target["name"] = json!(name);
    if let Some(version) = target.get_mut("apiVersion") {
        *version = json!("apps/v1");
    }
}

fn name_mentions(input: &Input, notes: &mut Vec<String>) {
    let name = input.workload.name();
    for object in input.others.iter().chain([&input.workload]) {
        let mut paths = references::to_deployment(&object.value, name);
        paths.extend(references::mentions_of_deployment(&object.value, name));
        if !paths.is_empty() {
            notes.push(format!(
                "{} still refers to Deployment {name}, in {}. Change that to StatefulSet {}.",
                object.title(),
                paths.join(" and "),
                names::stateful_set(name)
            ));
        }
    }
}
