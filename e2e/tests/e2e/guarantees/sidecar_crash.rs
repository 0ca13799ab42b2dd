//! A sidecar killed under load resumes at the application's position, or has the application rebuilt from the
//! log. No application instance receives a command twice.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::{Agent, ensure_same_commands_once};
use decree_e2e::fixtures::manifests;
use decree_e2e::fixtures::namespace::restart_count;
use decree_e2e::util::threads::{join, stop_after};
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::{CONTAINER, port};
use serde_json::Value;

const ENGINE: &str = "ledger";
const RECORDER: &str = "recorder";
const TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum number of kills. More follow until the sidecar resumes once, because any kill can interrupt a
/// delivery.
const KILLS: usize = 3;
const MAX_KILLS: usize = 10;
/// Interval between commands. Most kills then fall between deliveries, as under ordinary load.
const PACE: Duration = Duration::from_millis(60);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_killed_sidecar_resumes_without_repeating_a_command() -> Result<()> {
    TestCluster::of_test()?.in_namespace("crash", |namespace| {
        let agents = two_agents(namespace)?;
        let proposer = &agents[1];
        let forward = namespace.forward(&proposer.pod, port::API)?;
        let stop = AtomicBool::new(false);
        let (kills, proposed) = std::thread::scope(|scope| {
            let load = scope.spawn(|| propose_until(&stop, &forward.client()));
            let kills = stop_after(&stop, || kill_repeatedly(namespace, &agents[0]));
            (kills, join(load))
        });
        let resumed = kills?;
        let proposed = proposed??;
        agents.iter().try_for_each(|agent| agent.wait_recorded(proposed, TIMEOUT).map(drop))?;
        ensure_same_commands_once(&agents)?;
        ensure!(resumed > 0, "every kill interrupted a delivery");
        println!("{proposed} commands; the sidecar was killed and resumed {resumed} times");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_in_doubt_delivery_is_never_repeated_to_the_same_application_instance() -> Result<()> {
    TestCluster::of_test()?.in_namespace("doubt", |namespace| {
        let agents = two_agents(namespace)?;
        let killed = &agents[0];
        let topic = namespace.log_topic(ENGINE);
        let lines = "{\"hold_ms\":30000}\n{\"after\":\"it\"}\n";
        namespace.cluster().kafka_tool("kafka-console-producer", &["--topic", &topic], Some(lines))?;

        let application = killed.application(manifests::RECORDER_PORT);
        let get_health = || application.get_json("/healthz");
        namespace.wait("a delivery in flight", TIMEOUT, || {
            let health = get_health()?;
            ensure!(health["begun"] == 1 && health["recorded"] == 0, "{health}");
            Ok(Some(()))
        })?;
        namespace.kill_container(&killed.pod, CONTAINER, "SIGKILL")?;
        let replica = namespace.wait("the agent to request a restart", TIMEOUT, || {
            let replica = killed.replica()?;
            ensure!(replica["callsFor"] == "ContainerRestart", "{replica}");
            Ok(Some(replica))
        })?;
        println!("{}: {}", killed.pod, replica["trouble"]["message"]);
        ensure!(replica["trouble"]["reason"] == "ApplicationStateUnknown", "unexpected reason: {replica}");

        // Until its restart, this instance must receive neither the second command nor the first one again.
        let mut max_deliveries = 0;
        namespace.wait("the kubelet to restart the application", Duration::from_secs(120), || {
            let health = get_health();
            if restart_count(&namespace.get_json("pod", &killed.pod)?, RECORDER)? > 0 {
                return Ok(Some(()));
            }
            max_deliveries = max_deliveries.max(health?["begun"].as_u64().unwrap_or(u64::MAX));
            Ok(None)
        })?;
        ensure!(
            max_deliveries == 1,
            "the application received more commands while in doubt: {max_deliveries} deliveries"
        );
        for agent in &agents {
            agent.wait_recorded(2, Duration::from_secs(180))?;
        }
        ensure_same_commands_once(&agents)?;
        let tally = &killed.replica()?["tally"];
        ensure!(tally["doubts"] == 1 && tally["rebuilds"] == 1, "{tally}");
        namespace.wait_agents(ENGINE, 2, TIMEOUT).map(drop)
    })
}

fn two_agents(namespace: &Namespace) -> Result<Vec<Agent>> {
    namespace.apply(&manifests::recorder_engine(namespace.cluster(), ENGINE).to_string())?;
    namespace.start_recorders(ENGINE, 2)
}

fn propose_until(stop: &AtomicBool, api: &Client) -> Result<usize> {
    let mut proposed = 0;
    while !stop.load(Ordering::SeqCst) {
        let request = Request {
            method: "POST",
            path: "/v1/commands".to_owned(),
            id: Some(format!("flow-{proposed}")),
            body: format!("{{\"number\":{proposed}}}"),
            ..Request::default()
        };
        let reply = api.send_with_retries(&request, TIMEOUT).last?;
        ensure!(reply.status == 200, "{request:?} returned {reply:?}");
        proposed += 1;
        std::thread::sleep(PACE);
    }
    Ok(proposed)
}

/// Kills the sidecar repeatedly, and returns how often it resumed without a rebuild.
fn kill_repeatedly(namespace: &Namespace, agent: &Agent) -> Result<usize> {
    let mut resumed = 0;
    for kill in 1..=MAX_KILLS {
        if kill > KILLS && resumed > 0 {
            break;
        }
        let before = agent.recorded()?.len();
        namespace
            .wait("commands to flow", TIMEOUT, || Ok((agent.recorded()?.len() > before + 5).then_some(())))?;
        if resumes_after_kill(namespace, agent)? {
            resumed += 1;
        } else {
            println!("kill {kill} interrupted a delivery: the application was restarted and rebuilt");
        }
    }
    Ok(resumed)
}

/// Returns whether the sidecar resumed with the same application instance.
fn resumes_after_kill(namespace: &Namespace, agent: &Agent) -> Result<bool> {
    let before = sidecar_restarts(namespace, agent)?;
    let rebuilds = rebuilds(agent)?;
    namespace.kill_container(&agent.pod, CONTAINER, "SIGKILL")?;
    let at_kill = agent.recorded()?.len();
    namespace.wait("the sidecar to resume", Duration::from_secs(180), || {
        ensure!(sidecar_restarts(namespace, agent)? > before, "not restarted yet");
        let replica = agent.replica()?;
        ensure!(agent.recorded()?.len() > at_kill, "{replica}");
        Ok(Some(rebuilds == replica["tally"]["rebuilds"]))
    })
}

fn rebuilds(agent: &Agent) -> Result<Value> {
    agent.replica().map(|mut replica| replica["tally"]["rebuilds"].take())
}

fn sidecar_restarts(namespace: &Namespace, agent: &Agent) -> Result<u64> {
    restart_count(&namespace.get_json("pod", &agent.pod)?, CONTAINER)
}
