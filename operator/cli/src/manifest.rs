//! Reads manifests as `kubectl apply -f` does, and validates Decree's objects as the cluster would.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use decree_crds::{ConsensusGroup, DecisionEngine};
use decree_operator::model::validate::{
    enrichment_warnings, schedule_warnings, subscription_warning, validate,
};
use kube::core::{CustomResourceExt, ObjectMeta};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::util::method;

#[cfg(not(decree_quickstart))]
pub(crate) mod built_in;
#[cfg(not(decree_quickstart))]
mod cel;
pub(crate) mod dialect;
mod match_urls;
mod pasted;
pub(crate) mod portable;
#[cfg(not(decree_quickstart))]
pub(crate) mod production;
mod read;
#[cfg(not(decree_quickstart))]
pub(crate) mod references;
mod schema;
pub(crate) mod stored_spec;
mod wildcards;
#[cfg(any(test, decree_quickstart))]
mod without_cel;
#[cfg(not(decree_quickstart))]
pub(crate) mod workload;
mod yaml;

#[cfg(decree_quickstart)]
use without_cel as cel;

pub(crate) const API_VERSION: &str = "decree.dev/v1alpha1";
pub(crate) const ENGINE: &str = "DecisionEngine";
pub(crate) const GROUP: &str = "ConsensusGroup";
pub(crate) const SECRET: &str = "Secret";
pub(crate) const KUSTOMIZATION: &str = "Kustomization";
/// The names under which Kustomize finds its file.
pub(crate) const KUSTOMIZATION_FILES: [&str; 3] =
    ["kustomization.yaml", "kustomization.yml", "Kustomization"];

/// A Kubernetes object.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    /// Where it comes from, for messages.
    pub(crate) source: String,
    pub(crate) value: Value,
}

/// Reads files, directories and `-` for standard input. Unrelated documents are left out.
pub(crate) fn load(paths: &[PathBuf]) -> Result<Vec<Object>> {
    #[cfg(decree_quickstart)]
    ensure!(paths.is_empty(), decree_sidecar::left_out("manifests (-f)"));
    load_if(paths, |object| {
        object.is_decree() || (object.value["apiVersion"] == "v1" && object.kind() == SECRET)
    })
}

/// Like [`load`], but keeps every Kubernetes object. Fails if one of the kinds that Decree looks into is invalid.
#[cfg(not(decree_quickstart))]
pub(crate) fn load_all(paths: &[PathBuf]) -> Result<Vec<Object>> {
    let objects = load_if(paths, |object| {
        let has_metadata = object.value["apiVersion"].is_string() && object.value["metadata"].is_object();
        object.is_decree() || !object.kind().is_empty() || has_metadata
    })?;
    for object in objects.iter().filter(|object| !object.is_decree()) {
        let errors = built_in::errors(&object.value);
        ensure!(errors.is_empty(), "{} is invalid:\n  {}", object.title(), errors.join("\n  "));
    }
    Ok(objects)
}

fn load_if(paths: &[PathBuf], is_relevant: fn(&Object) -> bool) -> Result<Vec<Object>> {
    let mut objects = Vec::new();
    for path in read::files(paths)? {
        let source = if path.as_os_str() == "-" { "stdin".to_owned() } else { path.display().to_string() };
        let documents = read::text(&path).and_then(|text| read::documents(&text));
        for mut value in documents.with_context(|| format!("cannot read {source}"))? {
            // Kustomize needs no kind in its own file.
            if is_kustomization_file(&path) && value.is_object() {
                value["kind"] = KUSTOMIZATION.into();
            }
            let object = Object { source: source.clone(), value };
            if is_relevant(&object) {
                pasted::check_keys(&object.value).with_context(|| format!("cannot read {source}"))?;
                objects.push(object);
            }
        }
    }
    Ok(objects)
}

fn is_kustomization_file(path: &Path) -> bool {
    path.file_name().is_some_and(|name| KUSTOMIZATION_FILES.iter().any(|known| name == *known))
}

/// What is valid in `engine`, but probably a mistake.
pub(crate) fn warnings(engine: &DecisionEngine) -> Vec<String> {
    let spec = &engine.spec;
    let mut warnings = schedule_warnings(spec);
    for schedule in &spec.schedules {
        let found = method::warning(&schedule.request.method);
        warnings
            .extend(found.map(|text| format!("spec.schedules[{}].request.method: {text}", schedule.name)));
    }
    warnings.extend(subscription_warning(spec));
    warnings.extend(enrichment_warnings(spec));
    for subscription in &spec.subscriptions {
        let found = subscription.from.methods.iter().filter_map(|name| method::warning(name));
        warnings.extend(
            found.map(|text| format!("spec.subscriptions[{}].from.methods: {text}", subscription.name)),
        );
    }
    for agent in &spec.agents {
        let rules = agent.replicate.iter().flat_map(|replicate| &replicate.rules);
        let found = rules.flat_map(|rule| &rule.methods).filter_map(|name| method::warning(name));
        warnings.extend(found.map(|text| format!("spec.agents[{}].replicate.rules: {text}", agent.class)));
    }
    warnings.extend(wildcards::warnings(engine));
    warnings.extend(match_urls::warnings(engine));
    warnings
}

