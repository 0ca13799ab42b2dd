//! Golden-file tests of sidecar injection into complete pod manifests. `UPDATE_GOLDEN=1` rewrites the
//! `.injected.yaml` files.

use std::path::{Path, PathBuf};

use decree_crds::DecisionEngine;
use decree_operator::admission::inject::select::Skip;
use decree_operator::admission::inject::sidecar::Sidecar;
use decree_operator::admission::inject::{Admission, admit};
use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;
use serde_json::{Value, json};

#[test]
fn a_minimal_pod_is_injected() {
    golden("smallest");
}

#[test]
fn injection_only_adds_to_a_pods_existing_fields() {
    golden("existing-fields");
}

#[test]
fn the_sidecar_is_placed_after_a_mesh_proxy() {
    golden("mesh-proxy");
}

#[test]
fn named_ports_are_redirected_while_probes_keep_their_targets() {
    golden("named-ports-and-probes");
}

#[test]
fn a_group_member_gets_a_readiness_gate_and_mesh_exclusions() {
    golden("group-member");
}

#[test]
fn the_proxy_port_inherits_the_application_ports_mesh_settings() {
    let mut pod: Value = serde_yaml::from_str(&read(&file("group-member", "yaml"))).unwrap();
    let keys = [
        "traffic.sidecar.istio.io/includeInboundPorts",
        "traffic.sidecar.istio.io/excludeInboundPorts",
        "config.linkerd.io/skip-inbound-ports",
    ];
    let lists = ["9090, 8181", "8181", "8000-8999"];
    for (key, list) in keys.into_iter().zip(lists) {
        pod["metadata"]["annotations"][key] = list.into();
    }
    let after = injected(&pod, &defaults());
    let lists = keys.map(|key| after["metadata"]["annotations"][key].clone());
    assert_eq!(lists, ["9090,8181,7072", "8181,7073,7072", "8000-8999,7073,7072"]);
}

#[test]
fn a_members_state_is_mounted_from_its_claim() {
    golden("state-on-claim");
}

#[test]
fn the_change_policy_is_set_only_with_the_fs_group_and_never_replaced() {
    let defaulted = json!({"fsGroup": 65_532, "fsGroupChangePolicy": "OnRootMismatch"});
    for (before, after) in [
        (Value::Null, defaulted.clone()),
        (json!({}), defaulted),
        (
            json!({"fsGroupChangePolicy": "Always"}),
            json!({"fsGroup": 65_532, "fsGroupChangePolicy": "Always"}),
        ),
        (json!({"fsGroup": 7}), json!({"fsGroup": 7})),
    ] {
        let mut pod: Value = serde_yaml::from_str(&read(&file("state-on-claim", "yaml"))).unwrap();
        pod["spec"]["securityContext"] = before;
        assert_eq!(injected(&pod, &defaults())["spec"]["securityContext"], after);
    }
}

#[test]
fn a_pod_that_writes_to_an_empty_dir_keeps_its_own_liveness_probe() {
    golden("writable-empty-dir");
}

#[test]
fn the_sidecars_user_is_left_to_the_cluster_unless_the_pod_runs_as_root() {
    golden_of("cluster-assigned-user", &without_user());

    let mut root: Value = serde_yaml::from_str(&read(&file("cluster-assigned-user", "yaml"))).unwrap();
    root["spec"]["securityContext"]["runAsUser"] = 0.into();
    let after = injected(&root, &without_user());
    let context = &after["spec"]["initContainers"][0]["securityContext"];
    assert_eq!(context["runAsUser"], 65_532, "the sidecar must not inherit root");
}

#[test]
fn on_openshift_the_sidecar_has_a_seccomp_profile_only_if_the_pod_has_one() {
    let profile = json!({"type": "RuntimeDefault"});
    for (constraints, user, expected) in [("anyuid", 0, Value::Null), ("restricted-v2", 1000, profile)] {
        let mut pod: Value = serde_yaml::from_str(&read(&file("snapshot-volume", "yaml"))).unwrap();
        pod["metadata"]["annotations"]["openshift.io/scc"] = constraints.into();
        pod["spec"]["securityContext"] = json!({"runAsUser": user, "seccompProfile": expected});
        pod["spec"].as_object_mut().unwrap().remove("initContainers");
        let after = injected(&pod, &without_user());
        for container in after["spec"]["initContainers"].as_array().unwrap() {
            assert_eq!(container["securityContext"]["seccompProfile"], expected, "{constraints}");
        }
    }
}

#[test]
fn a_snapshot_volume_is_mounted_and_restored_as_the_applications_user() {
    golden("snapshot-volume");

    let mut root: Value = serde_yaml::from_str(&read(&file("snapshot-volume", "yaml"))).unwrap();
    root["spec"]["securityContext"]["runAsUser"] = 0.into();
    root["spec"].as_object_mut().unwrap().remove("initContainers");
    let after = injected(&root, &defaults());
    for index in [0, 1] {
        let context = &after["spec"]["initContainers"][index]["securityContext"];
        assert_eq!((&context["runAsUser"], &context["runAsNonRoot"]), (&0.into(), &false.into()));
    }
}

