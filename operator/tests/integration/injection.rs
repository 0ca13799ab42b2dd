//! Golden-file tests of sidecar injection into complete pod manifests. `UPDATE_GOLDEN=1` rewrites the
//! `.injected.yaml` files.

use std::path::{Path, PathBuf};

use decree_crds::DecisionEngine;
use decree_operator::admission::inject::select::Skip;
use decree_operator::admission::inject::sidecar::Sidecar;
use decree_operator::admission::inject::{Admission, admit};
use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;
use serde_json::Value;

#[test]
fn a_pod_that_says_the_least() {
    golden("smallest");
}

#[test]
fn a_pod_that_has_one_of_each_already() {
    golden("everything");
}

#[test]
fn a_pod_in_a_mesh() {
    golden("mesh");
}

#[test]
fn a_pod_with_probes_and_named_ports() {
    golden("probed");
}

#[test]
fn a_member_of_a_group() {
    golden("member");
}

#[test]
fn a_mesh_does_with_the_sidecars_port_as_it_is_told_of_the_applications() {
    let mut pod: Value = serde_yaml::from_str(&read(&file("member", "yaml"))).unwrap();
    let keys = [
        "traffic.sidecar.istio.io/includeInboundPorts",
        "traffic.sidecar.istio.io/excludeInboundPorts",
        "config.linkerd.io/skip-inbound-ports",
    ];
    let lists = ["9090, 8181", "8181", "8000-8999"];
    for (key, list) in keys.into_iter().zip(lists) {
        pod["metadata"]["annotations"][key] = list.into();
    }
    let after = injected(&pod, &installed());
    let lists = keys.map(|key| after["metadata"]["annotations"][key].clone());
    assert_eq!(lists, ["9090,8181,7072", "8181,7073,7072", "8000-8999,7073,7072"]);
}

#[test]
fn a_member_whose_log_outlives_its_pod() {
    golden("kept");
}

#[test]
fn a_pod_that_only_a_new_one_can_stand_in_for() {
    golden("lasting");
}

#[test]
fn a_pod_where_the_cluster_gives_users() {
    golden_of("given", &giving_users());

    let mut root: Value = serde_yaml::from_str(&read(&file("given", "yaml"))).unwrap();
    root["spec"]["securityContext"]["runAsUser"] = 0.into();
    let after = injected(&root, &giving_users());
    let context = &after["spec"]["initContainers"][0]["securityContext"];
    assert_eq!(context["runAsUser"], 65_532, "the sidecar would be root, and may not");
}

#[test]
fn a_pod_with_a_snapshot_volume() {
    golden("snapshot-volume");

    let mut root: Value = serde_yaml::from_str(&read(&file("snapshot-volume", "yaml"))).unwrap();
    root["spec"]["securityContext"]["runAsUser"] = 0.into();
    root["spec"].as_object_mut().unwrap().remove("initContainers");
    let after = injected(&root, &installed());
    for index in [0, 1] {
        let context = &after["spec"]["initContainers"][index]["securityContext"];
        assert_eq!((&context["runAsUser"], &context["runAsNonRoot"]), (&0.into(), &false.into()));
    }
}

fn golden(name: &str) {
    golden_of(name, &installed());
}

fn golden_of(name: &str, sidecar: &Sidecar) {
    let before: Value = serde_yaml::from_str(&read(&file(name, "yaml"))).unwrap();
    let after = injected(&before, sidecar);
    let text = serde_yaml::to_string(&after).unwrap();
    let expected = file(name, "injected.yaml");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&expected, &text).unwrap();
    }
    assert_eq!(text, read(&expected), "{name}");

    let again: Pod = serde_json::from_value(after).unwrap();
    assert_eq!(
        admit(&again, "shop", &engines(), sidecar),
        Admission::Unchanged(Skip::AlreadyInjected),
        "a second call patches nothing"
    );
}

fn installed() -> Sidecar {
    Sidecar::new("decree/sidecar:test")
}

fn giving_users() -> Sidecar {
    Sidecar { user: None, ..installed() }
}

fn injected(before: &Value, sidecar: &Sidecar) -> Value {
    let pod: Pod = serde_json::from_value(before.clone()).unwrap();
    match admit(&pod, "shop", &engines(), sidecar) {
        Admission::Injected { patch, .. } => {
            let mut after = before.clone();
            json_patch::patch(&mut after, &patch).unwrap();
            after
        }
        other => panic!("{other:?}"),
    }
}

fn engines() -> Vec<DecisionEngine> {
    let text = read(&file("engines", "yaml"));
    serde_yaml::Deserializer::from_str(&text).map(|one| DecisionEngine::deserialize(one).unwrap()).collect()
}

fn file(name: &str, extension: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(format!("{name}.{extension}"))
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
