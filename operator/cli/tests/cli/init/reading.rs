//! `init` and `validate --production` read manifests as kubectl does, and refuse the same ones.

use super::{DEPLOYMENT, INIT, VALIDATE, directory_with, written};
use crate::support::{ENGINE, assert_script};

const REPLICAS: &str = "  replicas: 2\n";

fn with_replicas(count: &str) -> String {
    DEPLOYMENT.replace(REPLICAS, &format!("  replicas: {count}\n"))
}

#[test]
fn every_spelling_of_a_number_counts() {
    for spelling in ["8", "8.0", "0.8e1", "010", "0x8", "+8"] {
        let directory = directory_with(&with_replicas(spelling));
        assert_script(directory.path(), &format!("{INIT} --state-check /"), 0, "Wrote engine");
        let [deployment] = written(&directory, "workload.yaml");
        assert_eq!(deployment["spec"]["replicas"], 8, "{spelling}");
        let respell = format!("sed -i 's/replicas: 8/replicas: {spelling}/' decree/workload.yaml");
        assert_script(directory.path(), &format!("{respell} && {VALIDATE}"), 0, "is valid");
    }
}

#[test]
fn a_refusal_names_the_file_the_object_and_the_field() {
    let with_other = |object: &str| format!("{DEPLOYMENT}---\n{{metadata: {{name: x}}, {object}}}\n");
    let policy = "apiVersion: networking.k8s.io/v1, kind: NetworkPolicy";
    for (manifests, object, problem) in [
        (with_replicas("'3'"), "Deployment opa", "spec.replicas: must be a 32-bit integer"),
        (with_replicas("2.5"), "Deployment opa", "spec.replicas: must be a 32-bit integer"),
        (
            DEPLOYMENT.replace(REPLICAS, "  replica: 3\n"),
            "Deployment opa",
            "spec.replica: unknown field. Did you mean replicas?",
        ),
        (
            DEPLOYMENT.replace("'on'", "on"),
            "Deployment opa",
            "spec.template.spec.containers[0].env[0].value: must be a string. Put the value in quotes",
        ),
        (
            DEPLOYMENT.replace("apps/v1", "extensions/v1beta1"),
            "Deployment opa",
            "apiVersion: must be apps/v1",
        ),
        (
            DEPLOYMENT.replace("kind: Deployment", "kind: deployment"),
            "deployment opa",
            "kind: must be Deployment",
        ),
        (
            with_other(&format!("{policy}, spec: {{ingress: {{ports: []}}}}")),
            "NetworkPolicy x",
            "spec.ingress: must be a list",
        ),
        (
            with_other("apiVersion: v1, kind: NetworkPolicy"),
            "NetworkPolicy x",
            "apiVersion: must be networking.k8s.io/v1",
        ),
        (with_other("apiVersion: v1, Kind: Service"), "x", "kind: is required"),
    ] {
        let directory = directory_with(&format!("{ENGINE}---\n{manifests}"));
        for command in ["decree init -f in.yaml", "decree validate --production -f in.yaml"] {
            assert_script(
                directory.path(),
                command,
                1,
                &format!("in.yaml: {object} is invalid:\n  {problem}"),
            );
        }
    }
}

#[test]
fn what_is_not_understood_is_named() {
    let misplaced = DEPLOYMENT.replace("        readinessProbe", "      readinessProbe");
    let directory = directory_with(&format!("{ENGINE}---\n{misplaced}"));
    let path = directory.path();
    let expected = "has unknown fields, which are not checked: spec.template.spec.readinessProbe";
    assert_script(path, "decree validate --production -f in.yaml", 1, expected);

    std::fs::write(path.join("kustomization.yaml"), "namespace: live\nreplicas: [{name: opa, count: 5}]\n")
        .unwrap();
    assert_script(path, "decree init -f .", 0, "is not applied to the other files, but it has: replicas");
    let [kustomization] = written(&directory, "kustomization.yaml");
    assert_eq!(kustomization["namespace"], "live");
}