#[test]
fn the_revision_is_the_annotation_or_else_the_hash_of_the_template_or_of_the_code() {
    for (label, annotation, expected) in [
        ("pod-template-hash", "", Some("7c9")),
        ("controller-revision-hash", "", Some("7c9")),
        ("pod-template-hash", "v2", Some("v2")),
        ("other", "", Some("05cb9fd70601")),
    ] {
        let mut pod: Value = serde_yaml::from_str(&read(&file("smallest", "yaml"))).unwrap();
        pod["metadata"]["labels"][label] = "7c9".into();
        pod["metadata"]["annotations"]["decree.dev/revision"] = annotation.into();
        let after = injected(&pod, &defaults());
        let variables = after["spec"]["initContainers"][0]["env"].as_array().unwrap();
        let revision = variables.iter().find(|variable| variable["name"] == "DECREE_REVISION");
        assert_eq!(revision.and_then(|variable| variable["value"].as_str()), expected, "{label}");
    }
}

#[test]
fn with_handovers_an_application_without_a_pre_stop_hook_waits_for_the_drain() {
    let drained = json!({"httpGet": {"path": "/drained", "port": 7071}});
    let user_hook = json!({"sleep": {"seconds": 5}});
    for (before, after) in [
        (Value::Null, json!({"preStop": drained})),
        (json!({"postStart": user_hook}), json!({"postStart": user_hook, "preStop": drained})),
        (json!({"preStop": user_hook}), json!({"preStop": user_hook})),
        (json!({"preStop": drained}), json!({"preStop": drained})),
    ] {
        let mut pod: Value = serde_yaml::from_str(&read(&file("smallest", "yaml"))).unwrap();
        pod["metadata"]["labels"]["decree.dev/engine"] = "limits".into();
        pod["spec"]["containers"][0]["lifecycle"] = before;
        let pod = injected(&pod, &defaults());
        assert_eq!(pod["spec"]["containers"][0]["lifecycle"], after);
        let is_annotated = pod["metadata"]["annotations"]["decree.dev/awaits-drain"] == "true";
        assert_eq!(is_annotated, after["preStop"] == drained);
    }
}

#[test]
fn only_a_sidecar_that_verifies_service_account_jwts_gets_api_server_credentials() {
    for issuer in [None, Some("https://id.example")] {
        let jwt = json!({"audiences": ["a"], "subjects": ["*"], "issuer": issuer});
        let replicate =
            json!({"rules": [{"methods": ["PUT"], "pathPrefix": "/"}], "authorize": {"jwt": jwt}});
        let mut engines = engines();
        for agent in engines.iter_mut().flat_map(|engine| &mut engine.spec.agents) {
            agent.apply = None;
            agent.replicate = serde_json::from_value(replicate.clone()).unwrap();
        }
        let mut pod: Value = serde_yaml::from_str(&read(&file("smallest", "yaml"))).unwrap();
        let admission = admit(&Pod::deserialize(&pod).unwrap(), "shop", &engines, &defaults());
        let Admission::Injected { patch, .. } = admission else { panic!("{admission:?}") };
        json_patch::patch(&mut pod, &patch).unwrap();
        let spec = &pod["spec"];
        let sidecar = &spec["initContainers"][0];
        let has_credentials = |part: &Value| part.to_string().contains("decree-service-account");
        let found = [&spec["volumes"], &sidecar["volumeMounts"], &sidecar["env"]].map(has_credentials);
        assert_eq!(found, [issuer.is_none(); 3]);
        assert!(!has_credentials(&spec["containers"]));
        let reinvoked = admit(&Pod::deserialize(&pod).unwrap(), "shop", &engines, &defaults());
        assert_eq!(reinvoked, Admission::Unchanged(Skip::AlreadyInjected));
    }
}

fn golden(name: &str) {
    golden_of(name, &defaults());
}

fn golden_of(name: &str, sidecar: &Sidecar) {
    let before: Value = serde_yaml::from_str(&read(&file(name, "yaml"))).unwrap();
    let after = injected(&before, sidecar);
    let text = serde_yaml::to_string(&after).unwrap();
    crate::golden::assert_current(file(name, "injected.yaml"), &text);

    let reinvoked: Pod = serde_json::from_value(after).unwrap();
    assert_eq!(
        admit(&reinvoked, "shop", &engines(), sidecar),
        Admission::Unchanged(Skip::AlreadyInjected),
        "a second call patches nothing"
    );
}

fn defaults() -> Sidecar {
    Sidecar::new("decree/sidecar:test")
}

fn without_user() -> Sidecar {
    Sidecar { user: None, ..defaults() }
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
    serde_yaml::Deserializer::from_str(&text)
        .map(|document| DecisionEngine::deserialize(document).unwrap())
        .collect()
}

fn file(name: &str, extension: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(format!("{name}.{extension}"))
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
