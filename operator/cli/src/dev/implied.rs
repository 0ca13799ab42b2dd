//! The manifest that the flags and an export imply, for a run without manifests.

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};

use super::import::Export;
use super::options::Options;
use crate::manifest::portable::TRUSTED_FIELDS;
use crate::manifest::{ENGINE, Object};

pub(super) fn engine(options: &Options, export: Option<&Export>) -> Result<Object> {
    // The port is replaced for each agent.
    let class = json!({"class": options.class.as_deref().unwrap_or("app"), "app": {"port": 80}});
    let mut spec = json!({"consensusGroup": {"name": "dev"}, "agents": [class]});
    let exported = export.and_then(|export| export.summary.spec.as_ref());
    ensure!(
        exported.is_some() || !options.replicate.is_empty(),
        "the export does not describe its application. Pass --replicate, or the manifests with -f."
    );
    for (field, value) in TRUSTED_FIELDS.iter().filter_map(|field| Some((*field, exported?.get(field)?))) {
        spec[field] = value.clone();
    }
    // A valid spec has the origin of `matchUrl`. The run replaces it, unless a flag asks for the real service.
    for upstream in spec.get_mut("upstreams").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(prefix) = upstream.get("matchUrl").cloned() {
            upstream["url"] = prefix;
        }
    }
    for class in spec["agents"].as_array_mut().into_iter().flatten().filter(|class| class.is_object()) {
        if options.class.as_ref().is_none_or(|chosen| class["class"] == chosen.as_str()) {
            set_rules(options, class);
            if let Some(export) = export {
                add_snapshot_source(export, class)?;
            }
        }
    }
    let has_snapshots = export.is_some_and(|export| !export.summary.snapshots.is_empty());
    if has_snapshots || exported.is_some_and(|exported| exported["snapshots"].is_object()) {
        spec["snapshots"] = json!({});
    }
    let value = json!({"apiVersion": "decree.dev/v1alpha1", "kind": ENGINE, "metadata": {"name": "dev"}, "spec": spec});
    let source = match export {
        Some(export) if exported.is_some() => export.file.name.clone(),
        _ => "--replicate".into(),
    };
    Ok(Object { source, value })
}

pub(super) fn set_rules(options: &Options, class: &mut Value) {
    if let Some(digest) = options.fields.digest {
        class["digest"] = json!(digest);
    }
    if !options.replicate.is_empty() {
        if let Some(fields) = class.as_object_mut() {
            fields.remove("apply");
        }
        let mut replicate = class["replicate"].as_object().cloned().unwrap_or_default();
        replicate.insert("rules".into(), json!(options.replicate));
        // It is invalid without the keys of the replaced rules.
        if options.fields.key.is_none() {
            replicate.remove("concurrency");
        }
        class["replicate"] = replicate.into();
    }
}

/// Lets the class restore the export's snapshot.
fn add_snapshot_source(export: &Export, class: &mut Value) -> Result<()> {
    let name = class.get("class").and_then(Value::as_str).unwrap_or_default();
    match export.snapshot(name).map(|snapshot| snapshot.source.as_str()) {
        Some("volume") if class.pointer("/snapshot/volume").is_none() => {
            class["snapshot"] = json!({"volume": {"name": "data"}});
        }
        Some("http") if class.pointer("/snapshot/http").is_none() => bail!(
            "the export has a state that the application must load, but does not say at which path. Pass a manifest \
             with spec.snapshots and agents[].snapshot.http, with -f."
        ),
        _ => {}
    }
    Ok(())
}
