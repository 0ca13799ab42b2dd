//! Groups during an operator outage.
//!
//! A group bootstraps only once, even if all operator replicas are killed meanwhile, and survives a restart
//! of all sidecars without an operator. If all its pods are deleted during the outage, it does not start a
//! second history, and it reuses no position after an administrator accepts the loss.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::status_of;
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster, install};
use decree_wire::pod::CONTAINER;

use super::{operator, repair};

const ENGINE: &str = "tally";
const TIMEOUT: Duration = Duration::from_secs(180);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_group_lost_during_an_operator_outage_does_not_bootstrap_again() -> Result<()> {
    repair::in_namespace("unseen", |namespace| {
        namespace.apply_counter_group(ENGINE, 3, &manifests::counters(ENGINE, 3))?;
        let epoch = wait_bootstrap(namespace)?;
        operator::kill(namespace.cluster())?;
        for agent in namespace.wait_agents(ENGINE, 3, TIMEOUT)? {
            let group = agent.status()?["group"].take();
            ensure!(
                group["incarnation"] == epoch.as_str(),
                "expected epoch {epoch}, but {} has {group}",
                agent.pod
            );
        }
        let service = namespace.service_client(ENGINE)?;
        increment(&service, "a")?;

        let cluster = namespace.cluster();
        let replicas = scale_operator(cluster, 0)?;
        let restarted = restart_sidecars(namespace).and_then(|()| increment(&service, "b"));
        let pods = namespace.agent_pods(ENGINE)?;
        let names: BTreeSet<String> =
            pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str().map(str::to_owned)).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let delete = ["delete", "pod", "--grace-period=0", "--force"];
        let deleted = namespace.kubectl(&[&delete[..], &names].concat());
        scale_operator(cluster, replicas)?;
        let last_position =
            restarted.context("commit a command after restarting all sidecars without an operator")?;
        deleted?;
        let lost = namespace.wait("QuorumLost of the group", TIMEOUT, || {
            let group = namespace.get_json("consensusgroup", ENGINE)?;
            ensure!(status_of(&group, "QuorumLost") == Some("True"), "{}", group["status"]);
            Ok(Some(group))
        })?;
        namespace.wait("the replacement pods to run", TIMEOUT, || {
            let pods = namespace.agent_pods(ENGINE)?;
            let running = pods.iter().filter(|pod| pod["status"]["phase"] == "Running").count();
            ensure!(running == 3, "{running} are running");
            Ok(Some(()))
        })?;
        std::thread::sleep(Duration::from_secs(20));
        let group = namespace.get_json("consensusgroup", ENGINE)?;
        ensure!(group["status"]["genesis"]["incarnation"] == epoch.as_str(), "{}", group["status"]);
        ensure!(status_of(&group, "QuorumLost") == Some("True"), "{}", group["status"]);
        println!("{}", lost["status"]["conditions"]);

        let accepted = format!("decree.dev/recover={epoch}");
        namespace.kubectl(&["annotate", "consensusgroup", ENGINE, &accepted])?;
        let next = namespace.wait("the group's next epoch", TIMEOUT, || {
            let genesis = namespace.get_json("consensusgroup", ENGINE)?["status"]["genesis"].take();
            Ok((genesis["incarnation"] != epoch.as_str()).then_some(genesis))
        })?;
        let base = next["base"].as_u64();
        ensure!(
            base > Some(last_position),
            "position {last_position} was acknowledged, but the next epoch reuses it: {next}"
        );
        Ok(())
    })
}

/// Waits until the first member is, or is about to be, asked to bootstrap. Returns the incarnation.
fn wait_bootstrap(namespace: &Namespace) -> Result<String> {
    namespace.wait("the group's bootstrap", TIMEOUT, || {
        let group = namespace.get_json("consensusgroup", ENGINE)?;
        let genesis = &group["status"]["genesis"];
        ensure!(genesis["asked"].as_i64() >= Some(1), "{}", group["status"]);
        genesis["incarnation"].as_str().map(|epoch| Some(epoch.to_owned())).context("find the incarnation")
    })
}

/// Sends an increment and returns its position.
fn increment(service: &Client, id: &str) -> Result<u64> {
    let request = Request::post_token("/increment", id);
    let reply = service.send_acknowledged(&request, TIMEOUT)?;
    let position = reply.header("decree-position").and_then(|text| text.parse().ok());
    position.with_context(|| format!("find the position of {id}"))
}

fn restart_sidecars(namespace: &Namespace) -> Result<()> {
    let pods = namespace.agent_pods(ENGINE)?;
    let mut names = pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str());
    names.try_for_each(|pod| namespace.kill_container(pod, CONTAINER, "SIGKILL"))
}

/// Scales the operator and returns the previous replica count.
fn scale_operator(cluster: &TestCluster, replicas: u64) -> Result<u64> {
    let selector = format!("app.kubernetes.io/instance={}", install::RELEASE);
    let found =
        cluster.kubectl_json(&["-n", install::NAMESPACE, "get", "deployments", "--selector", &selector])?;
    let deployment = found["items"].as_array().and_then(|all| all.first()).context("find the operator")?;
    let name = deployment["metadata"]["name"].as_str().context("find the operator's name")?;
    let before = deployment["spec"]["replicas"].as_u64().unwrap_or(1);
    let target = format!("deployment/{name}");
    cluster.kubectl(&["-n", install::NAMESPACE, "scale", &target, &format!("--replicas={replicas}")])?;
    let wait = if replicas == 0 {
        cluster.kubectl(&[
            "-n",
            install::NAMESPACE,
            "wait",
            "--for=delete",
            "pod",
            "--selector",
            &selector,
            "--timeout=120s",
        ])
    } else {
        cluster.kubectl(&["-n", install::NAMESPACE, "rollout", "status", &target, "--timeout=120s"])
    };
    wait.map(|_| before)
}
