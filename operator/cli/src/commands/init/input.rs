//! Chooses the workload among the manifests, and removes what a cluster has added to them.

use anyhow::{Context, Result, anyhow, bail, ensure};
use decree_crds::labels;
use k8s_openapi::api::apps::v1::DeploymentSpec;
use serde_json::Value;

use super::options::Options;
use crate::manifest::workload::{items, pod_labels};
use crate::manifest::{self, ENGINE, Object, SECRET};

const SERVER_METADATA: [&str; 6] =
    ["creationTimestamp", "generation", "managedFields", "resourceVersion", "selfLink", "uid"];
const SERVER_ANNOTATIONS: [&str; 2] =
    ["deployment.kubernetes.io/revision", "kubectl.kubernetes.io/last-applied-configuration"];

pub(super) struct Input {
    pub(super) namespace: String,
    /// The engine's name.
    pub(super) name: String,
    /// Its selector and pod template have the right types, so they can be indexed for writing.
    pub(super) workload: Object,
    /// A valid engine with a group and one class, or null.
    pub(super) engine: Value,
    pub(super) others: Vec<Object>,
}

impl Input {
    pub(super) fn read(namespace: Option<&str>, options: &Options, notes: &mut Vec<String>) -> Result<Self> {
        let mut others = manifest::load_all(&options.filename)?;
        others.retain(|object| {
            object.kind() != "Kustomization" && items(&object.value["metadata"]["ownerReferences"]).is_empty()
        });
        for object in &mut others {
            clean(&mut object.value);
        }
        // kubectl would run each one at once, even one that is meant for the release's deletion.
        for hook in others.extract_if(.., |object| is_hook_for_later(object)) {
            notes.push(format!("{} was not copied, because it is a Helm hook.", hook.title()));
        }
        let workload = take_workload(&mut others, options.workload.as_deref())?;
        ensure!(workload.may_be_in(namespace), "{} is in another namespace than -n says", workload.title());
        let namespace = namespace.or(workload.value["metadata"]["namespace"].as_str());
        if namespace.is_none() {
            notes.push(
                "The manifests name no namespace, so it is default. For another, run this again with -n."
                    .into(),
            );
        }
        let namespace = namespace.unwrap_or("default").to_owned();
        for object in
            others.extract_if(.., |object| object.kind() == SECRET || !object.may_be_in(Some(&namespace)))
        {
            notes.push(format!("{} was not copied. Apply it separately.", object.title()));
        }

        let label = pod_labels(&workload)[labels::ENGINE].as_str();
        let wanted = options.engine.as_deref().or(label);
        ensure!(
            label.is_none() || label == wanted,
            "{} belongs to another engine than --engine says",
            workload.title()
        );
        let engine = take_engine(&mut others, wanted)?;
        if engine.is_null()
            && let Some(label) = label
        {
            bail!(
                "{} already belongs to engine {label}. Add that engine and its group with -f.",
                workload.title()
            );
        }
        let name = wanted.or(engine["metadata"]["name"].as_str()).unwrap_or(workload.name()).to_owned();
        Ok(Self { namespace, name, workload, engine, others })
    }
}

/// Whether `object` is a Helm hook that `helm install` does not create.
fn is_hook_for_later(object: &Object) -> bool {
    let events = object.value["metadata"]["annotations"]["helm.sh/hook"].as_str();
    events.is_some_and(|events| !events.contains("-install"))
}

/// Parses text, as the Kubernetes client does. `from_value` would compile every type in a pod spec a second time.
fn check_types(spec: &Value) -> Result<()> {
    let Err(error) = serde_json::from_str::<DeploymentSpec>(&spec.to_string()) else { return Ok(()) };
    // The location is not one in the user's file.
    let location = format!(" at line {} column {}", error.line(), error.column());
    let message = error.to_string();
    bail!("{}", message.trim_end_matches(location.as_str()))
}

fn take_workload(objects: &mut Vec<Object>, wanted: Option<&str>) -> Result<Object> {
    let is_workload = |object: &Object| ["Deployment", "StatefulSet"].contains(&object.kind());
    let names =
        objects.iter().filter(|object| is_workload(object)).map(Object::name).collect::<Vec<_>>().join(", ");
    ensure!(!names.is_empty(), "the manifests contain no Deployment or StatefulSet");
    let found: Vec<_> = objects
        .extract_if(.., |object| is_workload(object) && wanted.is_none_or(|name| name == object.name()))
        .collect();
    let Ok([workload]) = <[Object; 1]>::try_from(found) else { bail!("choose one with --workload: {names}") };
    // A StatefulSet has the same selector and template.
    check_types(&workload.value["spec"]).with_context(|| format!("{} is invalid", workload.title()))?;
    Ok(workload)
}

fn take_engine(objects: &mut Vec<Object>, wanted: Option<&str>) -> Result<Value> {
    let mut found = objects
        .extract_if(.., |object| object.kind() == ENGINE && wanted.is_none_or(|name| name == object.name()));
    let Some(object) = found.next() else { return Ok(Value::Null) };
    ensure!(found.next().is_none(), "the manifests have several engines. Choose one with --engine.");
    let title = object.title();
    let spec =
        object.engine().map_err(|errors| anyhow!("{title} is invalid:\n  {}", errors.join("\n  ")))?.spec;
    ensure!(
        spec.consensus_group.is_some() && spec.agents.len() == 1,
        "{title} must have a consensusGroup and one class. For other engines, follow `decree validate --production`."
    );
    Ok(object.value)
}

/// Removes these fields from the object at `pointer`, if there is one.
pub(super) fn remove(value: &mut Value, pointer: &str, names: &[&str]) {
    if let Some(Value::Object(fields)) = value.pointer_mut(pointer) {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

fn clean(object: &mut Value) {
    let is_from_cluster = object["metadata"]["uid"].is_string();
    if is_from_cluster && object["kind"] == "Service" && object["spec"]["clusterIP"] != "None" {
        remove(object, "/spec", &["clusterIP", "clusterIPs"]);
    }
    remove(object, "", &["status"]);
    remove(object, "/metadata", &SERVER_METADATA);
    remove(object, "/metadata/annotations", &SERVER_ANNOTATIONS);
    remove(object, "/spec/template/metadata", &SERVER_METADATA);
}
