//! Group membership follows the number of pods, both for a StatefulSet with ordered starts and restarts and
//! for a Deployment that an autoscaler scales to one and back.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::{Agent, status_of};
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

const ENGINE: &str = "tally";
const VOTERS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(60);
const GROUP_TIMEOUT: Duration = Duration::from_secs(300);
/// Posts after each change.
const POSTS: usize = 20;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_ordered_stateful_set_forms_a_group_and_survives_a_rolling_restart() -> Result<()> {
    TestCluster::of_test()?.in_namespace("ordered", |namespace| {
        let mut pods = manifests::counters(ENGINE, VOTERS);
        pods["kind"] = json!("StatefulSet");
        pods["spec"]["serviceName"] = json!(ENGINE);
        pods["spec"]["podManagementPolicy"] = json!("OrderedReady");
        let service = start(namespace, &pods)?;
        let mut posted = Vec::new();
        post(&service, &mut posted)?;
        let before = uids(namespace)?;
        let set = format!("statefulset/{ENGINE}");
        namespace.restart(&set)?;
        namespace.wait_rollout(&set)?;
        namespace.wait_group(ENGINE, VOTERS, VOTERS, GROUP_TIMEOUT)?;
        let after = uids(namespace)?;
        ensure!(
            after.iter().all(|uid| !before.contains(uid)),
            "some pods were not replaced: {before:?} {after:?}"
        );
        post(&service, &mut posted)?;
        ensure_all_applied(namespace, VOTERS, &posted)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn membership_follows_an_autoscaler_down_to_one_pod_and_back() -> Result<()> {
    TestCluster::of_test()?.in_namespace("sizes", |namespace| {
        let service = start(namespace, &manifests::counters(ENGINE, VOTERS))?;
        let mut posted = Vec::new();
        for pods in [5, VOTERS, 1, VOTERS] {
            namespace.apply(&autoscaler(pods).to_string())?;
            namespace.wait_group(ENGINE, pods, VOTERS.min(pods), GROUP_TIMEOUT)?;
            post(&service, &mut posted)?;
            ensure_all_applied(namespace, pods, &posted)?;
            wait_drains_blocked(namespace, pods == 1)?;
        }
        Ok(())
    })
}

/// Waits until `DrainsBlocked` matches `blocked`. Evicting a group's only pod would lose the log.
fn wait_drains_blocked(namespace: &Namespace, blocked: bool) -> Result<()> {
    namespace.wait("DrainsBlocked to match the group's size", TIMEOUT, || {
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        let is_blocked = status_of(&engine, "DrainsBlocked") == Some("True");
        ensure!(is_blocked == blocked, "{}", engine["status"]);
        Ok(Some(()))
    })
}

/// An autoscaler with a fixed replica count, so that it needs no metrics.
fn autoscaler(pods: usize) -> Value {
    json!({
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": ENGINE},
        "spec": {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": ENGINE},
            "minReplicas": pods,
            "maxReplicas": pods,
        },
    })
}

/// Creates the engine, group and pods, waits for all voters, and returns a client for the engine's Service.
fn start(namespace: &Namespace, pods: &Value) -> Result<Client> {
    namespace.apply_counter_group(ENGINE, VOTERS, pods)?;
    namespace.wait_group(ENGINE, VOTERS, VOTERS, GROUP_TIMEOUT)?;
    Ok(Client::with_timeout(format!("http://{}", namespace.service_address(ENGINE)?), Duration::from_secs(5)))
}

fn uids(namespace: &Namespace) -> Result<Vec<String>> {
    let uid = |pod: &Value| pod["metadata"]["uid"].as_str().map(str::to_owned).context("find a pod's uid");
    namespace.agent_pods(ENGINE)?.iter().map(uid).collect()
}

fn post(service: &Client, posted: &mut Vec<String>) -> Result<()> {
    for _ in 0..POSTS {
        let token = format!("token-{}", posted.len());
        let request = Request::post_token("/increment", &token);
        service.send_acknowledged(&request, TIMEOUT)?;
        posted.push(token);
    }
    Ok(())
}

/// Checks that every pod has each token once, in the order posted.
fn ensure_all_applied(namespace: &Namespace, pods: usize, posted: &[String]) -> Result<()> {
    let agents = namespace.wait_agents(ENGINE, pods, GROUP_TIMEOUT)?;
    namespace.wait_equal_digests(&agents, TIMEOUT)?;
    for Agent { pod, address } in &agents {
        let application = Client::new(format!("http://{address}:{}", manifests::COUNTER_PORT));
        let tokens: Vec<String> = serde_json::from_value(application.get_json("/tokens")?)?;
        ensure!(tokens == posted, "{pod} has {tokens:?}");
    }
    Ok(())
}
