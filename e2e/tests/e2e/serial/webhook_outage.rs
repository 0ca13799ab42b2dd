//! All operator replicas are killed while labeled pods start. Each pod either gets a sidecar or is visibly
//! rejected, and none runs without one.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::faults::ContainerProcess;
use decree_e2e::fixtures::agents::is_serving;
use decree_e2e::fixtures::manifests;
use decree_e2e::util::wait;
use decree_e2e::{Namespace, TestCluster, install};
use decree_wire::pod::CONTAINER;
use serde_json::Value;

use super::{operator, repair};

const ENGINE: &str = "ledger";
const TIMEOUT: Duration = Duration::from_secs(60);
const BEFORE: usize = 5;
const PODS: usize = 30;
/// Poll interval for the first new pod.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum attempts to get a pod rejected, because the kill races with pod creation.
const ATTEMPTS: usize = 5;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn no_labelled_pod_runs_without_a_sidecar() -> Result<()> {
    repair::in_namespace("outage", |namespace| {
        namespace.start_recorder_engine(ENGINE, TIMEOUT)?;
        for attempt in 1..=ATTEMPTS {
            let name = format!("{ENGINE}-{attempt}");
            scale_up_while_killing_the_operator(namespace, &name)?;
            if let Some(refusal) = refusal(namespace, &name)? {
                println!("rejected during the outage: {refusal}");
                return Ok(());
            }
            namespace.kubectl(&["delete", "deployment", &name, "--cascade=foreground"])?;
        }
        bail!(
            "in {ATTEMPTS} attempts all pods were created before the operator was killed, so nothing was tested"
        )
    })
}

fn scale_up_while_killing_the_operator(namespace: &Namespace, name: &str) -> Result<()> {
    let mut workload = manifests::recorders(ENGINE, BEFORE, &[]);
    workload["metadata"]["name"] = name.into();
    workload["spec"]["selector"]["matchLabels"]["app"] = name.into();
    workload["spec"]["template"]["metadata"]["labels"]["app"] = name.into();
    namespace.apply(&workload.to_string())?;
    let selector = format!("app={name}");
    wait_injected(namespace, &selector, BEFORE)?;

    // Resolve the processes first, because all pods are created within a second.
    let operators = operator::processes(namespace.cluster())?;
    namespace.scale(&format!("deployment/{name}"), PODS)?;
    let created = wait::until_every(POLL_INTERVAL, "the first of the new pods", TIMEOUT, || {
        let created = namespace.list_json("pods", &selector)?.len();
        Ok((created > BEFORE).then_some(created))
    })?;
    kill_and_delete(namespace.cluster(), &operators)?;
    println!("the operator was killed when {created} of {PODS} pods existed");
    wait_injected(namespace, &selector, PODS)?;
    println!("{PODS} pods, each with a sidecar");
    // Pods created during the outage must become normal agents. Checking the first is enough.
    namespace.wait("more ready agents than before the outage", 2 * TIMEOUT, || {
        let ready = namespace.list_json("pods", &selector)?.iter().filter(|pod| is_serving(pod)).count();
        ensure!(ready > BEFORE, "{ready} are ready");
        Ok(Some(()))
    })
}

/// Waits for `count` pods, and fails if any pod is ever seen without a sidecar.
fn wait_injected(namespace: &Namespace, selector: &str, count: usize) -> Result<()> {
    let uninjected = namespace.wait(&format!("{count} pods"), 2 * TIMEOUT, || {
        let pods = namespace.list_json("pods", selector)?;
        if let Some(uninjected) = pods.iter().find(|pod| !has_sidecar(pod)) {
            return Ok(Some(Some(uninjected.clone())));
        }
        ensure!(pods.len() == count, "{} pods exist", pods.len());
        Ok(Some(None))
    })?;
    match uninjected {
        None => Ok(()),
        Some(uninjected) => bail!("a pod has no sidecar: {uninjected}"),
    }
}

fn has_sidecar(pod: &Value) -> bool {
    let containers = pod["spec"]["initContainers"].as_array();
    containers.is_some_and(|all| all.iter().any(|container| container["name"] == CONTAINER))
}

/// Deletes all replicas. Their processes are killed first to prevent a graceful shutdown.
fn kill_and_delete(cluster: &TestCluster, operators: &[ContainerProcess]) -> Result<()> {
    operators.iter().try_for_each(ContainerProcess::kill)?;
    let selector = format!("--selector=app.kubernetes.io/instance={}", install::RELEASE);
    let delete = ["-n", install::NAMESPACE, "delete", "pod", &selector, "--grace-period=0", "--force"];
    cluster.kubectl(&delete).map(drop).context("delete the operator's pods")
}

/// The message of a `FailedCreate` Event from the Deployment's ReplicaSet, if any.
fn refusal(namespace: &Namespace, deployment: &str) -> Result<Option<String>> {
    let events = namespace.list_json("events", "")?;
    let of_deployment = |event: &&Value| {
        event["reason"] == "FailedCreate"
            && event["involvedObject"]["name"].as_str().is_some_and(|name| name.starts_with(deployment))
    };
    Ok(events.iter().find(of_deployment).map(|event| event["message"].to_string()))
}
