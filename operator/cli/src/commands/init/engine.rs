//! Builds the engine, its group and its writer's ServiceAccount.

use anyhow::{Result, ensure};
use decree_wire::document::snapshots::Provider;
use serde_json::{Value, json};

use super::application::Application;
use super::input::{Input, remove};
use super::options::Options;
use super::{names, stateful_set, writers};
use crate::dev::deployed;
use crate::manifest::workload::{items, text};
use crate::manifest::{API_VERSION, ENGINE, GROUP, Object};

/// Keeps the log for explaining decisions and for restoring a point in time.
const RETENTION: &str = "168h";

/// Returns the engine, and the objects that it needs and the manifests lack.
pub(super) fn build(
    input: &Input,
    application: &Application,
    service: Option<String>,
    state_volume: Option<String>,
    options: &Options,
    notes: &mut Vec<String>,
) -> Result<(Object, Vec<Object>)> {
    let mut engine = object(API_VERSION, ENGINE, &input.name);
    if input.engine.is_null() {
        // The class has the name that `decree dev` gives it.
        engine.value["spec"] =
            json!({"consensusGroup": {"name": input.name}, "agents": [{"class": "app", "replicate": {}}]});
    } else {
        ensure!(options.replicate.is_empty(), "the manifests already have an engine. Leave out --replicate.");
        engine.value.clone_from(&input.engine);
    }
    let spec = &mut engine.value["spec"];
    if options.adopt {
        set_default(&mut spec["import"], json!({}));
        notes.push("The pods wait for `decree import`, and the Services are down until it ends. See docs/how-to/adopt.md.".into());
    }
    // The flags depend on this: it turns on the state check of the files, and permits --handover.
    if let Some(name) = state_volume {
        spec["agents"][0]["snapshot"] = json!({"volume": {"name": name}});
    }
    notes.extend(deployed::apply(&options.replicate, &options.fields, spec)?);
    if items(&spec["upstreams"]).is_empty() {
        remove(spec, "", &["upstreams"]);
    }
    set_default(&mut spec["snapshots"]["retain"], json!(RETENTION));
    notes.push(retention_note(&spec["snapshots"]));
    if stateful_set::is_needed(&input.workload, spec) {
        set_default(&mut spec["sidecar"]["volume"], json!({"name": names::log_volume(&input.workload)}));
    }
    let mut group = object(API_VERSION, GROUP, text(&spec["consensusGroup"]["name"]));
    group.value["spec"] = json!({"voters": 3});

    let class = &mut spec["agents"][0];
    describe(application, &mut class["app"], notes);
    let mut related = vec![group];
    if class["apply"].is_object() {
        // Not isolated, because clients may use the same port. The production checks report that.
        for (flag, is_set) in [("--writer", !options.writer.is_empty()), ("--own-login", options.own_login)] {
            ensure!(!is_set, "{flag} needs a class with replicate, and this one has apply");
        }
    } else {
        if let Some(name) = service {
            class["replicate"]["service"] = json!({"name": name, "port": 80});
        }
        let writer = writers::authorize(input, options, &mut engine.value, notes)?;
        related.extend(writer.map(|name| object("v1", "ServiceAccount", &name)));
        set_default(&mut engine.value["spec"]["agents"][0]["replicate"]["readYourWrites"], json!(true));
    }
    related.retain(|new| input.others.iter().all(|old| (old.kind(), old.name()) != (new.kind(), new.name())));
    drop_nulls(&mut engine.value["spec"]);
    Ok((engine, related))
}

fn retention_note(snapshots: &Value) -> String {
    let period = format!("Decisions can be explained for {} (snapshots.retain)", text(&snapshots["retain"]));
    if Provider::ALL.iter().any(|provider| snapshots[provider.field()].is_object()) {
        return format!("{period}.");
    }
    format!("{period}, if the log's volume holds that much. When it is nearly full, only the newest remain.")
}

fn describe(application: &Application, app: &mut Value, notes: &mut Vec<String>) {
    let container = text(&application.container["name"]);
    let port = application.port;
    app["container"] = json!(container);
    app["port"] = json!(port);
    notes.push(format!("Check that container {container} serves its HTTP API on port {port}."));
    if let Some(path) = application.health_path() {
        set_default(&mut app["health"], json!({"path": path}));
    } else if app["health"].is_null() {
        notes.push(
            "No probe gives a health path, so delivery starts when the port opens. Consider app.health.path."
                .into(),
        );
    }
}

pub(super) fn object(api_version: &str, kind: &str, name: &str) -> Object {
    Object {
        source: String::new(),
        value: json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}}),
    }
}

pub(super) fn set_default(field: &mut Value, value: Value) {
    if field.is_null() {
        *field = value;
    }
}

fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            for field in fields.values_mut() {
                drop_nulls(field);
            }
        }
        Value::Array(list) => {
            for item in list {
                drop_nulls(item);
            }
        }
        _ => {}
    }
}
