//! With the README's manifests, a Deployment's log is on dedicated voters, and no acknowledged write is lost with its pods.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::history::History;
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::{Agent, is_serving, status_of};
use decree_e2e::fixtures::guides;
use decree_e2e::fixtures::manifests::{self, VOTER_LABEL};
use decree_e2e::fixtures::namespace::restart_count;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

use super::group::{GROUP_TIMEOUT as TIMEOUT, VOTERS, posts, under_load, verify, with_load};

const README: &str = include_str!("../../../../README.md");
const ENGINE: &str = "approvals";
const SERVICE: &str = "replicated";
const DEPLOYMENT: &str = "deployment/approvals";
const PODS: usize = 2;

/// The README's group and engine, with counters as the application.
struct Manifests {
    group: Value,
    engine: Value,
    pods: Value,
}

impl Manifests {
    fn new() -> Result<Self> {
        let [group, mut engine] = guides::examples(README)?.try_into().ok().context("find two manifests")?;
        engine["spec"]["agents"][0]["app"] = json!({"port": manifests::COUNTER_PORT});
        Ok(Self { group, engine, pods: manifests::counters(ENGINE, PODS) })
    }

    fn list(&self) -> String {
        json!({"apiVersion": "v1", "kind": "List", "items": [self.group, self.engine, self.pods]}).to_string()
    }

    fn apply(&self, namespace: &Namespace) -> Result<Client> {
        namespace.apply(&self.list())?;
        wait_healthy(namespace)?;
        namespace.service_client(SERVICE)
    }
}

fn wait_healthy(namespace: &Namespace) -> Result<()> {
    namespace.wait_group(ENGINE, PODS, VOTERS, TIMEOUT)
}

/// The member ID of each voter, by pod.
fn voters(namespace: &Namespace) -> Result<BTreeMap<String, Value>> {
    let status = namespace.get_json("consensusgroup", ENGINE)?["status"].take();
    let voting =
        status["members"].as_array().into_iter().flatten().filter(|member| member["role"] == "Voter");
    Ok(voting
        .map(|member| (member["pod"].as_str().unwrap_or_default().into(), member["id"].clone()))
        .collect())
}

fn uids(pods: &[Value]) -> BTreeSet<String> {
    pods.iter().map(|pod| pod["metadata"]["uid"].to_string()).collect()
}

fn verify_pods(namespace: &Namespace, history: &History) -> Result<()> {
    wait_healthy(namespace)?;
    let group = namespace.get_json("consensusgroup", ENGINE)?;
    ensure!(group["status"]["dedicatedVoters"] == true, "{}", group["status"]);
    for warning in ["LogEphemeral", "Recovered", "DataAtRisk"] {
        ensure!(status_of(&group, warning).is_none(), "{}", group["status"]);
    }
    verify(namespace, &namespace.wait_agents(ENGINE, PODS, TIMEOUT)?, history)
}

