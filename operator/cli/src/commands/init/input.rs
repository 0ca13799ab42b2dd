//! Chooses the workload among the manifests, and removes what a cluster has added to them.

use anyhow::{Result, anyhow, bail, ensure};
use decree_crds::labels;
use decree_operator::model::conditions::format_names;
use serde_json::Value;

use super::names;
use super::options::Options;
use crate::manifest::workload::{items, pod_labels, selects};
use crate::manifest::{self, ENGINE, Object, SECRET, production};
use crate::util::object_name;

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
        for finding in production::check_files(&others) {
            notes.push(format!("{} {}", finding.message, finding.fix.unwrap_or_default()));
        }
        let kustomization = others.iter().find(|object| object.is_kustomization());
        let kustomized = kustomization.and_then(|found| found.value["namespace"].as_str()).map(str::to_owned);
        others.retain(|object| {
            !object.is_kustomization() && items(&object.value["metadata"]["ownerReferences"]).is_empty()
        });
        for object in &mut others {
            clean(&mut object.value);
        }
        let mut others = deduplicate(others)?;
        // kubectl would run each one at once, even one that is meant for the release's deletion.
        for hook in others.extract_if(.., |object| is_hook_for_later(object)) {
            notes.push(format!("{} was not copied, because it is a Helm hook.", hook.title()));
        }
        let mut workload = take_workload(&mut others, options.workload.as_deref())?;
        ensure!(workload.may_be_in(namespace), "{} is in another namespace than -n says", workload.title());
        let namespace = namespace.or(kustomized.as_deref()).or(workload.namespace());
        if namespace.is_none() {
            notes.push(
                "The manifests name no namespace, so it is default. For another, run this again with -n."
                    .into(),
            );
        }
        let namespace = namespace.unwrap_or("default").to_owned();
        // Kustomize overrides the objects' own namespaces.
        if kustomized.is_some() {
            for object in others.iter_mut().chain([&mut workload]) {
                remove(&mut object.value, "/metadata", &["namespace"]);
            }
        }
        for object in
            others.extract_if(.., |object| object.kind() == SECRET || is_foreign(object, &namespace))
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
        let name = wanted.or(engine["metadata"]["name"].as_str());
        let name = name.map_or_else(|| names::engine(workload.name()), str::to_owned);
        Ok(Self { namespace, name, workload, engine, others })
    }

    /// Whether clients will reach the application through the sidecar.
    pub(super) fn is_proxied(&self) -> bool {
        !self.engine["spec"]["agents"][0]["apply"].is_object()
    }
}

/// Whether `object` is a Helm hook that `helm install` does not create.
fn is_hook_for_later(object: &Object) -> bool {
    let events = object.value["metadata"]["annotations"]["helm.sh/hook"].as_str();
    events.is_some_and(|events| !events.contains("-install"))
}

/// Whether `object` belongs to another namespace, or is one. Kustomize would move or rename it.
fn is_foreign(object: &Object, namespace: &str) -> bool {
    !object.may_be_in(Some(namespace)) || (object.kind() == "Namespace" && object.name() != namespace)
}

/// Drops exact copies, as from overlapping `kubectl get` commands. Kustomize refuses an object that appears twice.
fn deduplicate(objects: Vec<Object>) -> Result<Vec<Object>> {
    let mut unique: Vec<Object> = Vec::new();
    for object in objects {
        let is_same = |known: &&Object| {
            known.label() == object.label()
                && known.value["apiVersion"] == object.value["apiVersion"]
                && known.may_be_in(object.namespace())
        };
        match unique.iter().find(is_same) {
            Some(known) => ensure!(
                known.value == object.value,
                "{} is also in {}, with other content. Keep one.",
                object.title(),
                known.source
            ),
            None => unique.push(object),
        }
    }
    Ok(unique)
}

fn take_workload(objects: &mut Vec<Object>, wanted: Option<&str>) -> Result<Object> {
    let is_workload = |object: &Object| ["Deployment", "StatefulSet"].contains(&object.kind());
    let names =
        objects.iter().filter(|object| is_workload(object)).map(Object::name).collect::<Vec<_>>().join(", ");
    if names.is_empty() {
        let kinds = format_names(objects.iter().map(Object::kind));
        bail!("the manifests contain no Deployment or StatefulSet. The kinds in them are: [{kinds}]");
    }
    let found: Vec<_> = objects
        .extract_if(.., |object| is_workload(object) && wanted.is_none_or(|name| name == object.name()))
        .collect();
    let Ok([workload]) = <[Object; 1]>::try_from(found) else { bail!("choose one with --workload: {names}") };
    ensure!(
        workload.name().split('.').all(|part| object_name::name(part).is_ok()),
        "{} is invalid:\n  metadata.name: must have only lower-case letters, digits, hyphens and dots",
        workload.title()
    );
    let selector = &workload.value["spec"]["selector"];
    ensure!(selector.is_object(), "{} is invalid:\n  spec: is required", workload.title());
    ensure!(
        selects(selector, pod_labels(&workload)),
        "{} is invalid:\n  spec.selector: does not match spec.template.metadata.labels",
        workload.title()
    );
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
