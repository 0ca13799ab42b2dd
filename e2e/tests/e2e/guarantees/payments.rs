//! The payments example runs from its own manifests, and gains a class while it runs.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use decree_e2e::client::Client;
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::parts::progress::Progress;
use decree_e2e::workload::payments::{Payments, copy_example, write_audit_manifest};
use decree_e2e::{Namespace, TestCluster};
use serde_json::json;

const ENGINE: &str = "payments";
const TIMEOUT: Duration = Duration::from_secs(300);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_example_decides_pays_learns_and_gains_a_class() -> Result<()> {
    TestCluster::of_test()?.in_namespace("payments", |namespace| {
        let directory = tempfile::tempdir()?;
        let example = copy_example(directory.path())?;
        deploy(namespace, directory.path(), &example)?;
        namespace.wait_agents(ENGINE, 5, TIMEOUT)?;
        namespace.wait_ready_pods("app in (fraud, anomaly, payouts)", 3, TIMEOUT)?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        let mut payments =
            Payments::new(namespace.service_client(ENGINE)?, namespace.service_client("learner")?);
        payments.check_decisions()?;
        payments.check_expiry()?;
        namespace.scale("deployment/anomaly", 0)?;
        payments.check_without_anomaly_model()?;

        namespace.kubectl(&[
            "apply",
            "--filename",
            &write_audit_manifest(&example)?.display().to_string(),
        ])?;
        namespace.scale("deployment/audit", 1)?;
        namespace.wait_agents(ENGINE, 6, TIMEOUT)?;
        payments.check_audit(&namespace.service_client("audit")?)?;
        payments.check_payouts(&namespace.service_client("payouts")?, 0)?;

        let pods = namespace.wait_ready_pods("app=learner", 2, TIMEOUT)?;
        let learners =
            pods.iter().map(|pod| Ok(Client::new(format!("http://{}:8000", Agent::of_pod(pod)?.address))));
        payments.check_learning(&learners.collect::<Result<Vec<_>>>()?)?;
        namespace.wait_reported_digests_equal(ENGINE, TIMEOUT)?;
        namespace.wait_engine(ENGINE, "Subscriptions", "True", TIMEOUT).map(drop)
    })
}

/// Applies `example`, which is in `directory`, with only the images replaced.
fn deploy(namespace: &Namespace, directory: &Path, example: &Path) -> Result<()> {
    let cluster = namespace.cluster();
    let packages = cluster.parts().ensure_payments(&Progress::new())?;
    let image = Image::of_python(&cluster.image("payments"), &packages)?.with_directory("app", example)?;
    images::load(cluster, &image)?;
    let replace = |name: &str, replacement: &str| {
        let image = cluster.image(replacement);
        let (new_name, tag) = image.rsplit_once(':').unwrap_or_default();
        json!({"name": name, "newName": new_name, "newTag": tag})
    };
    let overlay = json!({
        "resources": ["payments"],
        "images": [replace("REGISTRY/payments", "payments"), replace("openpolicyagent/opa", "opa")],
    });
    std::fs::write(directory.join("kustomization.yaml"), overlay.to_string())?;
    namespace.kubectl(&["apply", "--kustomize", &directory.display().to_string()]).map(drop)
}
