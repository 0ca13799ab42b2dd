//! `decree init`, and `decree validate --production` on what it writes.

use std::fs;

use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;

mod charts;
mod reading;
mod volumes;
mod writers;

use crate::support::{ENGINE, assert_script};

const INIT: &str = "decree init -f in.yaml --replicate 'PUT /v1/'";
const VALIDATE: &str = "decree validate --production -f decree";
const DEPLOYMENT: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: opa, namespace: shop}
spec:
  replicas: 2
  strategy: {type: Recreate}
  selector: {matchLabels: {app: opa}}
  template:
    metadata: {labels: {app: opa}}
    spec:
      volumes: [{name: key, secret: {secretName: key, defaultMode: 0400}}]
      containers:
      - name: opa
        image: opa:1
        env: [{name: DEBUG, value: 'on'}]
        resources: {limits: {cpu: 0.5}}
        volumeMounts: [{name: key, mountPath: /key, readOnly: yes}]
        ports: [{name: api, containerPort: 8181}]
        readinessProbe: {httpGet: {path: /health, port: api}}
";
const SECOND_CONTAINER: &str = "      - {name: logs, image: logs}\n";
/// As from `kubectl get -o yaml`.
const LIST: &str = "\
---
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: Service
  metadata: {name: opa, uid: u, resourceVersion: '7'}
  spec: {clusterIP: 10.0.0.9, selector: {app: opa}, ports: [{port: 8181}]}
  status: {loadBalancer: {}}
- apiVersion: autoscaling/v2
  kind: HorizontalPodAutoscaler
  metadata: {name: opa}
  spec: {scaleTargetRef: {kind: Deployment, name: opa}, minReplicas: 2, maxReplicas: 9}
- {apiVersion: v1, kind: Pod, metadata: {name: opa-1, ownerReferences: [{name: opa}]}}
- {apiVersion: v1, kind: Secret, metadata: {name: key}}
";

fn directory_with(manifests: &str) -> TempDir {
    let directory = TempDir::new().unwrap();
    fs::write(directory.path().join("in.yaml"), manifests).unwrap();
    directory
}

/// [`DEPLOYMENT`] with a claim for the application's files, for which it must become a StatefulSet. The mount has these
/// further fields.
fn deployment_with_claim(mount: &str) -> String {
    DEPLOYMENT
        .replace("volumes: [", "volumes: [{name: data, persistentVolumeClaim: {claimName: files}}, ")
        .replace("volumeMounts: [", &format!("volumeMounts: [{{name: data, mountPath: /data{mount}}}, "))
}

fn written<const N: usize>(directory: &TempDir, file: &str) -> [Value; N] {
    documents(directory, file).try_into().unwrap()
}

fn documents(directory: &TempDir, file: &str) -> Vec<Value> {
    let text = fs::read_to_string(directory.path().join("decree").join(file)).unwrap();
    serde_yaml::Deserializer::from_str(&text).map(|document| Value::deserialize(document).unwrap()).collect()
}

