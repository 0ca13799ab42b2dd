//! A class scales from 3 pods to 30 and back under traffic. No write fails, and the operator's requests stay linear.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::client::Client;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::manifests;
use decree_e2e::workload::posting::Posting;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::repair;

const ENGINE: &str = "tally";
const VOLUME: &str = "decree";
const VOTERS: usize = 3;
const MOST: usize = 30;
/// All nodes share one machine. If 27 pods start or stop at once on two cores, the voters get no CPU for seconds.
const STEP: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(60);
const SCALING_TIMEOUT: Duration = Duration::from_secs(600);
/// Enough for new pods to start from a snapshot.
const SNAPSHOT_COMMANDS: usize = 100;
/// Reads of pods and claims for each removed pod. Reading all departed ones in each round would take about 30.
const MAX_READS_PER_REMOVAL: usize = 10;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_class_scales_to_thirty_pods_and_back_without_a_failed_write() -> Result<()> {
    scale_under_load(Workload::StatefulSet)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_deployment_scales_to_thirty_pods_and_back_without_a_change_of_voters() -> Result<()> {
    scale_under_load(Workload::Deployment)
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Workload {
    /// Its pods have claims, and vote.
    StatefulSet,
    /// The group has dedicated voters.
    Deployment,
}

fn scale_under_load(workload: Workload) -> Result<()> {
    repair::in_namespace("scaling", |namespace| {
        let service = start(namespace, workload)?;
        // Without retries, a single failed attempt fails the test.
        let posting = Posting {
            service: &service,
            path: "/increment",
            name: "scaling",
            clients: 2,
            pace: Duration::from_millis(200),
            retry_timeout: Duration::ZERO,
        };
        let (removal, posted) = posting.during(|tally| {
            tally.wait_more(2 * SNAPSHOT_COMMANDS + 20, 2 * TIMEOUT)?;
            scale(namespace, workload, (VOTERS..=MOST).step_by(STEP).skip(1))?;
            let agents = namespace.wait_agents(ENGINE, MOST, TIMEOUT)?;
            let steady = Timestamp::now();
            tally.wait_more(SNAPSHOT_COMMANDS, 2 * TIMEOUT)?;
            let requests = operator_requests(namespace, steady)?;
            println!("with {MOST} pods for {:#}: {requests:?}", Timestamp::now().duration_since(steady));
            let expected = tokens(&agents[0])?;
            for agent in &agents {
                namespace.wait(&format!("{} to apply every write", agent.pod), TIMEOUT, || {
                    Ok(tokens(agent)?.starts_with(&expected).then_some(()))
                })?;
            }
            let removal = scale(namespace, workload, (VOTERS..MOST).step_by(STEP).rev())?;
            tally.wait_more(20, TIMEOUT)?;
            Ok(removal)
        })?;

        println!("{} writes; the slowest took {:.1?}", posted.acknowledged.len(), posted.slowest);
        posted.ensure_all_acknowledged()?;
        let agents = namespace.wait_agents(ENGINE, VOTERS, TIMEOUT)?;
        namespace.wait_equal_digests(&agents, TIMEOUT)?;
        for agent in &agents {
            let applied = tokens(agent)?;
            let distinct: BTreeSet<String> = applied.iter().cloned().collect();
            ensure!(distinct.len() == applied.len(), "{} has applied a write twice", agent.pod);
            ensure!(distinct == posted.acknowledged, "{} has other writes than were acknowledged", agent.pod);
        }
        let reads = ["get pods", "list pods", "get persistentvolumeclaims"];
        let reads: usize = reads.iter().filter_map(|request| removal.get(*request)).sum();
        ensure!(reads <= MAX_READS_PER_REMOVAL * (MOST - VOTERS), "the scale-down took {removal:?}");
        Ok(())
    })
}

fn start(namespace: &Namespace, workload: Workload) -> Result<Client> {
    let mut engine = manifests::grouped_counter_engine(namespace.cluster(), ENGINE);
    engine["spec"]["snapshots"] = json!({"everyCommands": SNAPSHOT_COMMANDS});
    engine["spec"]["agents"][0]["snapshot"] = manifests::counter_endpoints();
    let mut pods = manifests::counters(ENGINE, VOTERS);
    if workload == Workload::StatefulSet {
        engine["spec"]["sidecar"] = json!({"volume": {"name": VOLUME}});
        pods = manifests::persistent(pods, VOLUME);
    } else {
        // A ReplicaSet also removes the pods that clients are connected to. Like any application, this one must then
        // outlive its endpoints.
        let container = &mut pods["spec"]["template"]["spec"]["containers"][0];
        container["lifecycle"] = json!({"preStop": {"sleep": {"seconds": 3}}});
    }
    let mut group = manifests::group(ENGINE, VOTERS);
    // The leader gets no more of the machine than each of the other 59 containers.
    group["spec"]["electionTimeout"] = json!("5s");
    group["spec"]["heartbeatInterval"] = json!("500ms");
    for manifest in [group, engine, pods] {
        namespace.apply(&manifest.to_string())?;
    }
    namespace.wait_group(ENGINE, VOTERS, VOTERS, SCALING_TIMEOUT)?;
    Ok(Client::with_timeout(format!("http://{}", namespace.service_address(ENGINE)?), TIMEOUT))
}

/// Gives the group each of these numbers of pods in turn, and returns the operator's requests meanwhile.
fn scale(
    namespace: &Namespace,
    workload: Workload,
    sizes: impl Iterator<Item = usize>,
) -> Result<BTreeMap<String, usize>> {
    let since = Timestamp::now();
    let started = Instant::now();
    let mut pods = namespace.agent_pods(ENGINE)?.len();
    let before = voter_ids(namespace)?;
    for size in sizes {
        namespace.scale(&format!("{workload:?}/{ENGINE}"), size)?;
        namespace.wait_group(ENGINE, size, VOTERS, SCALING_TIMEOUT)?;
        ensure!(
            workload == Workload::StatefulSet || voter_ids(namespace)? == before,
            "the voters have changed"
        );
        pods = size;
    }
    let requests = operator_requests(namespace, since)?;
    let total: usize = requests.values().sum();
    println!("to {pods} pods in {:.0?}, with {total} requests: {requests:?}", started.elapsed());
    Ok(requests)
}

fn voter_ids(namespace: &Namespace) -> Result<Vec<Value>> {
    let members = namespace.get_json("consensusgroup", ENGINE)?["status"]["members"].take();
    let voters = members.as_array().into_iter().flatten().filter(|member| member["role"] == "Voter");
    Ok(voters.map(|member| member["id"].clone()).collect())
}

/// Counts the operator's API requests in the namespace, by verb and resource.
fn operator_requests(namespace: &Namespace, since: Timestamp) -> Result<BTreeMap<String, usize>> {
    let log = std::fs::read_to_string(namespace.cluster().operator_audit_log())?;
    let mut requests = BTreeMap::new();
    // The API server may be writing the last line.
    for line in log.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
        let event: Value = serde_json::from_str(line)?;
        let text = |pointer| event.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let received: Timestamp = text("/requestReceivedTimestamp").parse()?;
        if text("/objectRef/namespace") == namespace.name() && received >= since {
            *requests.entry(format!("{} {}", text("/verb"), text("/objectRef/resource"))).or_default() += 1;
        }
    }
    Ok(requests)
}

/// The IDs of the writes that an application has applied.
fn tokens(agent: &Agent) -> Result<Vec<String>> {
    let application = Client::new(format!("http://{}:{}", agent.address, manifests::COUNTER_PORT));
    let bodies: Vec<String> = serde_json::from_value(application.get_json("/tokens")?)?;
    let id =
        |body: &String| Ok(serde_json::from_value(serde_json::from_str::<Value>(body)?["token"].take())?);
    bodies.iter().map(id).collect()
}