impl Object {
    pub(crate) fn kind(&self) -> &str {
        self.value["kind"].as_str().unwrap_or_default()
    }

    pub(crate) fn name(&self) -> &str {
        self.value["metadata"]["name"].as_str().unwrap_or_default()
    }

    /// Whether this is meant as one of Decree's objects, even with a mistake in its type.
    pub(crate) fn is_decree(&self) -> bool {
        let api_version = self.value["apiVersion"].as_str().unwrap_or_default();
        api_version.starts_with("decree.dev/") || [ENGINE, GROUP].contains(&self.kind())
    }

    /// Whether this is Kustomize's file. Flux has a resource of the same kind.
    pub(crate) fn is_kustomization(&self) -> bool {
        self.kind() == KUSTOMIZATION && self.value["spec"].is_null()
    }

    /// The namespace that the object itself names.
    pub(crate) fn namespace(&self) -> Option<&str> {
        self.value["metadata"]["namespace"].as_str().filter(|namespace| !namespace.is_empty())
    }

    /// False only if both namespaces are known and differ.
    pub(crate) fn may_be_in(&self, namespace: Option<&str>) -> bool {
        self.namespace().zip(namespace).is_none_or(|(declared, other)| declared == other)
    }

    /// The kind and name, as in `Service shop`.
    pub(crate) fn label(&self) -> String {
        format!("{} {}", self.kind(), self.name()).trim().to_owned()
    }

    /// The source, kind and name.
    pub(crate) fn title(&self) -> String {
        format!("{}: {}", self.source, self.label())
    }

    /// What the API server or the operator would reject. Rules about changes to an existing object do not apply.
    pub(crate) fn errors(&self) -> Vec<String> {
        match self.kind() {
            ENGINE => self.engine().err().unwrap_or_default(),
            GROUP => self.group().err().unwrap_or_default(),
            kind => vec![format!("unknown kind {kind:?}. Use {ENGINE} or {GROUP}.")],
        }
    }

    pub(crate) fn engine(&self) -> Result<DecisionEngine, Vec<String>> {
        let engine = self.admit()?;
        validate(&engine).map_err(|problem| vec![problem.message])?;
        Ok(engine)
    }

    pub(crate) fn group(&self) -> Result<ConsensusGroup, Vec<String>> {
        self.admit()
    }

    /// Applies the CRD's schema and then its CEL rules.
    fn admit<K: CustomResourceExt + DeserializeOwned>(&self) -> Result<K, Vec<String>> {
        if self.value["apiVersion"] != API_VERSION {
            return Err(vec![format!("apiVersion: must be {API_VERSION}")]);
        }
        let schema = schema::of::<K>();
        let mut value = self.value.clone();
        // The API server ignores the status of an applied object.
        if let Some(object) = value.as_object_mut() {
            object.remove("status");
        }
        let mut errors = metadata_errors(&value["metadata"]);
        errors.extend(schema::check(&schema, &mut value));
        if !errors.is_empty() {
            return Err(errors);
        }
        cel::check(&schema, &value)?;
        serde_json::from_value(value).map_err(|error| vec![error.to_string()])
    }
}

/// A CRD's schema does not describe `metadata`.
fn metadata_errors(metadata: &Value) -> Vec<String> {
    if metadata["name"].is_null() {
        return vec!["metadata.name: is required".into()];
    }
    let mut errors = Vec::new();
    for map in ["labels", "annotations"] {
        for (key, value) in metadata[map].as_object().into_iter().flatten() {
            let problem = match value {
                Value::String(_) => continue,
                Value::Null => r#"has no value. Write "" or remove the key."#,
                _ => "must be a string. Put the value in quotes.",
            };
            errors.push(format!("metadata.{map}[{key}]: {problem}"));
        }
    }
    if !errors.is_empty() {
        return errors;
    }
    let known = match serde_json::from_value::<ObjectMeta>(metadata.clone()).and_then(serde_json::to_value) {
        Ok(known) => known,
        Err(error) => return vec![format!("metadata: {error}")],
    };
    let fields = metadata.as_object().into_iter().flatten();
    let unknown = fields.filter(|(name, value)| !value.is_null() && known.get(name).is_none());
    unknown.map(|(name, _)| format!("metadata.{name}: unknown field")).collect()
}