#[test]
fn everyday_manifests_become_an_engine_that_passes_the_production_checks() {
    let directory =
        directory_with(&format!("\u{feff}{DEPLOYMENT}{SECOND_CONTAINER}{LIST}").replace('\n', "\r\n"));
    let flags = "--container opa --state-check /v1/data --key segment:3 --writer ci/deploy --restricted \
                 --upstream llm=https://llm.example --upstream-header 'llm=X-Key: hidden'";
    assert_script(directory.path(), &format!("{INIT} {flags}"), 0, "Create the Secret upstream-header.llm");
    assert_script(directory.path(), VALIDATE, 0, "DecisionEngine opa is valid");
    assert_script(directory.path(), "! grep -r hidden decree && cat decree/workload.yaml", 0, "value: 'on'");

    let [_group, engine] = written(&directory, "engine.yaml");
    let class = &engine["spec"]["agents"][0];
    let app = json!({"container": "opa", "port": 8181, "health": {"path": "/health"}, "stateCheck": {"path": "/v1/data"}});
    assert_eq!(class["app"], app);
    assert_eq!(engine["spec"]["snapshots"], json!({"retain": "168h"}));
    let replicate = json!({
        "rules": [{"methods": ["PUT"], "pathPrefix": "/v1/", "key": {"segment": 3}}], "concurrency": 64, "readYourWrites": true,
        "authorize": {"jwt": {"audiences": ["opa.shop"], "subjects": ["system:serviceaccount:ci:deploy"]}},
    });
    assert_eq!(class["replicate"], replicate);

    let [deployment] = written(&directory, "workload.yaml");
    let pod = &deployment["spec"]["template"]["spec"];
    assert_eq!(pod["volumes"][0]["secret"]["defaultMode"], 0o400);
    assert_eq!(pod["containers"][1]["securityContext"]["capabilities"]["drop"], json!(["ALL"]));

    let [service, autoscaler] = written(&directory, "resources.yaml");
    let spec = json!({"selector": {"app": "opa", "decree.dev/engine": "opa"}, "ports": [{"port": 8181, "targetPort": 7072}]});
    assert_eq!(
        service,
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "opa"}, "spec": spec})
    );
    let target = json!({"kind": "Deployment", "name": "opa"});
    assert_eq!(autoscaler["spec"], json!({"scaleTargetRef": target, "minReplicas": 2, "maxReplicas": 9}));
}

#[test]
fn a_deployment_gets_only_labels_and_a_preference_for_spreading() {
    let directory = directory_with(&DEPLOYMENT.replace("replicas: 2", "replicas: 1"));
    let script = format!("{INIT} --state-check /v1/data");
    assert_script(directory.path(), &script, 0, "voters for the log: 3 with a claim of 2Gi each");
    assert_script(
        directory.path(),
        &format!("{VALIDATE} | grep FAIL | cut -d: -f1 | xargs echo all:"),
        0,
        "all: FAIL TooFewReplicas\n",
    );

    let [_group, _writer, engine] = written(&directory, "engine.yaml");
    assert_eq!(engine["spec"].get("sidecar"), None);
    let [mut deployment] = written(&directory, "workload.yaml");
    let template = deployment["spec"]["template"].take();
    let spec = json!({
        "replicas": 1, "strategy": {"type": "Recreate"}, "selector": {"matchLabels": {"app": "opa"}}, "template": null,
    });
    assert_eq!((&deployment["kind"], &deployment["spec"]), (&json!("Deployment"), &spec));
    let labels = json!({"app": "opa", "decree.dev/engine": "opa", "decree.dev/class": "app"});
    assert_eq!(template["metadata"]["labels"], labels);
    assert!(template["spec"]["affinity"]["podAntiAffinity"].is_object());
}

#[test]
fn a_deployment_that_may_run_comes_with_a_note_about_its_data() {
    for (flag, advice) in
        [("", "To keep their data, run this again with --adopt"), ("--adopt", "Export their data first")]
    {
        let expected = format!("new and empty pods replace its pods. {advice}");
        assert_script(directory_with(DEPLOYMENT).path(), &format!("{INIT} {flag}"), 0, &expected);
    }
}

#[test]
fn a_stateful_set_gets_a_claim_for_the_log_and_three_pods() {
    let manifests = DEPLOYMENT
        .replace("Deployment", "StatefulSet")
        .replace("strategy: {type: Recreate}", "serviceName: opa");
    let directory = directory_with(&manifests);
    let script = format!("{INIT} --state-check /v1/data >out && ! grep 'runs voters' out && {VALIDATE}");
    assert_script(directory.path(), &script, 0, "is valid");
    let [_group, _writer, engine] = written(&directory, "engine.yaml");
    assert_eq!(engine["spec"]["sidecar"], json!({"volume": {"name": "decree"}}));
    let [set] = written(&directory, "workload.yaml");
    assert_eq!(set["spec"]["volumeClaimTemplates"][0]["metadata"]["name"], "decree");
    assert_eq!(set["spec"]["replicas"], 3);
}

