//! When an engine's version is raised, agents that support it continue and the others halt at that position.
//! Nothing is lost, and the version never decreases.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::{Agent, ensure_same_commands_once};
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::port;
use serde_json::{Value, json};

const ENGINE: &str = "ledger";
const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of commands before the version change, and again after it.
const COMMANDS: usize = 10;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn raising_the_version_halts_old_agents_and_loses_nothing() -> Result<()> {
    TestCluster::of_test()?.in_namespace("version", |namespace| {
        let mut engine = manifests::replicated_recorder_engine(namespace.cluster(), ENGINE);
        engine["spec"]["agents"][0]["localApi"] = json!(["Commands"]);
        let mut set_version = |version: u32| {
            engine["spec"]["version"] = json!(version);
            namespace.apply(&engine.to_string())
        };
        set_version(1)?;
        namespace.apply(&recorders("old", 1, 1).to_string())?;
        namespace.apply(&recorders("new", 2, 1).to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, Duration::from_secs(120))?;
        let old = agents.iter().find(|agent| agent.pod.starts_with("old-")).context("find the old agent")?;
        let service = namespace.service_client(ENGINE)?;
        record(&service, "before")?;

        set_version(2)?;
        let pending = namespace.wait_engine_reason(ENGINE, "VersionPending", TIMEOUT)?;
        println!("{}", pending["message"]);
        namespace.apply(&recorders("new", 2, 2).to_string())?;
        wait_version(namespace, 2)?;
        record(&service, "behind")?;
        let new = namespace.wait_ready_pods("app=new", 2, TIMEOUT)?;
        let new: Vec<Agent> = new.iter().map(Agent::of_pod).collect::<Result<_>>()?;
        new.iter().try_for_each(|agent| agent.wait_recorded(2 * COMMANDS, TIMEOUT).map(drop))?;
        let recorded = ensure_same_commands_once(&new)?;
        ensure!(recorded.len() == 2 * COMMANDS, "{} were recorded", recorded.len());
        ensure_halted(namespace, old)?;

        set_version(1)?;
        let behind = namespace.wait_engine_reason(ENGINE, "VersionBehindLog", TIMEOUT)?;
        println!("{}", behind["message"]);
        wait_version(namespace, 2)
    })
}

/// A separate Deployment of recorders that declare support for this version.
fn recorders(name: &str, replicas: usize, version: u32) -> Value {
    let mut deployment = manifests::recorders(ENGINE, replicas, &[]);
    deployment["metadata"]["name"] = json!(name);
    deployment["spec"]["selector"]["matchLabels"]["app"] = json!(name);
    deployment["spec"]["strategy"] = json!({"rollingUpdate": {"maxSurge": "100%"}});
    let template = &mut deployment["spec"]["template"]["metadata"];
    template["labels"]["app"] = json!(name);
    template["annotations"] = json!({"decree.dev/version": version.to_string()});
    deployment
}

fn record(service: &Client, when: &str) -> Result<()> {
    for number in 0..COMMANDS {
        let request = Request::post_token("/decisions", &format!("{when}-{number}"));
        let reply = service.send_with_retries(&request, TIMEOUT).last?;
        ensure!(reply.status == 200, "{request:?} returned {reply:?}");
    }
    Ok(())
}

fn wait_version(namespace: &Namespace, version: u32) -> Result<()> {
    namespace.wait(&format!("version {version} of the log"), TIMEOUT, || {
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        if engine["status"]["version"] == version { Ok(Some(())) } else { bail!("{}", engine["status"]) }
    })
}

/// Checks that the old agent applied only the earlier commands, reports why it halted, and rejects proposals.
fn ensure_halted(namespace: &Namespace, old: &Agent) -> Result<()> {
    namespace.wait("the old agent to halt", TIMEOUT, || {
        let replica = old.replica()?;
        ensure!(replica["state"] == "Halted" && replica["trouble"]["reason"] == "VersionBehind", "{replica}");
        Ok(Some(()))
    })?;
    let recorded = old.recorded()?.len();
    ensure!(recorded == COMMANDS, "{} has recorded {recorded}", old.pod);
    let forward = namespace.forward(&old.pod, port::API)?;
    let path = "/v1/commands".to_owned();
    let body = "late".to_owned();
    let reply = forward.client().send(&Request { method: "POST", path, body, ..Request::default() })?;
    ensure!(reply.status == 409 && reply.body.contains("version-behind"), "{reply:?}");
    Ok(())
}
