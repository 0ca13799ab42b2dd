//! `decree check` while the operator is stopped.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::manifests;
use decree_e2e::install::{NAMESPACE, RELEASE};
use serde_json::json;

use super::repair;

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn check_reports_a_stopped_operator_and_still_finds_a_missing_secret() -> Result<()> {
    repair::in_namespace("cli-operator", |namespace| {
        let cli = Cli::new(namespace)?;
        let deployment = format!("deployment/{RELEASE}");
        let kubectl =
            |arguments: &[&str]| namespace.cluster().kubectl(&[&["-n", NAMESPACE], arguments].concat());
        let replicas = kubectl(&["get", &deployment, "-o", "jsonpath={.spec.replicas}"])?;
        kubectl(&["scale", &deployment, "--replicas=0"])?;
        let diagnose = || {
            let stopped = cli.wait_failure("OperatorStopped", TIMEOUT)?;
            ensure!(
                stopped.contains(&format!("kubectl -n {NAMESPACE} scale deployment {RELEASE}")),
                "{stopped}"
            );
            kubectl(&[
                "wait",
                "--for=delete",
                "pod",
                "-l",
                "app.kubernetes.io/component=operator",
                "--timeout=60s",
            ])?;
            let mut engine = manifests::grouped_counter_engine(namespace.cluster(), "tally");
            engine["spec"]["agents"][0]["app"]["deliverHeaders"] = json!({"secret": {"name": "token"}});
            engine["spec"]["agents"][0]["replicate"]["authorize"] = json!({"anyone": true});
            namespace.apply(&engine.to_string())?;
            cli.wait_failure("SecretMissing", TIMEOUT).map(drop)
        };
        let diagnosed = diagnose();
        kubectl(&["scale", &deployment, &format!("--replicas={replicas}")])?;
        diagnosed
    })
}