#[test]
fn an_engines_log_volume_needs_a_stateful_set_unless_the_pods_have_it() {
    let engine = format!("{ENGINE}  sidecar: {{volume: {{name: log}}}}\n");
    for (volume, kind) in [("", "StatefulSet"), ("{name: log, emptyDir: {sizeLimit: 4Gi}}, ", "Deployment")] {
        let deployment = DEPLOYMENT.replace("volumes: [", &format!("volumes: [{volume}"));
        let directory = directory_with(&format!("{engine}---\n{deployment}"));
        assert_script(directory.path(), "decree init -f in.yaml", 0, "Wrote engine");
        let [workload] = written(&directory, "workload.yaml");
        assert_eq!(workload["kind"], kind);
    }
}

#[test]
fn helm_hooks_are_left_out_and_other_autoscalers_follow_the_workload() {
    let others = "\
--- {apiVersion: v1, kind: Pod, metadata: {name: test, annotations: {helm.sh/hook: test}}}
--- {apiVersion: batch/v1, kind: Job, metadata: {name: wipe, annotations: {helm.sh/hook: pre-delete}}}
--- {apiVersion: v1, kind: ConfigMap, metadata: {name: setup, annotations: {helm.sh/hook: pre-install}}}
--- {apiVersion: keda.sh/v1alpha1, kind: ScaledObject, metadata: {name: a}, spec: {scaleTargetRef: {name: opa}}}
--- {apiVersion: keda.sh/v1alpha1, kind: ScaledObject, metadata: {name: b}, spec: {scaleTargetRef: {name: web}}}
";
    let directory = directory_with(&(deployment_with_claim("") + &others.replace("--- ", "---\n")));
    assert_script(directory.path(), &format!("{INIT} --start-empty"), 0, "Job wipe was not copied");
    let [setup, autoscaler, unrelated] = written(&directory, "resources.yaml");
    assert_eq!(setup["metadata"]["name"], "setup");
    assert_eq!(autoscaler["spec"]["scaleTargetRef"], json!({"kind": "StatefulSet", "name": "opa"}));
    assert_eq!(unrelated["spec"]["scaleTargetRef"], json!({"name": "web"}));
}

#[test]
fn a_container_that_could_bypass_the_log_is_named() {
    let directory = directory_with(&format!("{DEPLOYMENT}{SECOND_CONTAINER}"));
    let expected = "container logs sends or forwards writes to port 8181, change that to 7072";
    assert_script(directory.path(), &format!("{INIT} --container opa"), 0, expected);
}

