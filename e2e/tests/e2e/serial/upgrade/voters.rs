//! A group that the previous release started on `emptyDir` moves to dedicated voters under load, although the operator is
//! killed after each step.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use decree_e2e::faults::ContainerProcess;
use decree_e2e::fixtures::agents::{Agent, ensure_same_commands_once};
use decree_e2e::fixtures::manifests;
use decree_e2e::install::{NAMESPACE, RELEASE};
use decree_e2e::workload::posting::Posting;
use decree_e2e::{Namespace, TestCluster};
use serde_json::json;

use super::{
    TIMEOUT, is_trimmed, pin, upgrade_operator, wait_log_level, wait_upgraded, with_previous_release,
};
use crate::serial::operator;

const ENGINE: &str = "moving";
/// The operator runs for this long between two looks at the group, which is too short for a second step.
const TIME_SLICE: Duration = Duration::from_millis(2);
/// Three new learners and three promotions. The transfer of leadership may coincide with one of them.
const STEPS: usize = 6;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_released_group_moves_to_dedicated_voters_while_the_operator_is_killed() -> Result<()> {
    with_previous_release(|cluster| {
        cluster.in_namespace("moving", |namespace| {
            let mut engine = manifests::grouped(manifests::replicated_recorder_engine(cluster, ENGINE));
            engine["spec"]["snapshots"] = json!({"everyCommands": 100});
            for manifest in [manifests::group(ENGINE, 3), engine, manifests::recorders(ENGINE, 3, &[])] {
                namespace.apply(&manifest.to_string())?;
            }
            namespace.wait_group(ENGINE, 3, 3, TIMEOUT)?;
            let service = namespace.service_client(ENGINE)?;
            let pace = Duration::from_millis(100);
            let load = Posting {
                service: &service,
                path: "/decisions",
                name: "load",
                clients: 2,
                pace,
                retry_timeout: TIMEOUT,
            };
            let ((), posted) = load.during(|tally| {
                upgrade(namespace)?;
                move_with_kills(namespace)?;
                namespace.wait_group(ENGINE, 3, 3, TIMEOUT)?;
                namespace.kubectl(&["delete", "pods", "--all", "--force", "--grace-period=0"])?;
                namespace.wait_group(ENGINE, 3, 3, TIMEOUT)?;
                tally.wait_more(20, TIMEOUT)
            })?;
            posted.ensure_all_acknowledged()?;
            let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
            namespace.wait_equal_digests(&agents, TIMEOUT)?;
            let recorded = ensure_same_commands_once(&agents)?;
            let ids: BTreeSet<_> = recorded.iter().filter_map(|command| command["id"].as_str()).collect();
            ensure!(
                ids == posted.acknowledged.iter().map(String::as_str).collect(),
                "other commands were applied"
            );
            println!("{} commands", ids.len());
            Ok(())
        })
    })
}

/// Upgrades the operator and the pods, with the log trimmed and held at the release's level.
fn upgrade(namespace: &Namespace) -> Result<()> {
    let agent = wait_upgraded(namespace, ENGINE, 0)?.remove(0);
    namespace.wait("a trimmed log", TIMEOUT, || Ok(is_trimmed(namespace, ENGINE, &agent)?.then_some(())))?;
    pin(namespace, ENGINE)?;
    upgrade_operator(namespace.cluster())?;
    namespace.restart(&format!("deployment/{ENGINE}"))?;
    namespace.wait_rollout(&format!("deployment/{ENGINE}"))?;
    wait_upgraded(namespace, ENGINE, 3)?;
    namespace.wait_group(ENGINE, 3, 3, TIMEOUT)?;
    ensure!(namespace.list_json("statefulsets", "")?.is_empty(), "a group that may be rolled back has moved");
    Ok(())
}

/// The group as a member sees it.
#[derive(Debug, PartialEq)]
struct Stage {
    learners: usize,
    voters: BTreeSet<String>,
    leader: Option<u64>,
}

impl Stage {
    fn of(agent: &Agent) -> Result<Self> {
        let group = agent.status()?["group"].take();
        let members = group["members"].as_array().into_iter().flatten();
        let (voters, learners): (Vec<_>, Vec<_>) = members.partition(|member| member["voter"] == true);
        let voters = voters.iter().filter_map(|member| member["pod"].as_str().map(str::to_owned)).collect();
        Ok(Self { learners: learners.len(), voters, leader: group["leader"].as_u64() })
    }

    fn is_complete(&self) -> bool {
        self.voters.len() == 3 && self.voters.iter().all(|pod| pod.starts_with("decree-raft-"))
    }
}

fn move_with_kills(namespace: &Namespace) -> Result<()> {
    let cluster = namespace.cluster();
    let witness = namespace.wait_agents(ENGINE, 3, TIMEOUT)?.remove(0);
    let mut stage = Stage::of(&witness)?;
    namespace.kubectl(&["annotate", "decisionengine", ENGINE, &format!("{}-", super::PIN)])?;
    wait_log_level(namespace, ENGINE, decree_wire::PROTOCOL_LEVEL)?;
    namespace
        .wait("the voters' StatefulSet", TIMEOUT, || Ok(namespace.list_json("statefulsets", "")?.pop()))?;
    let replicas = operator::processes(cluster)?.len();
    operator::kill(cluster)?;
    let mut kills = 0;
    while !stage.is_complete() {
        let operators = replace_operator(cluster, replicas)?;
        println!("killed the operator at {stage:?}");
        kills += 1;
        stage = run_one_step(cluster, &operators, &witness, &stage)?;
    }
    replace_operator(cluster, replicas)?;
    ensure!(kills >= STEPS, "the operator was killed only {kills} times");
    Ok(())
}

/// Lets the new operators take over, runs them in slices until the group has changed, and kills them.
fn run_one_step(
    cluster: &TestCluster,
    operators: &[ContainerProcess],
    witness: &Agent,
    before: &Stage,
) -> Result<Stage> {
    let stop = || operators.iter().map(ContainerProcess::stop).collect::<Result<Vec<_>>>();
    let mut stopped = stop()?;
    cluster.kubectl(&["-n", NAMESPACE, "delete", "lease", RELEASE, "--ignore-not-found"])?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let stage = Stage::of(witness)?;
        if stage != *before {
            return operators.iter().try_for_each(ContainerProcess::kill).map(|()| stage);
        }
        ensure!(Instant::now() < deadline, "the move is stuck at {stage:?}");
        drop(stopped);
        std::thread::sleep(TIME_SLICE);
        stopped = stop()?;
        std::thread::sleep(4 * TIME_SLICE);
    }
}

/// Deletes the pods of killed replicas, which spares them the kubelet's backoff. Returns their successors, which still wait
/// for the Lease.
fn replace_operator(cluster: &TestCluster, replicas: usize) -> Result<Vec<ContainerProcess>> {
    let selector = "--selector=app.kubernetes.io/component=operator";
    cluster.kubectl(&["-n", NAMESPACE, "delete", "pods", selector, "--force", "--grace-period=0"])?;
    decree_e2e::util::wait::until("new operators", TIMEOUT, || {
        let successors = operator::processes(cluster)?;
        Ok((successors.len() == replicas).then_some(successors))
    })
}
