//! Decides who may write: ServiceAccounts, or whoever passes the application's own login.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::input::Input;
use super::options::Options;
use crate::manifest::production::ACCEPT;
use crate::manifest::workload::{items, text};

/// The finding about a class without `authorize`.
const UNAUTHENTICATED: &str = "WritersUnauthenticated";

/// Sets `authorize` in the engine's class, unless it has one or the application checks its clients. Returns the name
/// of a ServiceAccount to create.
pub(super) fn authorize(
    input: &Input,
    options: &Options,
    engine: &mut Value,
    notes: &mut Vec<String>,
) -> Result<Option<String>> {
    if !options.writer.is_empty() {
        allow(input, &options.writer, engine, notes);
        return Ok(None);
    }
    if engine["spec"]["agents"][0]["replicate"]["authorize"].is_object() {
        ensure!(
            !options.own_login,
            "the engine has replicate.authorize. Remove that, or leave out --own-login."
        );
        return Ok(None);
    }
    if options.own_login || accepted(engine).contains(&UNAUTHENTICATED) {
        leave_to_application(engine, notes);
        return Ok(None);
    }
    let name = format!("{}-writer", input.name);
    allow(input, std::slice::from_ref(&name), engine, notes);
    notes.push(format!(
        "Every other client's writes get 401. If the application has its own login or API keys, run this again with \
         --own-login. That leaves out replicate.authorize, and lists {UNAUTHENTICATED} in {ACCEPT}."
    ));
    Ok(Some(name))
}

fn allow(input: &Input, writers: &[String], engine: &mut Value, notes: &mut Vec<String>) {
    let audience = format!("{}.{}", input.name, input.namespace);
    let mut subjects = Vec::new();
    for writer in writers {
        let (namespace, name) = writer.split_once('/').unwrap_or((input.namespace.as_str(), writer.as_str()));
        subjects.push(format!("system:serviceaccount:{namespace}:{name}"));
        notes.push(format!("Writes need a bearer token, as from `kubectl -n {namespace} create token {name} --audience {audience}`."));
    }
    engine["spec"]["agents"][0]["replicate"]["authorize"] =
        json!({"jwt": {"audiences": [audience], "subjects": subjects}});
}

fn leave_to_application(engine: &mut Value, notes: &mut Vec<String>) {
    let mut reasons = accepted(engine);
    if !reasons.contains(&UNAUTHENTICATED) {
        reasons.push(UNAUTHENTICATED);
    }
    let reasons = reasons.join(",");
    engine["metadata"]["annotations"][ACCEPT] = json!(reasons);
    notes.push(
        "Only the application checks who writes. The requests that it refuses are stored in the log too."
            .into(),
    );
    let note = if items(&engine["spec"]["agents"][0]["replicate"]["storeHeaders"]).is_empty() {
        "Writes with a cookie, Authorization or an API key are refused. If the login needs one, run this again with \
         --store-header NAME."
    } else {
        "The log, its snapshots and its exports hold the credentials in storeHeaders. Protect them accordingly."
    };
    notes.push(note.into());
}

fn accepted(engine: &Value) -> Vec<&str> {
    let reasons = text(&engine["metadata"]["annotations"][ACCEPT]).split(',');
    reasons.map(str::trim).filter(|reason| !reason.is_empty()).collect()
}