#[test]
fn an_engine_is_completed_open_points_are_reported_and_no_file_is_overwritten() {
    let directory = directory_with(&format!("{ENGINE}---\n{DEPLOYMENT}"));
    let path = directory.path();
    assert_script(path, "decree init -f - < in.yaml", 0, "FAIL  NoStateCheck");
    assert_script(path, &format!("{VALIDATE} -o json"), 1, r#""reason":"NoStateCheck""#);
    let [_group, writer, engine] = written(&directory, "engine.yaml");
    assert_eq!(writer["metadata"]["name"], "credit-writer");
    assert_eq!(engine["spec"]["agents"][0]["replicate"]["service"]["name"], "credit-decree");

    assert_script(path, "rm decree/engine.yaml; decree init -f in.yaml", 1, "workload.yaml already exists");
    assert!(!path.join("decree/engine.yaml").exists());
}

#[test]
fn ambiguous_or_unfit_manifests_write_nothing() {
    for (manifests, expected) in [
        (LIST.to_owned(), "no Deployment or StatefulSet"),
        (format!("{DEPLOYMENT}---\n{}", DEPLOYMENT.replace("opa", "web")), "--workload: opa, web"),
        (format!("{DEPLOYMENT}{SECOND_CONTAINER}"), "--container: opa, logs"),
        (DEPLOYMENT.replace("8181}", "8181}, {containerPort: 9000}"), "--port: [8181, 9000]"),
        (DEPLOYMENT.replace("{name: api, containerPort: 8181}", ""), "name no port"),
        (DEPLOYMENT.replace("8181", "7071"), "the sidecar's port 7071"),
        (
            DEPLOYMENT.replace("      volumes:", "      hostNetwork: yes\n      volumes:"),
            "Remove hostNetwork",
        ),
        (
            DEPLOYMENT.replace("/key", "/run/decree"),
            "cannot convert in.yaml: Deployment opa: Container \"opa\" mounts",
        ),
        (DEPLOYMENT.replacen("name: opa", "name: Zoë", 1), "metadata.name: must have only lower-case"),
        (DEPLOYMENT.replacen("app: opa", "app: other", 1), "spec.selector: does not match"),
        (format!("{DEPLOYMENT}---\n{}", DEPLOYMENT.replace("opa:1", "opa:2")), "with other content"),
        (DEPLOYMENT.replace("port: api", "port: api, scheme: HTTPS"), "serves HTTPS"),
        (DEPLOYMENT.replace("{labels: {app: opa}}", "{labels: [a]}"), "Deployment opa is invalid"),
        (DEPLOYMENT.replace("app: opa", "decree.dev/engine: old"), "already belongs to engine old"),
    ] {
        let directory = directory_with(&manifests);
        assert_script(directory.path(), INIT, 1, expected);
        assert!(!directory.path().join("decree").exists());
    }
}

#[test]
fn restricted_is_refused_for_pods_that_would_not_start_with_it() {
    for field in ["privileged: true", "runAsUser: 0"] {
        let directory = directory_with(&format!("{DEPLOYMENT}        securityContext: {{{field}}}\n"));
        let (name, _) = field.split_once(':').unwrap();
        let expected = format!("spec.template.spec.containers[0].securityContext.{name}.");
        assert_script(directory.path(), &format!("{INIT} --restricted"), 1, &expected);
    }
}

#[test]
fn restricted_names_the_containers_that_depend_on_their_images_user() {
    let manifests = format!("{DEPLOYMENT}        securityContext: {{runAsUser: 7}}\n{SECOND_CONTAINER}");
    let script = format!("{INIT} --container opa --restricted");
    assert_script(directory_with(&manifests).path(), &script, 0, "have no runAsUser: logs.");
}

#[test]
fn a_deterministic_class_needs_no_generator() {
    for (flag, runtime) in [("node", "Node"), ("java", "Java")] {
        let directory = directory_with(DEPLOYMENT);
        assert_script(directory.path(), &format!("{INIT} --deterministic {flag}"), 0, "");
        let [_group, _writer, engine] = written(&directory, "engine.yaml");
        let hook = &engine["spec"]["agents"][0]["app"]["deterministic"];
        assert_eq!(*hook, json!({"runtime": runtime}));
    }
}

#[test]
fn the_settings_of_the_last_local_run_are_deployed() {
    let directory = directory_with(DEPLOYMENT);
    let init = "decree init -f in.yaml --from-dev --digest-ignore /later";
    assert_script(directory.path(), init, 1, "Run decree dev first");
    // The settings are saved before the program starts.
    assert_script(
        directory.path(),
        "decree dev --listen 0 --state-in-dir -- false",
        1,
        "exited with status 1",
    );
    assert_script(directory.path(), init, 1, "no claim for those files");
    let dev = "decree dev --listen 0 --reset --store-header Cookie --digest-ignore /took -- false";
    assert_script(directory.path(), dev, 1, "exited with status 1");
    assert_script(directory.path(), init, 0, "");
    let written = fs::read_to_string(directory.path().join("decree/engine.yaml")).unwrap();
    for setting in ["PATCH", "Cookie", "/took", "/later"] {
        assert!(written.contains(setting), "{setting}: {written}");
    }
}
