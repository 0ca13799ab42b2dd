//! Names the parts of manifest files that the checks do not understand.

use crate::manifest::{Object, built_in};
use crate::render::finding::Finding;

const REASON: &str = "ManifestUnchecked";
/// The fields of a kustomization that change nothing that the checks look at.
const HARMLESS_FIELDS: [&str; 8] = [
    "apiVersion",
    "configMapGenerator",
    "generatorOptions",
    "kind",
    "metadata",
    "namespace",
    "resources",
    "secretGenerator",
];

pub(crate) fn check(objects: &[Object]) -> Vec<Finding> {
    objects.iter().filter_map(|object| unknown_fields(object).or_else(|| kustomization(object))).collect()
}

fn unknown_fields(object: &Object) -> Option<Finding> {
    let fields = built_in::unknown_fields(&object.value);
    if fields.is_empty() {
        return None;
    }
    Some(Finding::warning(
        REASON,
        format!("{} has unknown fields, which are not checked: {}.", object.title(), fields.join(", ")),
        "Check their indentation. kubectl rejects them, unless they are from a newer Kubernetes version.",
    ))
}

fn kustomization(object: &Object) -> Option<Finding> {
    if !object.is_kustomization() {
        return None;
    }
    let names = object.value.as_object()?.keys().map(String::as_str);
    let mut ignored: Vec<_> = names.filter(|name| !HARMLESS_FIELDS.contains(name)).collect();
    let mut resources = object.value["resources"].as_array().into_iter().flatten();
    if resources.any(|resource| resource.as_str().is_some_and(is_elsewhere)) {
        ignored.push("resources in other directories");
    }
    if ignored.is_empty() {
        return None;
    }
    Some(Finding::warning(
        REASON,
        format!("{} is not applied to the other files, but it has: {}.", object.source, ignored.join(", ")),
        "Pipe the output of `kubectl kustomize DIRECTORY` into this command, with `-f -`.",
    ))
}

/// Whether a kustomization's resource is something other than a file beside it.
fn is_elsewhere(resource: &str) -> bool {
    let path = resource.trim_start_matches("./");
    path.contains('/') || !path.contains('.') || path == ".."
}
