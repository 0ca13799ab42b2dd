//! Quorum loss. The risk is reported beforehand and the loss afterward, and the group stays unavailable until
//! an administrator approves recovery. With persistent volumes, nothing is lost.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::Client;
use decree_e2e::client::history::ClientResult;
use decree_e2e::fixtures::agents::{Agent, status_of};
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

use super::group::{
    ENGINE, GROUP_TIMEOUT, VOTERS, leader, posts, start, tokens, under_load, verify, wait_healthy, with_load,
};

/// How long clients retry while the group has no quorum.
const SHORT_RETRY_TIMEOUT: Duration = Duration::from_secs(2);
/// Time allowed for detecting a loss.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to check that a group without a quorum does not recover by itself.
const QUIET_PERIOD: Duration = Duration::from_secs(15);
const VOLUME: &str = "decree";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn losing_all_pods_on_ephemeral_disks_requires_approval_to_recover() -> Result<()> {
    TestCluster::of_test()?.in_namespace("loss", |namespace| {
        let service = start(namespace)?;
        let before = namespace.wait_engine(ENGINE, "LogEphemeral", "True", DETECTION_TIMEOUT)?;
        println!("before: {}", message(&before, "LogEphemeral")?);
        let history = with_load(&service, "lost", SHORT_RETRY_TIMEOUT, |progress| {
            progress.wait(20)?;
            kill(namespace, &pods(namespace)?)?;
            std::thread::sleep(Duration::from_secs(5));
            Ok(())
        })?;
        ensure!(
            history.count(ClientResult::Acknowledged) >= 20,
            "too few posts were acknowledged before the loss"
        );
        let lost = namespace.wait_group_condition(ENGINE, "QuorumLost", DETECTION_TIMEOUT)?;
        println!("lost: {}", message(&lost, "QuorumLost")?);
        namespace.wait_engine(ENGINE, "QuorumLost", "True", DETECTION_TIMEOUT)?;
        let incarnation = incarnation(&lost)?;
        annotate(namespace, "another")?;
        println!(
            "unknown incarnation: {}",
            message(
                &namespace.wait_group_condition(ENGINE, "RecoverUnknown", DETECTION_TIMEOUT)?,
                "RecoverUnknown"
            )?
        );
        ensure_no_recovery(namespace, &incarnation)?;

        annotate(namespace, &incarnation)?;
        wait_healthy(namespace, VOTERS, &BTreeSet::new())?;
        let recovered = namespace.wait_group_condition(ENGINE, "Recovered", DETECTION_TIMEOUT)?;
        println!("after: {}", message(&recovered, "Recovered")?);
        namespace.wait_engine(ENGINE, "Recovered", "True", DETECTION_TIMEOUT)?;
        let genesis = &recovered["status"]["genesis"];
        ensure!(genesis["ancestors"][0]["incarnation"] == json!(incarnation), "{genesis}");
        ensure!(
            genesis["ancestors"][0]["fork"].is_null(),
            "the epoch has a fork position, but no log survived: {genesis}"
        );
        let agents = namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
        let history = posts(&service, "after", 20);
        ensure!(
            history.count(ClientResult::Acknowledged) == 20,
            "some posts were not acknowledged: {history:?}"
        );
        verify(namespace, &agents, &history)?;
        // The leftover annotation does not approve recovery of the new epoch.
        kill(namespace, &pods(namespace)?)?;
        let lost_again = namespace.wait_group_condition(ENGINE, "QuorumLost", DETECTION_TIMEOUT)?;
        ensure_no_recovery(namespace, &self::incarnation(&lost_again)?)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn recovery_keeps_the_log_of_the_surviving_member() -> Result<()> {
    TestCluster::of_test()?.in_namespace("survivor", |namespace| {
        let service = start(namespace)?;
        let leader = leader(namespace)?.pod;
        let mut victims = pods(namespace)?;
        let survivor = victims.iter().find(|pod| **pod != leader).context("find a follower")?.clone();
        victims.retain(|pod| *pod != survivor);
        let mut history = with_load(&service, "before", SHORT_RETRY_TIMEOUT, |progress| {
            progress.wait(40)?;
            // A force-deleted pod runs a moment longer, which could let the group remove it cleanly.
            victims.iter().try_for_each(|pod| namespace.kill_container(pod, "decree", "SIGSTOP"))?;
            kill(namespace, &victims)?;
            std::thread::sleep(Duration::from_secs(3));
            Ok(())
        })?;
        let lost = namespace.wait_group_condition(ENGINE, "QuorumLost", DETECTION_TIMEOUT)?;
        println!("lost: {}", message(&lost, "QuorumLost")?);
        let surviving = tokens(&Agent::of_pod(&namespace.get_json("pod", &survivor)?)?)?;
        println!(
            "{} of {} acknowledged posts survived",
            surviving.len(),
            history.count(ClientResult::Acknowledged)
        );
        ensure!(surviving.len() >= 40, "the survivor has too few tokens");
        annotate(namespace, &incarnation(&lost)?)?;
        wait_healthy(namespace, VOTERS, &victims.into_iter().collect())?;
        println!(
            "after: {}",
            message(&namespace.wait_group_condition(ENGINE, "Recovered", DETECTION_TIMEOUT)?, "Recovered")?
        );
        let agents = namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
        let after = posts(&service, "after", 20);
        ensure!(after.count(ClientResult::Acknowledged) == 20, "some posts were not acknowledged: {after:?}");
        history.mark_lost_except(&surviving);
        history.append(after);
        verify(namespace, &agents, &history)?;
        let now = tokens(&agents[0])?;
        ensure!(now.starts_with(&surviving), "the survivor's tokens are not a prefix of the recovered state");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn with_persistent_volumes_killing_all_pods_loses_nothing() -> Result<()> {
    TestCluster::of_test()?.in_namespace("kept", |namespace| {
        let service = start_persistent(namespace)?;
        let group = namespace.get_json("consensusgroup", ENGINE)?;
        ensure!(
            status_of(&group, "LogEphemeral").is_none(),
            "LogEphemeral is reported despite persistent volumes: {}",
            group["status"]
        );
        let members = ids(&group);
        let epoch = incarnation(&group)?;
        let mut history = under_load(&service, "kept", |progress| {
            for _ in 0..2 {
                progress.wait(20)?;
                kill(namespace, &pods(namespace)?)?;
                progress.wait(20)?;
                wait_healthy(namespace, VOTERS, &BTreeSet::new())?;
            }
            Ok(())
        })?;
        // `OrderedReady` starts one pod at a time, so the first must become ready without the others.
        namespace.kubectl(&["delete", "statefulset", ENGINE, "--cascade=orphan"])?;
        kill(namespace, &pods(namespace)?)?;
        let mut ordered = manifests::persistent_counters(ENGINE, VOTERS, VOLUME);
        ordered["spec"]["podManagementPolicy"] = json!("OrderedReady");
        namespace.apply(&ordered.to_string())?;
        let agents = namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
        wait_healthy(namespace, VOTERS, &BTreeSet::new())?;
        let after = posts(&service, "after", 5);
        ensure!(after.count(ClientResult::Acknowledged) == 5, "some posts were not acknowledged: {after:?}");
        history.append(after);
        verify(namespace, &agents, &history)?;
        let group = namespace.get_json("consensusgroup", ENGINE)?;
        ensure!(
            (ids(&group), incarnation(&group)?) == (members, epoch),
            "the members or the epoch changed: {}",
            group["status"]
        );
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn with_persistent_volumes_a_restart_removes_no_voter_and_one_lost_disk_is_tolerated() -> Result<()> {
    TestCluster::of_test()?.in_namespace("votes", |namespace| {
        let service = start_persistent(namespace)?;
        let group = namespace.get_json("consensusgroup", ENGINE)?;
        let members = ids(&group);
        let epoch = incarnation(&group)?;
        let mut history = under_load(&service, "restarted", |progress| {
            progress.wait(20)?;
            let pods = pods(namespace)?;
            println!("deleted gracefully: {}", pods.join(", "));
            let names: Vec<&str> = pods.iter().map(String::as_str).collect();
            namespace.kubectl(&[&["delete", "pod"][..], &names].concat())?;
            progress.wait(20)?;
            wait_healthy(namespace, VOTERS, &BTreeSet::new())
        })?;
        ensure_no_voter_removed(namespace)?;
        // If voters were removed one by one, the member with the highest ID would be the last one left.
        let last = members.last().context("find a member")?;
        let all = group["status"]["members"].as_array().into_iter().flatten();
        let pod = all.filter(|member| member["id"] == json!(last)).find_map(|member| member["pod"].as_str());
        let claim = format!("{VOLUME}-{}", pod.context("find its pod")?);
        history.append(under_load(&service, "scaled", |progress| {
            progress.wait(20)?;
            scale(namespace, 0)?;
            namespace.wait("the pods to terminate", GROUP_TIMEOUT, || {
                Ok(pods(namespace)?.is_empty().then_some(()))
            })?;
            ensure_no_voter_removed(namespace)?;
            println!("lost: {claim}");
            namespace.kubectl(&["delete", "persistentvolumeclaim", &claim])?;
            scale(namespace, VOTERS)?;
            progress.wait(20)?;
            wait_healthy(namespace, VOTERS, &BTreeSet::new())
        })?);
        verify(namespace, &namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?, &history)?;
        let group = namespace.get_json("consensusgroup", ENGINE)?;
        let kept = ids(&group).intersection(&members).count();
        ensure!(
            (kept, incarnation(&group)?) == (VOTERS - 1, epoch),
            "expected two original members in the same epoch: {}",
            group["status"]
        );
        Ok(())
    })
}

/// Starts a group of three with a persistent volume per sidecar, and returns a client for its Service.
fn start_persistent(namespace: &Namespace) -> Result<Client> {
    namespace.apply(&manifests::group(ENGINE, VOTERS).to_string())?;
    let mut engine = manifests::grouped_counter_engine(namespace.cluster(), ENGINE);
    engine["spec"]["sidecar"] = json!({"volume": {"name": VOLUME}});
    namespace.apply(&engine.to_string())?;
    namespace.apply(&manifests::persistent_counters(ENGINE, VOTERS, VOLUME).to_string())?;
    namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
    wait_healthy(namespace, VOTERS, &BTreeSet::new())?;
    namespace.service_client(ENGINE)
}

fn ids(group: &Value) -> BTreeSet<String> {
    let members = group["status"]["members"].as_array().into_iter().flatten();
    members.filter_map(|member| member["id"].as_str().map(str::to_owned)).collect()
}

fn scale(namespace: &Namespace, pods: usize) -> Result<()> {
    namespace.scale(&format!("statefulset/{ENGINE}"), pods)
}

fn ensure_no_voter_removed(namespace: &Namespace) -> Result<()> {
    let events = namespace.list_json("events", "")?;
    let removal =
        events.iter().find(|event| event["reason"] == "MemberRemoved" || event["reason"] == "MemberDemoted");
    ensure!(removal.is_none(), "{removal:?}");
    Ok(())
}

fn pods(namespace: &Namespace) -> Result<Vec<String>> {
    let pods = namespace.agent_pods(ENGINE)?;
    Ok(pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str().map(str::to_owned)).collect())
}

/// Deletes the pods simultaneously, without a grace period.
fn kill(namespace: &Namespace, pods: &[String]) -> Result<()> {
    println!("killed at once: {}", pods.join(", "));
    let names: Vec<&str> = pods.iter().map(String::as_str).collect();
    let delete = ["delete", "pod", "--grace-period=0", "--force", "--wait=false"];
    namespace.kubectl(&[&delete[..], &names].concat()).map(drop)
}

fn message(object: &Value, condition: &str) -> Result<String> {
    let conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    let found = conditions.into_iter().find(|each| each["type"] == condition);
    found.and_then(|found| found["message"].as_str().map(str::to_owned)).context("find the condition")
}

fn incarnation(group: &Value) -> Result<String> {
    group["status"]["genesis"]["incarnation"].as_str().map(str::to_owned).context("find the incarnation")
}

fn annotate(namespace: &Namespace, incarnation: &str) -> Result<()> {
    let annotation = format!("decree.dev/recover={incarnation}");
    namespace.kubectl(&["annotate", "consensusgroup", ENGINE, &annotation, "--overwrite"]).map(drop)
}

/// Checks that no new epoch starts automatically and that no pod is ready.
fn ensure_no_recovery(namespace: &Namespace, epoch: &str) -> Result<()> {
    std::thread::sleep(QUIET_PERIOD);
    let group = namespace.wait_group_condition(ENGINE, "QuorumLost", DETECTION_TIMEOUT)?;
    ensure!(incarnation(&group)? == epoch, "a new epoch has started: {}", group["status"]["genesis"]);
    let ready = namespace.agent_pods(ENGINE)?;
    let ready = ready.iter().filter(|pod| decree_e2e::fixtures::agents::is_serving(pod)).count();
    ensure!(ready == 0, "{ready} pods are ready");
    Ok(())
}
