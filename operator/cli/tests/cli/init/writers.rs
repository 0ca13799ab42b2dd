//! Who may write, and the engine's annotations.

use serde_json::json;

use super::{DEPLOYMENT, INIT, VALIDATE, directory_with, written};
use crate::support::{ENGINE, assert_script};

fn annotated(annotations: &str) -> String {
    let engine =
        ENGINE.replacen("{name: credit}", &format!("{{name: credit, annotations: {annotations}}}"), 1);
    format!("{engine}---\n{DEPLOYMENT}")
}

#[test]
fn the_default_says_how_to_keep_existing_clients() {
    let directory = directory_with(DEPLOYMENT);
    assert_script(directory.path(), &format!("{INIT} --store-header Cookie"), 0, "again with --own-login");
    let [_group, _writer, engine] = written(&directory, "engine.yaml");
    assert!(engine["spec"]["agents"][0]["replicate"]["authorize"].is_object());
    assert_eq!(engine["spec"]["agents"][0]["replicate"]["readYourWrites"], true);
    assert_eq!(engine["metadata"].get("annotations"), None);
}

#[test]
fn an_own_login_needs_no_token_and_passes_the_checks() {
    let directory = directory_with(DEPLOYMENT);
    let script = format!("{INIT} --state-check /v1/data --own-login");
    assert_script(directory.path(), &script, 0, "again with --store-header");
    assert_script(directory.path(), VALIDATE, 0, "is valid");
    let [_group, engine] = written(&directory, "engine.yaml");
    assert!(engine["spec"]["agents"][0]["replicate"]["authorize"].is_null());
    assert_eq!(engine["metadata"]["annotations"]["decree.dev/accept-findings"], "WritersUnauthenticated");
}

#[test]
fn an_own_login_keeps_annotations_and_does_not_excuse_deliver_headers() {
    let manifests = annotated("{decree.dev/accept-findings: NoStateCheck, example.com/team: shop}")
        .replace("{port: 8000}", "{port: 8000, deliverHeaders: {secret: {name: key}}}");
    let init = "decree init -f in.yaml --own-login";
    assert_script(directory_with(&manifests).path(), init, 1, "deliverHeaders gives its credentials");
    let directory = directory_with(&manifests.replace(", deliverHeaders: {secret: {name: key}}", ""));
    assert_script(directory.path(), init, 0, "Only the application checks who writes");
    let [_group, engine] = written(&directory, "engine.yaml");
    let expected = json!({
        "decree.dev/accept-findings": "NoStateCheck,WritersUnauthenticated", "example.com/team": "shop",
    });
    assert_eq!(engine["metadata"]["annotations"], expected);
}

#[test]
fn an_engine_that_accepts_unauthenticated_writers_gets_no_token_check() {
    let directory = directory_with(&annotated("{decree.dev/accept-findings: WritersUnauthenticated}"));
    assert_script(directory.path(), "decree init -f in.yaml", 0, "Only the application checks who writes");
    let [_group, engine] = written(&directory, "engine.yaml");
    assert!(engine["spec"]["agents"][0]["replicate"]["authorize"].is_null());
}

#[test]
fn an_own_login_does_not_remove_an_existing_check() {
    let directory = directory_with(&format!("{ENGINE}      authorize: {{path: /auth}}\n---\n{DEPLOYMENT}"));
    assert_script(
        directory.path(),
        "decree init -f in.yaml --own-login",
        1,
        "the engine has replicate.authorize",
    );
}
