//! The payments example runs from its own manifests, and each decision becomes one event, also with one model down.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::checkers::cloud_events;
use decree_e2e::client::Client;
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::parts::progress::Progress;
use decree_e2e::workload::payments::{Payments, copy_example};
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

const ENGINE: &str = "payments";
const TIMEOUT: Duration = Duration::from_secs(300);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_example_decides_learns_and_emits_each_decision_once() -> Result<()> {
    TestCluster::of_test()?.in_namespace("payments", |namespace| {
        deploy(namespace)?;
        namespace.wait_agents(ENGINE, 5, TIMEOUT)?;
        namespace.wait_ready_pods("app in (fraud, anomaly)", 2, TIMEOUT)?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        let mut payments =
            Payments::new(namespace.service_client(ENGINE)?, namespace.service_client("learner")?);
        payments.check_decisions()?;
        payments.check_expiry()?;
        namespace.kubectl(&["scale", "deployment/anomaly", "--replicas=0"])?;
        payments.check_without_anomaly_model()?;

        let pods = namespace.wait_ready_pods("app=learner", 2, TIMEOUT)?;
        let learners =
            pods.iter().map(|pod| Ok(Client::new(format!("http://{}:8000", Agent::of_pod(pod)?.address))));
        let learned = payments.check_learning(&learners.collect::<Result<Vec<_>>>()?)?;
        namespace.wait_reported_digests_equal(ENGINE, TIMEOUT)?;

        let topic = format!("decree.{}.{ENGINE}.events", namespace.name());
        namespace.wait("one event for each decision and label", TIMEOUT, || {
            let events = cloud_events::events(namespace.cluster(), &topic)?;
            let (decisions, labels) =
                (fields(&events, "rules", "result"), fields(&events, "learner", "learned"));
            ensure!(decisions == payments.decisions, "{decisions:?} instead of {:?}", payments.decisions);
            ensure!(learned["learned"] == labels.len(), "{labels:?} for {learned}");
            Ok(Some(()))
        })
    })
}

/// Applies the example, with only the images and the brokers replaced.
fn deploy(namespace: &Namespace) -> Result<()> {
    let (cluster, directory) = (namespace.cluster(), tempfile::tempdir()?);
    let (example, packages) =
        (copy_example(directory.path())?, cluster.parts().ensure_payments(&Progress::new())?);
    let image = Image::of_python(&cluster.image("payments"), &packages)?.with_directory("app", &example)?;
    images::load(cluster, &image)?;
    let replace = |name: &str, own: &str| {
        let own = cluster.image(own);
        let (new_name, tag) = own.rsplit_once(':').unwrap_or_default();
        json!({"name": name, "newName": new_name, "newTag": tag})
    };
    let brokers: Vec<_> = cluster.kafka_bootstrap().split(',').map(str::to_owned).collect();
    let patch = json!([{"op": "replace", "path": "/spec/kafka/bootstrapServers", "value": brokers}]);
    let overlay = json!({
        "resources": ["payments"],
        "images": [replace("REGISTRY/payments", "payments"), replace("openpolicyagent/opa", "opa")],
        "patches": [{"target": {"kind": "DecisionEngine"}, "patch": patch.to_string()}],
    });
    std::fs::write(directory.path().join("kustomization.yaml"), overlay.to_string())?;
    namespace.kubectl(&["apply", "--kustomize", &directory.path().display().to_string()]).map(drop)
}

/// The values of `field` in the data of a class's events.
fn fields(events: &[Value], class: &str, field: &str) -> Vec<Value> {
    let own = events.iter().filter(|event| event["decreeclass"] == class);
    own.filter_map(|event| serde_json::from_str::<Value>(event["data"].as_str()?).ok()?.get(field).cloned())
        .collect()
}
