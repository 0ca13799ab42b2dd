//! Manifests are accepted as people write them, and admission warns only about what cannot work.

use std::io::Write;
use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

const ENGINE: &str = "policy";
const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn unquoted_numbers_lower_case_methods_and_ordinary_pods_are_accepted() -> Result<()> {
    TestCluster::of_test()?.in_namespace("manifests", |namespace| {
        let mut engine = manifests::opa_engine(namespace.cluster(), ENGINE);
        engine["spec"]["kafka"]["topic"] =
            json!({"config": {"segment.bytes": 268_435_456, "max.message.bytes": 2_097_152}});
        engine["spec"]["agents"][0]["replicate"]["rules"][0]["methods"] = json!(["put", "Patch"]);
        namespace.apply(&engine.to_string())?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;

        let template = manifests::opa(ENGINE, 1)["spec"]["template"].take();
        let metadata = json!({"name": "opa", "labels": template["metadata"]["labels"]});
        let mut pod =
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]});
        // If the API server is slow to list Services, the webhook keeps both port names, which causes a warning.
        let admitted = namespace.wait("admission without a warning", TIMEOUT, || {
            let (admitted, warnings) = dry_run(namespace, &pod)?;
            ensure!(warnings.is_empty(), "{warnings}");
            Ok(Some(admitted))
        })?;
        ensure!(admitted["spec"]["containers"][0]["ports"][0]["containerPort"] == 7072, "{admitted}");

        pod["spec"]["containers"][0]["readinessProbe"] =
            json!({"httpGet": {"scheme": "HTTPS", "port": "http"}});
        let (_, warnings) = dry_run(namespace, &pod)?;
        ensure!(warnings.contains("container opa serves TLS on port 8181"), "{warnings}");

        // The sidecar's own name for the port stays where a Service uses it.
        let spec = json!({"selector": {"app": ENGINE}, "ports": [{"port": 80, "targetPort": "decree-http"}]});
        namespace.apply(
            &json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "own"}, "spec": spec})
                .to_string(),
        )?;
        let (admitted, _) = dry_run(namespace, &pod)?;
        ensure!(admitted["spec"]["initContainers"][0]["ports"][1]["name"] == "decree-http", "{admitted}");
        Ok(())
    })
}

/// Returns the pod as it would be admitted, and the warnings.
fn dry_run(namespace: &Namespace, pod: &Value) -> Result<(Value, String)> {
    let mut manifest = tempfile::NamedTempFile::new()?;
    manifest.write_all(pod.to_string().as_bytes())?;
    let arguments = ["-n", namespace.name(), "create", "--dry-run=server", "-o", "json", "-f", "-"];
    let output = namespace.cluster().kubectl_command(&arguments).stdin(manifest.reopen()?).output()?;
    let warnings = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{warnings}");
    Ok((serde_json::from_slice(&output.stdout)?, warnings))
}
