//! Remediation for group members. A leader transfers leadership before its eviction, and all members can need
//! eviction at once. A deleted pod's certificate is revoked, and pods with outdated timings are reported.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::history::ClientResult;
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use serde_json::Value;

use super::group::{ENGINE, GROUP_TIMEOUT, VOTERS, leader, posts, start_with, verify, wait_healthy};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of leaders to evict until a leadership transfer is observed.
const LEADERS: usize = 3;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_leader_transfers_leadership_before_eviction_and_evicting_all_members_loses_nothing() -> Result<()> {
    TestCluster::of_test()?.in_namespace("transfer", |namespace| {
        // The application's files outlive its container, so a crash requires a new pod.
        let service = start_with(namespace, &manifests::counters_on_disk(ENGINE, VOTERS))?;
        let history = posts(&service, "before", 20);
        ensure!(
            history.count(ClientResult::Acknowledged) == 20,
            "some posts were not acknowledged: {history:?}"
        );
        for agent in namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)? {
            agent.read_after_barrier("/count")?;
        }
        let mut evicted = 1;
        while !evict_leader(namespace)?.contains("after a leadership transfer to member") {
            // The leader had changed or the transfer timed out. The pod is evicted either way.
            evicted += 1;
            ensure!(evicted <= LEADERS, "none of {LEADERS} leaders transferred leadership");
        }
        // No pod is ready now, which would normally block evictions. The group can still spare one member.
        let before = namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
        let before: BTreeSet<String> = before.into_iter().map(|agent| agent.pod).collect();
        before.iter().try_for_each(|pod| namespace.kill_container(pod, "counter", "SIGKILL"))?;
        wait_healthy(namespace, VOTERS, &before)?;
        let agents = namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
        verify(namespace, &agents, &history)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn pods_with_outdated_timings_are_reported_and_a_deleted_pod_is_revoked() -> Result<()> {
    TestCluster::of_test()?.in_namespace("gone", |namespace| {
        start_with(namespace, &manifests::counters(ENGINE, VOTERS))?;
        let pods = namespace.list_json("pods", &format!("app={ENGINE}"))?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let first = pods.first().context("find a pod")?;
        let pod = text(&first["metadata"]["name"]);
        let uid = text(&first["metadata"]["uid"]);
        wait_outdated_timings(namespace, &pod)?;
        ensure!(!revoked_uids(namespace)?.contains(&uid), "{pod} is revoked before its deletion");
        namespace.delete_pod(&pod)?;
        namespace.wait("the sidecar configuration to list the deleted pod", TIMEOUT, || {
            let revoked_uids = revoked_uids(namespace)?;
            ensure!(revoked_uids == [uid.clone()], "expected only {uid}, found {revoked_uids:?}");
            Ok(Some(()))
        })?;
        wait_healthy(namespace, VOTERS, &BTreeSet::from([pod]))
    })
}

/// Triggers the leader's eviction and returns the Event message.
fn evict_leader(namespace: &Namespace) -> Result<String> {
    let pod = leader(namespace)?.pod;
    namespace.kill_container(&pod, "counter", "SIGKILL")?;
    let event = namespace.wait_event(&pod, "evicted by Decree", GROUP_TIMEOUT)?;
    let message = event["message"].as_str().unwrap_or_default().to_owned();
    println!("{message}");
    wait_healthy(namespace, VOTERS, &BTreeSet::from([pod]))?;
    Ok(message)
}

/// Changes a timing that only takes effect on restart, and waits until the group reports this pod as
/// outdated.
fn wait_outdated_timings(namespace: &Namespace, pod: &str) -> Result<()> {
    let patch = r#"{"spec":{"electionTimeout":"2s"}}"#;
    namespace.kubectl(&["patch", "consensusgroup", ENGINE, "--type=merge", "-p", patch])?;
    namespace.wait("PodsOutdated to name the pod", TIMEOUT, || {
        let group = namespace.get_json("consensusgroup", ENGINE)?;
        let conditions = group["status"]["conditions"].as_array().into_iter().flatten();
        let mut outdated = conditions.filter(|condition| condition["type"] == "PodsOutdated");
        let names = |condition: &Value| condition["message"].as_str().is_some_and(|text| text.contains(pod));
        Ok(outdated.any(names).then_some(()))
    })
}

/// The UIDs of the pods that the engine's sidecars must reject.
pub(super) fn revoked_uids(namespace: &Namespace) -> Result<Vec<String>> {
    let file = decree_wire::document::FILE;
    let template = format!("go-template={{{{index .data \"{file}\" | base64decode}}}}");
    let config = namespace.kubectl(&["get", "secret", &format!("decree-{ENGINE}"), "-o", &template])?;
    let config: Value = serde_json::from_str(&config).context("parse the sidecar configuration")?;
    let uids = config["group"]["gone"].as_array().cloned().unwrap_or_default();
    Ok(uids.iter().filter_map(|uid| uid.as_str().map(str::to_owned)).collect())
}
