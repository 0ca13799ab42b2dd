//! Turns the workload into a StatefulSet of agents. A Deployment cannot give each pod a volume that outlives it.

use decree_crds::labels;
use serde_json::{Value, json};

use super::engine::set_default;
use super::input::{Input, remove};
use super::options::Options;
use crate::manifest::workload::{is_autoscaler_of, is_spread, items, pod_labels, text};

const MIN_REPLICAS: u64 = 3;
const STORAGE: &str = "10Gi";

/// `engine` is the engine's spec.
pub(super) fn convert(input: &mut Input, engine: &Value, options: &Options, notes: &mut Vec<String>) {
    notes.extend(migration(input));
    scale(input);
    retarget(input, notes);
    let name = input.workload.name().to_owned();
    let workload = &mut input.workload.value;
    if workload["kind"] == "Deployment" {
        workload["apiVersion"] = json!("apps/v1");
        workload["kind"] = json!("StatefulSet");
        remove(workload, "/spec", &["paused", "progressDeadlineSeconds", "strategy"]);
        workload["spec"]["serviceName"] = json!(name);
        workload["spec"]["selector"]["matchLabels"][labels::ENGINE] = json!(input.name);
    }
    let spec = &mut workload["spec"];
    // After a restart of all pods, the first one has no quorum without the others.
    spec["podManagementPolicy"] = json!("Parallel");
    spec["template"]["metadata"]["labels"][labels::ENGINE] = json!(input.name);
    spec["template"]["metadata"]["labels"][labels::CLASS] = engine["agents"][0]["class"].clone();
    add_claim(spec, text(&engine["sidecar"]["volume"]["name"]), notes);

    let pod = &mut spec["template"]["spec"];
    if !is_spread(pod) {
        // Not mandatory, because a pod can run only where its volume is.
        let terms = ["kubernetes.io/hostname", "topology.kubernetes.io/zone"].map(|key| {
            let term =
                json!({"topologyKey": key, "labelSelector": {"matchLabels": {(labels::ENGINE): input.name}}});
            json!({"weight": 100, "podAffinityTerm": term})
        });
        pod["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] = json!(terms);
    }
    if options.restricted {
        restrict(pod);
    }
}

/// What to do if the workload already runs.
fn migration(input: &Input) -> Vec<String> {
    let namespace = &input.namespace;
    let kind = input.workload.kind();
    let name = input.workload.name();
    if pod_labels(&input.workload)[labels::ENGINE].is_string() {
        return vec![format!(
            "If {kind} {name} already runs, its pods hold the log. Do not delete it: follow \
             docs/how-to/raft.md#move-to-persistent-volumes, and give the new pods their own labels."
        )];
    }
    let replacement = if kind == "Deployment" {
        format!(
            "A StatefulSet replaces the Deployment. If that runs, delete it afterward: `kubectl -n {namespace} delete deployment {name}`."
        )
    } else {
        format!(
            "If StatefulSet {name} already runs, you must re-create it, because its claim templates are immutable."
        )
    };
    vec![
        "The pods start empty. To keep existing data, add `import: {}` to the engine's spec, which you cannot do \
         later. docs/how-to/adopt.md shows how to import it."
            .into(),
        replacement,
    ]
}

fn scale(input: &mut Input) {
    let raise = |count: &mut Value| *count = json!(count.as_u64().unwrap_or(0).max(MIN_REPLICAS));
    match input.others.iter_mut().find(|object| is_autoscaler_of(object, &input.workload)) {
        Some(autoscaler) => {
            let spec = &mut autoscaler.value["spec"];
            spec["scaleTargetRef"]["kind"] = json!("StatefulSet");
            raise(&mut spec["minReplicas"]);
            raise(&mut spec["maxReplicas"]);
            remove(&mut input.workload.value, "/spec", &["replicas"]);
        }
        None => raise(&mut input.workload.value["spec"]["replicas"]),
    }
}

/// Points other autoscalers, such as KEDA and the vertical one, at the StatefulSet.
fn retarget(input: &mut Input, notes: &mut Vec<String>) {
    for object in &mut input.others {
        for pointer in ["/spec/scaleTargetRef", "/spec/targetRef"] {
            // KEDA's default kind is Deployment.
            if let Some(target) = object.value.pointer_mut(pointer)
                && target["name"] == input.workload.name()
                && target["kind"].as_str().is_none_or(|kind| kind == "Deployment")
            {
                target["kind"] = json!("StatefulSet");
                let title = object.title();
                notes.push(format!("{title} now targets the StatefulSet. It must keep {MIN_REPLICAS} pods."));
            }
        }
    }
}

fn add_claim(spec: &mut Value, name: &str, notes: &mut Vec<String>) {
    let mut claims = items(&spec["volumeClaimTemplates"]).to_vec();
    if claims.iter().any(|claim| claim["metadata"]["name"] == name) {
        return;
    }
    claims.push(json!({
        "metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": STORAGE}}},
    }));
    spec["volumeClaimTemplates"] = claims.into();
    notes.push(format!("Each pod claims {STORAGE} of the default StorageClass for the log and the snapshots. Adjust that in workload.yaml."));
}

/// Keeps every value that the manifest sets.
fn restrict(pod: &mut Value) {
    set_default(&mut pod["securityContext"]["runAsNonRoot"], json!(true));
    set_default(&mut pod["securityContext"]["seccompProfile"], json!({"type": "RuntimeDefault"}));
    for list in ["initContainers", "containers"] {
        for container in pod.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            set_default(&mut container["securityContext"]["allowPrivilegeEscalation"], json!(false));
            set_default(&mut container["securityContext"]["capabilities"]["drop"], json!(["ALL"]));
        }
    }
}
