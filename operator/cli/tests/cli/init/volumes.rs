//! Charts that give the application a PersistentVolumeClaim.

use serde_json::json;

use super::{VALIDATE, deployment_with_claim, directory_with, written};
use crate::support::assert_script;

const INIT: &str = "decree init -f in.yaml --replicate 'PUT /v1/' --start-empty";
const CLAIM: &str = "\
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files}
spec: {accessModes: [ReadWriteMany], storageClassName: fast, volumeName: old, resources: {requests: {storage: 2Gi}}}
";

/// The manifests with a mount of the claim that has these further fields.
fn with_claim(mount: &str) -> String {
    deployment_with_claim(mount) + CLAIM
}

#[test]
fn a_writable_claim_becomes_one_for_each_pod_and_its_files_are_compared() {
    let directory = directory_with(&with_claim(""));
    assert_script(directory.path(), &format!("{INIT} --handover"), 0, "adopt.md#a-persistentvolumeclaim");
    assert_script(directory.path(), VALIDATE, 0, "is valid");

    let [_group, _writer, engine] = written(&directory, "engine.yaml");
    let class = &engine["spec"]["agents"][0];
    assert_eq!(class["snapshot"], json!({"volume": {"name": "data"}}));
    assert_eq!(class["app"]["volumeCheck"], json!({}));
    assert_eq!(class["app"].get("stateCheck"), None);

    let [set] = written(&directory, "workload.yaml");
    assert_eq!((set["kind"].as_str(), set["spec"].get("strategy")), (Some("StatefulSet"), None));
    let expected = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "fast", "resources": {"requests": {"storage": "2Gi"}}},
    });
    assert_eq!(set["spec"]["volumeClaimTemplates"][1], expected);
    assert_eq!(set["spec"]["volumeClaimTemplates"][0]["kind"], "PersistentVolumeClaim");
    let pod = &set["spec"]["template"]["spec"];
    assert_eq!(pod["volumes"].as_array().unwrap().len(), 1);
    assert_eq!(pod["containers"][0]["securityContext"]["runAsUser"], 65_532);
    let [old] = written(&directory, "resources.yaml");
    assert_eq!(old["metadata"]["name"], "files", "pruning the claim would delete the old data");
}

#[test]
fn the_data_on_a_claim_is_adopted_or_given_up_only_on_request() {
    let directory = directory_with(&with_claim(""));
    assert_script(directory.path(), super::INIT, 1, "pass --adopt and import it");
    assert!(!directory.path().join("decree").exists());
    assert_script(directory.path(), "decree init -f in.yaml --adopt", 0, "wait for `decree import`");
    let [_group, _writer, engine] = written(&directory, "engine.yaml");
    assert_eq!(engine["spec"]["import"], json!({}));
    let rule = &engine["spec"]["agents"][0]["replicate"]["rules"][0];
    assert_eq!(
        (&rule["methods"], &rule["pathPrefix"]),
        (&json!(["POST", "PUT", "PATCH", "DELETE"]), &json!("/"))
    );
}

#[test]
fn the_manifests_user_is_kept() {
    let manifests =
        with_claim("").replace("      volumes:", "      securityContext: {runAsUser: 7}\n      volumes:");
    let directory = directory_with(&manifests);
    assert_script(directory.path(), INIT, 0, "Each pod claims its own 2Gi");
    let [set] = written(&directory, "workload.yaml");
    assert!(set["spec"]["template"]["spec"]["containers"][0]["securityContext"].is_null());
}

#[test]
fn a_read_only_claim_stays_shared() {
    let directory = directory_with(&with_claim(", readOnly: true"));
    assert_script(directory.path(), super::INIT, 0, "FAIL  NoStateCheck");
    let [workload] = written(&directory, "workload.yaml");
    assert_eq!(workload["kind"], "Deployment");
    let volume = &workload["spec"]["template"]["spec"]["volumes"][0];
    assert_eq!(volume["persistentVolumeClaim"]["claimName"], "files");
}

#[test]
fn none_of_several_writable_claims_is_chosen() {
    let manifests = with_claim("")
        .replace("volumes: [", "volumes: [{name: more, persistentVolumeClaim: {claimName: more}}, ")
        .replace("volumeMounts: [", "volumeMounts: [{name: more, mountPath: /more}, ");
    let directory = directory_with(&manifests);
    assert_script(directory.path(), INIT, 0, "several claims (more, data)");
    assert_script(directory.path(), VALIDATE, 1, "FAIL  StateOutlivesPod");
}

#[test]
fn the_excluded_paths_of_the_last_run_are_deployed() {
    let directory = directory_with(&with_claim(""));
    let run =
        json!({"format": 1, "flags": ["--replicate=PUT /", "--state-in-dir", "--snapshot-exclude=/*.log"]});
    std::fs::write(directory.path().join("flags.json"), run.to_string()).unwrap();
    assert_script(
        directory.path(),
        &format!("{INIT} --from-dev . --snapshot-exclude /cache"),
        0,
        "Wrote engine",
    );
    assert_script(directory.path(), VALIDATE, 0, "is valid");
    let [_group, _writer, engine] = written(&directory, "engine.yaml");
    assert_eq!(engine["spec"]["agents"][0]["snapshot"]["volume"]["exclude"], json!(["/*.log", "/cache"]));
}

#[test]
fn a_state_volume_comes_with_a_note_about_late_saves() {
    assert_script(directory_with(&with_claim("")).path(), INIT, 0, "what it saves on a timer or at SIGTERM");
}

#[test]
fn pinning_is_only_suggested_unless_a_flag_asks_for_it() {
    for (flags, printed, expected) in
        [("", "consider --pin-sqlite", json!(null)), ("--pin-sqlite", "Wrote", json!(true))]
    {
        let directory = directory_with(&with_claim(""));
        assert_script(directory.path(), &format!("{INIT} {flags}"), 0, printed);
        assert_script(directory.path(), VALIDATE, 0, "is valid");
        let [_group, _writer, engine] = written(&directory, "engine.yaml");
        assert_eq!(engine["spec"]["agents"][0]["snapshot"]["volume"]["pinSqlite"], expected);
    }
}
