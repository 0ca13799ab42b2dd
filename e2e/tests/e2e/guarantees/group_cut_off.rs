//! A member that cannot reach the leader leaves the Service, and returns with every write once the link is back.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::history::ClientResult;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::CONTAINER;

use super::group::{ENGINE, GROUP_TIMEOUT, VOTERS, leader, posts, start, verify, wait_healthy};

const POSTS: usize = 20;
const REASON: &str = "CutOffFromLeader";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_pod_that_is_cut_off_from_the_leader_leaves_the_service_and_returns() -> Result<()> {
    TestCluster::of_test()?.in_namespace("cut-off", |namespace| {
        let service = start(namespace)?;
        let mut history = posts(&service, "before", POSTS);
        let agents = namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
        let all: BTreeSet<String> = agents.iter().map(|agent| agent.pod.clone()).collect();
        let mut unreachable = leader(namespace)?;
        let sick = agents.iter().find(|agent| agent.pod != unreachable.pod).context("find a follower")?;
        let sidecar =
            namespace.cluster().container_process(&namespace.get_json("pod", &sick.pod)?, CONTAINER)?;
        let mut others = all.clone();
        others.remove(&sick.pod);

        sidecar.drop_traffic_with(&unreachable.address)?;
        namespace.wait("the pod to leave the Service", GROUP_TIMEOUT, || {
            // On a busy machine, an election can end the fault.
            let current = leader(namespace)?;
            if current.pod != unreachable.pod && current.pod != sick.pod {
                sidecar.restore_traffic()?;
                sidecar.drop_traffic_with(&current.address)?;
                unreachable = current;
            }
            ensure!(has_problem(sick)?, "{}", sick.status()?["unready"]);
            ensure_endpoints(namespace, &others).map(Some)
        })?;
        namespace.wait_engine_reason(ENGINE, "AgentSuspect", GROUP_TIMEOUT)?;
        history.append(posts(&service, "meanwhile", POSTS));

        sidecar.restore_traffic()?;
        // The same pod returns, so the operator has not replaced it.
        namespace.wait("the pod to return", GROUP_TIMEOUT, || ensure_endpoints(namespace, &all).map(Some))?;
        ensure!(!has_problem(sick)?, "{REASON} is still reported");
        wait_healthy(namespace, VOTERS, &BTreeSet::new())?;
        history.append(posts(&service, "after", POSTS));
        ensure!(
            history.count(ClientResult::Acknowledged) == 3 * POSTS,
            "some posts were not acknowledged: {history:?}"
        );
        verify(namespace, &agents, &history)
    })
}

fn has_problem(agent: &Agent) -> Result<bool> {
    let status = agent.status()?;
    Ok(status["unready"].as_array().into_iter().flatten().any(|trouble| trouble["reason"] == REASON))
}

/// Checks that the engine's Service sends requests to exactly the `expected` pods.
fn ensure_endpoints(namespace: &Namespace, expected: &BTreeSet<String>) -> Result<()> {
    let slices = namespace.list_json("endpointslices", &format!("kubernetes.io/service-name={ENGINE}"))?;
    let endpoints = slices.iter().filter_map(|slice| slice["endpoints"].as_array()).flatten();
    let ready: BTreeSet<String> = endpoints
        .filter(|endpoint| endpoint["conditions"]["ready"] == true)
        .filter_map(|endpoint| endpoint["targetRef"]["name"].as_str().map(str::to_owned))
        .collect();
    ensure!(ready == *expected, "the Service has {ready:?}");
    Ok(())
}