fn force_delete_all_pods(namespace: &Namespace) -> Result<()> {
    namespace.kubectl(&["delete", "pods", "--all", "--force", "--grace-period=0"]).map(drop)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn no_write_is_lost_when_all_pods_are_killed_scaled_to_zero_or_recreated() -> Result<()> {
    TestCluster::of_test()?.in_namespace("voters", |namespace| {
        let restricted = "pod-security.kubernetes.io/enforce=restricted";
        namespace.cluster().kubectl(&["label", "namespace", namespace.name(), restricted])?;
        let mut manifests = Manifests::new()?;
        manifests.pods["spec"]["strategy"] = json!({"type": "Recreate"});
        let service = manifests.apply(namespace)?;
        let before = voters(namespace)?;
        let history = under_load(&service, "pods", |progress| {
            progress.wait(20)?;
            force_delete_all_pods(namespace)?;
            wait_healthy(namespace)?;
            progress.wait(20)?;

            namespace.scale(DEPLOYMENT, 0)?;
            namespace.wait_group(ENGINE, 0, VOTERS, TIMEOUT)?;
            namespace.scale(DEPLOYMENT, PODS)?;
            wait_healthy(namespace)?;
            progress.wait(20)?;

            namespace.restart(DEPLOYMENT)?;
            namespace.wait_rollout(DEPLOYMENT)?;
            progress.wait(20)
        })?;
        verify_pods(namespace, &history)?;
        ensure!(voters(namespace)? == before, "the voters have changed");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn reapplied_manifests_resume_the_log_with_its_skips() -> Result<()> {
    TestCluster::of_test()?.in_namespace("voters", |namespace| {
        let mut manifests = Manifests::new()?;
        manifests.engine["spec"]["agents"][0]["app"]["maxAttempts"] = json!(1);
        let service = manifests.apply(namespace)?;
        let mut history = posts(&service, "before", 10);
        let position = skip_poison_command(namespace, &service)?;

        // The application's pods need the voters, even without their engine and group.
        let running = uids(&namespace.voter_pods(ENGINE)?);
        let agent = namespace.wait_agents(ENGINE, PODS, TIMEOUT)?.remove(0).replicated();
        history.append(with_load(&agent, "deleted", Duration::from_secs(2), |progress| {
            progress.wait(20)?;
            namespace.kubectl(&[
                "delete",
                "decisionengine,consensusgroup",
                ENGINE,
                "--cascade=foreground",
            ])?;
            progress.wait(40)?;
            let pods = namespace.voter_pods(ENGINE)?;
            ensure!(uids(&pods) == running && pods.iter().all(is_serving));
            namespace.kubectl(&["delete", DEPLOYMENT, "--cascade=foreground"]).map(drop)
        })?);
        namespace.wait("only the claims to remain", TIMEOUT, || {
            let left = namespace.kubectl(&["get", "pods,secrets,statefulsets,pdb", "-o", "name"])?;
            ensure!(left.trim().is_empty(), "{left}");
            Ok(Some(()))
        })?;
        ensure!(namespace.list_json("pvc", &format!("{VOTER_LABEL}={ENGINE}"))?.len() == VOTERS);

        let service = manifests.apply(namespace)?;
        history.append(posts(&service, "after", 10));
        verify_pods(namespace, &history)?;
        let skipped = namespace.get_json("decisionengine", ENGINE)?["status"]["skipped"].take();
        ensure!(skipped[0]["position"] == position, "{skipped}");
        for pod in namespace.agent_pods(ENGINE)? {
            ensure!(restart_count(&pod, "counter")? == 0, "the skipped command was delivered");
        }
        Ok(())
    })
}

/// Halts the engine with a command that crashes the application, skips it, and returns its position.
fn skip_poison_command(namespace: &Namespace, service: &Client) -> Result<u64> {
    // No response is expected.
    let _ = service.send(&Request::post_token("/die", "poison"));
    let position = namespace.wait("halted agents", TIMEOUT, || {
        let status = namespace.get_json("decisionengine", ENGINE)?["status"].take();
        ensure!(status["agents"]["halted"] == PODS, "{status}");
        Ok(status["haltedAt"].as_u64())
    })?;
    namespace.kubectl(&["annotate", "decisionengine", ENGINE, &format!("decree.dev/skip={position}")])?;
    namespace.wait("the skip", TIMEOUT, || {
        let status = namespace.get_json("decisionengine", ENGINE)?["status"].take();
        ensure!(status["skipped"][0]["position"] == position && status["haltedAt"].is_null(), "{status}");
        Ok(Some(position))
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn voters_are_replaced_and_upgraded_with_the_snapshots_that_replace_the_trimmed_log() -> Result<()> {
    TestCluster::of_test()?.in_namespace("voters", |namespace| {
        let mut manifests = Manifests::new()?;
        manifests.engine["spec"]["snapshots"] = json!({"everyCommands": 50});
        manifests.engine["spec"]["agents"][0]["snapshot"] = manifests::counter_endpoints();
        let service = manifests.apply(namespace)?;
        let history = under_load(&service, "replaced", |progress| {
            wait_trimmed(namespace)?;
            lose_claim(namespace)?;
            wait_trimmed(namespace)?;
            upgrade_voters(namespace)?;
            progress.wait(20)?;
            force_delete_all_pods(namespace)?;
            wait_healthy(namespace)?;
            progress.wait(20)
        })?;
        verify_pods(namespace, &history)?;
        for agent in namespace.wait_agents(ENGINE, PODS, TIMEOUT)? {
            let snapshots = agent.status()?["snapshots"].take();
            ensure!(snapshots["restored"].is_number(), "{}: {snapshots}", agent.pod);
        }
        Ok(())
    })
}

fn wait_trimmed(namespace: &Namespace) -> Result<()> {
    namespace.wait("every voter to trim its log", TIMEOUT, || {
        for pod in namespace.voter_pods(ENGINE)? {
            let status = Agent::of_pod(&pod)?.status()?;
            ensure!(status["group"]["first"].as_u64() > Some(0), "{status}");
        }
        Ok(Some(()))
    })
}

/// Deletes the leader's claim, and waits until a new member with a new claim votes in its place.
fn lose_claim(namespace: &Namespace) -> Result<()> {
    let before = voters(namespace)?;
    let leader = Agent::of_pod(&namespace.leader_pod(ENGINE)?)?.pod;
    namespace.kubectl(&["delete", "pvc", &format!("log-{leader}"), "--wait=false"])?;
    namespace.wait("a new voter", TIMEOUT, || {
        let now = voters(namespace)?;
        ensure!(now.len() == VOTERS && now.get(&leader) != before.get(&leader), "{now:?}");
        Ok(Some(()))
    })?;
    wait_healthy(namespace)
}

/// Changes the voters' template and their claims' template, and checks that they are replaced one at a time.
fn upgrade_voters(namespace: &Namespace) -> Result<()> {
    let members = voters(namespace)?;
    let mut outdated = uids(&namespace.voter_pods(ENGINE)?);
    let resources = json!({"limits": {"memory": "200Mi"}, "requests": {"cpu": "10m", "memory": "32Mi"}});
    let patch = json!({"spec": {"voterPods": {"resources": resources}, "storage": {"class": "standard"}}});
    namespace.kubectl(&["patch", "consensusgroup", ENGINE, "--type=merge", "--patch", &patch.to_string()])?;
    let mut fewest_serving = VOTERS;
    namespace.wait("new pods for all voters", TIMEOUT, || {
        let pods = namespace.voter_pods(ENGINE)?;
        let serving = pods.iter().filter(|pod| is_serving(pod)).count();
        fewest_serving = fewest_serving.min(serving);
        let current = uids(&pods);
        outdated.retain(|uid| current.contains(uid));
        Ok((outdated.is_empty() && serving == VOTERS).then_some(()))
    })?;
    ensure!(fewest_serving >= VOTERS - 1, "only {fewest_serving} voters were left");
    wait_healthy(namespace)?;
    ensure!(voters(namespace)? == members, "a voter has lost its claim");
    Ok(())
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_group_says_why_its_voters_are_blocked_until_that_is_fixed() -> Result<()> {
    TestCluster::of_test()?.in_namespace("voters", |namespace| {
        let mut manifests = Manifests::new()?;
        manifests.group["spec"]["storage"] = json!({"class": "standrad"});
        namespace.apply(&manifests.list())?;
        namespace.wait_engine_message(ENGINE, "Ready", &["standrad does not exist", "standard"], TIMEOUT)?;
        ensure!(namespace.list_json("pvc", "")?.is_empty());

        // The pods vote instead, and the group stays as it is when it cannot move.
        manifests.group["spec"]["storage"] = json!({"ephemeral": true});
        namespace.apply(&manifests.list())?;
        namespace.wait_group(ENGINE, PODS, PODS, TIMEOUT)?;
        let service = namespace.service_client(SERVICE)?;
        let history = under_load(&service, "blocked", |progress| {
            let before = voters(namespace)?;
            namespace.kubectl(&["create", "quota", "few", "--hard=pods=4"])?;
            manifests.group["spec"]["storage"] = json!({});
            namespace.apply(&manifests.list())?;
            wait_blocked(namespace, Some("ResourceQuota"))?;
            ensure!(voters(namespace)? == before, "the voters have changed");
            progress.wait(20)?;

            exhaust_retries(namespace)?;
            namespace.kubectl(&["delete", "quota", "few"])?;
            wait_healthy(namespace)?;
            wait_blocked(namespace, None)?;

            // The test cluster's volumes cannot grow.
            manifests.group["spec"]["storage"] = json!({"size": "3Gi", "ephemeral": true});
            namespace.apply(&manifests.list())?;
            wait_blocked(namespace, Some("Cannot expand claim"))?;
            let group = namespace.get_json("consensusgroup", ENGINE)?;
            ensure!(
                group["status"]["conditions"].to_string().contains("StorageFixed"),
                "{}",
                group["status"]
            );
            manifests.group["spec"]["storage"] = json!({"size": "2Gi"});
            namespace.apply(&manifests.list())?;
            wait_blocked(namespace, None)?;
            progress.wait(20)
        })?;
        verify_pods(namespace, &history)?;
        let group = namespace.get_json("consensusgroup", ENGINE)?;
        ensure!(status_of(&group, "Advice").is_none(), "{}", group["status"]);
        Ok(())
    })
}

/// Makes the StatefulSet's controller fail often enough to reach its longest delay, 1,000 s.
fn exhaust_retries(namespace: &Namespace) -> Result<()> {
    let voters = format!("{VOTER_LABEL}={ENGINE}");
    (0..20).try_for_each(|attempt| {
        let annotation = format!("attempt={attempt}");
        namespace.kubectl(&["annotate", "statefulset", "-l", &voters, "--overwrite", &annotation]).map(drop)
    })
}

/// Waits until the group reports `VotersBlocked` with this cause, or no longer reports it.
fn wait_blocked(namespace: &Namespace, cause: Option<&str>) -> Result<()> {
    namespace.wait(&format!("VotersBlocked with {cause:?}"), TIMEOUT, || {
        let conditions = namespace.get_json("consensusgroup", ENGINE)?["status"]["conditions"].to_string();
        let is_blocked = conditions.contains("VotersBlocked");
        ensure!(cause.map_or(!is_blocked, |cause| is_blocked && conditions.contains(cause)), "{conditions}");
        Ok(Some(()))
    })
}
