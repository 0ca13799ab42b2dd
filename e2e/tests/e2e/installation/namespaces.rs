//! An operator with `watchNamespaces` serves those namespaces, and has no access to others.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::manifests;
use decree_e2e::install::{self, NAMESPACE, RELEASE};
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

use super::{ENGINE, INSTALLATION};

const TIMEOUT: Duration = Duration::from_secs(240);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_limited_operator_serves_only_its_namespaces_even_if_one_loses_its_role() -> Result<()> {
    let _guard = INSTALLATION.lock();
    let cluster = TestCluster::of_test()?;
    let second = cluster.namespace("second")?;
    let outside = cluster.namespace("outside")?;
    let mut engine = manifests::recorder_engine(&cluster, ENGINE);
    engine["spec"]["kafka"]["deletionPolicy"] = json!("Delete");
    let engine = engine.to_string();
    cluster.in_namespace("first", |first| {
        install::with_limited_operator(&cluster, &[first.name(), second.name()], || {
            outside.apply(&engine)?;
            // Deleting the namespace would have the same effect.
            let binding = format!("{RELEASE}-engines");
            let mut saved = second.get_json("rolebinding", &binding)?;
            second.kubectl(&["delete", "rolebinding", &binding])?;
            cluster.kubectl(&["--namespace", NAMESPACE, "rollout", "restart", "deployment", RELEASE])?;
            install::wait_for_rollout(&cluster)?;
            first.apply(&engine)?;
            first.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
            first.apply(&manifests::recorders(ENGINE, 1, &[]).to_string())?;
            first.wait_agents(ENGINE, 1, TIMEOUT)?;
            ensure_ignored(&outside)?;
            // The operator evicts an uninjected pod only after this response.
            let check = dry_run(&cluster, NAMESPACE, "decree-injection-check");
            ensure!(fails_with(&check, "no DecisionEngine named"), "{check:?}");

            saved["metadata"] = json!({"name": binding});
            second.apply(&saved.to_string())?;
            second.apply(&engine)?;
            second.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;

            let finalizers = |namespace: &Namespace| {
                anyhow::Ok(namespace.get_json("decisionengine", ENGINE)?["metadata"]["finalizers"].take())
            };
            ensure!(finalizers(first)?.is_array() && finalizers(&second)?.is_array());
            cluster.helm(&["uninstall", RELEASE, "--namespace", NAMESPACE, "--wait", "--timeout", "180s"])?;
            ensure!(finalizers(first)?.is_null() && finalizers(&second)?.is_null());
            Ok(())
        })
    })
}

fn ensure_ignored(outside: &Namespace) -> Result<()> {
    let operator = format!("--as=system:serviceaccount:{NAMESPACE}:{RELEASE}");
    outside.kubectl(&["create", "secret", "generic", "private"])?;
    for resource in ["secret/private", "pods"] {
        let read = outside.kubectl(&["get", resource, &operator]);
        ensure!(fails_with(&read, "Forbidden"), "{resource}: {read:?}");
    }
    let pod = dry_run(outside.cluster(), outside.name(), ENGINE)?;
    ensure!(pod["spec"]["initContainers"].is_null(), "{pod}");
    let advice = Cli::new(outside)?.wait_failure("NamespaceNotWatched", TIMEOUT)?;
    ensure!(advice.contains(outside.name()), "{advice}");
    let engine = outside.get_json("decisionengine", ENGINE)?;
    ensure!(engine["status"]["topic"].is_null() && engine["metadata"]["finalizers"].is_null(), "{engine}");
    Ok(())
}

/// Submits a pod of `engine` as a dry run, and returns it as admitted.
fn dry_run(cluster: &TestCluster, namespace: &str, engine: &str) -> Result<Value> {
    let create = ["--namespace", namespace, "create", "--dry-run=server", "-o", "json", "-f", "-"];
    let pod = cluster.kubectl_with_input(&create, &manifests::recorder_pod(engine).to_string())?;
    Ok(serde_json::from_str(&pod)?)
}

fn fails_with<T>(result: &Result<T>, text: &str) -> bool {
    result.as_ref().is_err_and(|error| format!("{error:#}").contains(text))
}
