//! An application may not write to a volume that outlives its pod, unless the volume is declared as scratch.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

const ENGINE: &str = "keeper";
const REMEDIES: [&str; 4] = ["readOnly: true", "agents[].app.scratch", ENGINE, "emptyDir"];

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_writable_volume_that_outlives_the_pod_is_rejected_with_advice() -> Result<()> {
    TestCluster::of_test()?.in_namespace("volumes", |namespace| {
        namespace.apply(&manifests::recorder_engine(namespace.cluster(), ENGINE).to_string())?;
        let claim = json!({"name": "data", "persistentVolumeClaim": {"claimName": "none"}});
        let share = json!({"name": "data", "nfs": {"server": "s", "path": "/p"}});
        let host_path = json!({"name": "data", "hostPath": {"path": "/var/empty"}});
        for (volume, kind) in [(&claim, "persistentVolumeClaim"), (&share, "nfs"), (&host_path, "hostPath")] {
            let refusal = namespace.apply_expect_refused(&pod_with_volume(volume, false).to_string())?;
            let words = REMEDIES.iter().chain([&"volume data", &kind]);
            for word in words {
                ensure!(refusal.contains(word), "{word:?} is not in the refusal: {refusal}");
            }
            println!("{}", refusal.lines().last().unwrap_or_default());
        }
        ensure!(
            restart_scope(namespace, &pod_with_volume(&claim, true))? == "Container",
            "a read-only volume must not require a pod restart"
        );
        let empty = json!({"name": "data", "emptyDir": {}});
        ensure!(
            restart_scope(namespace, &pod_with_volume(&empty, false))? == "Pod",
            "a writable emptyDir must require a pod restart"
        );
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_stateful_set_runs_once_its_claim_is_declared_as_scratch() -> Result<()> {
    TestCluster::of_test()?.in_namespace("scratch", |namespace| {
        let mut engine = manifests::recorder_engine(namespace.cluster(), ENGINE);
        namespace.apply(&engine.to_string())?;
        namespace.apply(&stateful_set().to_string())?;
        let event = namespace.wait_event(ENGINE, "agents[].app.scratch", Duration::from_secs(60))?;
        println!("{}", event["message"]);
        ensure!(namespace.list_json("pods", "")?.is_empty(), "a pod was created despite the rejection");

        engine["spec"]["agents"][0]["app"]["scratch"] = json!(["data"]);
        namespace.apply(&engine.to_string())?;
        namespace.wait_agents(ENGINE, 1, Duration::from_secs(180))?;
        let status = namespace.get_json("pod", &format!("{ENGINE}-0"))?["metadata"]["annotations"]
            ["decree.dev/status"]
            .clone();
        ensure!(status.as_str().is_some_and(|text| text.contains(r#""restart":"Container""#)), "{status}");
        Ok(())
    })
}

/// A standalone recorder pod with a volume.
fn pod_with_volume(volume: &Value, read_only: bool) -> Value {
    let mut pod = manifests::recorder_pod(ENGINE);
    pod["spec"]["volumes"] = json!([volume]);
    let mount = json!({"name": "data", "mountPath": "/data", "readOnly": read_only});
    pod["spec"]["containers"][0]["volumeMounts"] = json!([mount]);
    pod
}

fn stateful_set() -> Value {
    let mut set = manifests::recorders(ENGINE, 1, &[]);
    set["kind"] = json!("StatefulSet");
    set["spec"]["serviceName"] = json!(ENGINE);
    set["spec"]["template"]["spec"]["containers"][0]["volumeMounts"] =
        json!([{"name": "data", "mountPath": "/data"}]);
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim}]);
    set
}

/// Creates the pod as a dry run and returns the restart scope that the webhook chose.
fn restart_scope(namespace: &Namespace, pod: &Value) -> Result<String> {
    let arguments = ["--namespace", namespace.name(), "apply", "--dry-run=server", "-o", "json", "-f", "-"];
    let admitted = namespace.cluster().kubectl_with_input(&arguments, &pod.to_string())?;
    let admitted: Value = serde_json::from_str(&admitted).context("read the pod")?;
    let status = admitted["metadata"]["annotations"]["decree.dev/status"].as_str();
    let status: Value = serde_json::from_str(status.context("find the injection status")?)?;
    println!("restart: {}, because {}", status["restart"], status["because"]);
    status["restart"].as_str().map(str::to_owned).context("find the restart scope")
}
