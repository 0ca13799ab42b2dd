//! Turns the workload into a StatefulSet whose pods vote, each with a claim for the log. A Deployment cannot give each
//! pod a claim.

use decree_crds::labels;
use serde_json::{Value, json};

use super::input::{Input, remove};
use super::names;
use crate::manifest::Object;
use crate::manifest::workload::{items, named, pod_labels, pod_spec, text};

const STORAGE: &str = "10Gi";

/// Whether the workload is a StatefulSet, or needs a claim in each pod for a volume that the engine names. `engine` is
/// the engine's spec.
pub(super) fn is_needed(workload: &Object, engine: &Value) -> bool {
    let volumes = [&engine["agents"][0]["snapshot"]["volume"], &engine["sidecar"]["volume"]];
    let mut names = volumes.into_iter().filter_map(|volume| volume["name"].as_str());
    let needs_claim = |name: &str| {
        let volume = named(&pod_spec(workload)["volumes"], name);
        volume.is_none_or(|volume| volume["persistentVolumeClaim"].is_object())
    };
    workload.kind() == "StatefulSet" || names.any(needs_claim)
}

/// Call this before the pod template has the engine's labels. `engine` is the engine's spec.
pub(super) fn convert(input: &mut Input, engine: &Value, notes: &mut Vec<String>) {
    notes.extend(migration(input));
    let name = names::stateful_set(input.workload.name());
    if name != input.workload.name() {
        notes.push(format!(
            "The StatefulSet is called {name}, because its name must be short and have no dots."
        ));
    }
    if input.workload.kind() == "Deployment" {
        replace_deployment(input, &name, notes);
    }
    let workload = &mut input.workload.value;
    workload["metadata"]["name"] = json!(name);
    let spec = &mut workload["spec"];
    // After a restart of all pods, the first one has no quorum without the others.
    spec["podManagementPolicy"] = json!("Parallel");
    add_claim(spec, text(&engine["sidecar"]["volume"]["name"]), notes);
}

fn replace_deployment(input: &mut Input, name: &str, notes: &mut Vec<String>) {
    let pod = pod_spec(&input.workload);
    if pod["hostname"].is_string() {
        notes.push(format!("The pods' host names become {name}-0, {name}-1 and so on."));
    }
    // A StatefulSet overwrites its pods' subdomain with this.
    let service_name = pod["subdomain"].as_str().unwrap_or(name).to_owned();
    let has_subdomain = pod["subdomain"].is_string();

    let workload = &mut input.workload.value;
    workload["kind"] = json!("StatefulSet");
    workload["spec"]["serviceName"] = json!(service_name);
    workload["spec"]["selector"]["matchLabels"][labels::ENGINE] = json!(input.name);
    remove(workload, "/spec", &["paused", "progressDeadlineSeconds", "strategy"]);
    remove(workload, "/spec/template/spec", &["hostname", "subdomain"]);
    if !has_subdomain {
        // It had no effect. Now the name could exceed the kernel's 64 characters, and the pod would not start.
        remove(workload, "/spec/template/spec", &["setHostnameAsFQDN"]);
    }
    rename_revision_label(&mut workload["spec"]["template"]["spec"]);
}

/// Spread constraints and the downward API name the label that tells a workload's revisions apart.
fn rename_revision_label(value: &mut Value) {
    let field_path = |label: &str| format!("metadata.labels['{label}']");
    match value {
        Value::String(old) if old == labels::POD_TEMPLATE_HASH => {
            *old = labels::CONTROLLER_REVISION_HASH.into()
        }
        Value::String(old) if *old == field_path(labels::POD_TEMPLATE_HASH) => {
            *old = field_path(labels::CONTROLLER_REVISION_HASH);
        }
        Value::Array(list) => list.iter_mut().for_each(rename_revision_label),
        Value::Object(fields) => {
            for (_, field) in fields.iter_mut().filter(|(key, _)| !["name", "path"].contains(&key.as_str())) {
                rename_revision_label(field);
            }
        }
        _ => {}
    }
}

/// What to do if the workload already runs.
fn migration(input: &Input) -> Vec<String> {
    let namespace = &input.namespace;
    let kind = input.workload.kind();
    let name = input.workload.name();
    if pod_labels(&input.workload)[labels::ENGINE].is_string() {
        return vec![format!(
            "If {kind} {name} already runs without these claims, you must replace it. Its pods may hold the only copy \
             of the log, so check first that the group has dedicated voters. See docs/how-to/raft.md#dedicated-voters."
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

fn add_claim(spec: &mut Value, name: &str, notes: &mut Vec<String>) {
    let mut claims = items(&spec["volumeClaimTemplates"]).to_vec();
    if claims.iter().any(|claim| claim["metadata"]["name"] == name) {
        return;
    }
    claims.push(claim_template(name, &Value::Null));
    spec["volumeClaimTemplates"] = claims.into();
    notes.push(format!("Each pod claims {STORAGE} of the default StorageClass for the log and the snapshots, which suits up to 1 GiB of \
         state. Adjust that in workload.yaml, as in docs/reference/limits.md#sizing."));
}

/// A claim template with the size and StorageClass of `model`, which is a claim's spec or null.
pub(super) fn claim_template(name: &str, model: &Value) -> Value {
    let storage = model.pointer("/resources/requests/storage").cloned().unwrap_or_else(|| json!(STORAGE));
    let mut spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": storage}}});
    // An empty class asks for an existing volume, of which there is only one.
    if !text(&model["storageClassName"]).is_empty() {
        spec["storageClassName"] = model["storageClassName"].clone();
    }
    // The API server adds the type. Without it, Argo CD's server-side apply reports a lasting difference.
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec})
}
