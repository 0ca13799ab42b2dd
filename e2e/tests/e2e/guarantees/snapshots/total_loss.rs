//! A Raft group whose pods vote continues after losing all of them: by itself after a graceful shutdown or with a
//! decisions topic, and otherwise once an administrator accepts the loss.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests;
use decree_e2e::workload::posting::Posting;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::CONTAINER;
use serde_json::{Value, json};

use super::fixture::{Application, ENGINE, Engine, TIMEOUT};

pub(super) fn scale(namespace: &Namespace, replicas: usize) -> Result<()> {
    namespace.scale(&format!("deployment/{ENGINE}"), replicas)?;
    namespace.wait("the new number of pods", TIMEOUT, || {
        Ok((namespace.agent_pods(ENGINE)?.len() == replicas).then_some(()))
    })
}

fn genesis(namespace: &Namespace) -> Result<Value> {
    Ok(namespace.get_json("consensusgroup", ENGINE)?["status"]["genesis"].take())
}

/// Destroys all members at once, without letting any shut down.
fn crash_all(namespace: &Namespace, engine: &Engine<'_>) -> Result<()> {
    let agents = engine.agents()?;
    let stopped = agents.iter().map(|agent| namespace.stop_container(&agent.pod, CONTAINER));
    let stopped = stopped.collect::<Result<Vec<_>>>()?;
    agents.iter().try_for_each(|agent| namespace.kill_pod(&agent.pod))?;
    namespace.wait("the old sidecars to exit", TIMEOUT, || {
        Ok(stopped.iter().all(|process| !process.exists()).then_some(()))
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn scaling_to_zero_and_back_under_load_loses_nothing_acknowledged() -> Result<()> {
    TestCluster::of_test()?.in_namespace("scale-to-zero", |namespace| {
        namespace.start_s3()?;
        let mut engine = Engine::start_ephemeral(namespace, Application::Counter, Backend::Raft)?;
        engine.write_snapshots(2)?;
        engine.wait_trimmed()?;
        let pace = Duration::from_millis(20);
        let load = Posting {
            service: &engine.service,
            path: "/increment",
            name: "load",
            clients: 4,
            pace,
            retry_timeout: TIMEOUT,
        };
        let ((), posted) = load.during(|tally| {
            tally.wait_more(20, TIMEOUT)?;
            scale(namespace, 0)?;
            scale(namespace, 3)?;
            engine.agents()?;
            tally.wait_more(20, TIMEOUT)
        })?;
        posted.ensure_all_acknowledged()?;
        let state = engine.ensure_agreement()?;
        let tokens = state.as_array().context("find the tokens")?.len();
        ensure!(
            tokens == 100 + posted.acknowledged.len(),
            "{tokens} tokens for 100 + {}",
            posted.acknowledged.len()
        );
        let resumed = genesis(namespace)?;
        ensure!(resumed["lost"].is_null() && resumed["ancestors"].is_array(), "{resumed}");

        // Nothing but the bucket remains.
        scale(namespace, 0)?;
        namespace.kubectl(&["delete", "decisionengine,consensusgroup", ENGINE])?;
        let engine = Engine::start_ephemeral(namespace, Application::Counter, Backend::Raft)?;
        engine.repeat_first_command(&engine.agents()?[0])?;
        ensure!(engine.ensure_agreement()? == state, "the recreated group has a different state");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_crash_after_a_resume_needs_approval_because_the_seal_was_consumed() -> Result<()> {
    TestCluster::of_test()?.in_namespace("unclean-loss", |namespace| {
        let bucket = namespace.start_s3()?;
        let mut engine = Engine::start_ephemeral(namespace, Application::Counter, Backend::Raft)?;
        engine.write(10)?;
        scale(namespace, 0)?;
        scale(namespace, 3)?;
        engine.write_snapshots(2)?;
        engine.write(7)?;
        engine.ensure_nothing_lost()?;
        let position = engine.agents()?[0].replica()?["position"].as_u64();
        namespace.wait("the upload of the last command", TIMEOUT, || {
            // A segment is uploaded first, and is part of the archive only once the head lists it.
            let head = String::from_utf8(bucket.read(&format!("{ENGINE}/_log/head"))?)?;
            let mut segments = bucket.list(&format!("{ENGINE}/_log"))?;
            segments.retain(|name| head.contains(name));
            let archived =
                segments.iter().filter_map(|name| name.split_once('-')?.0.parse::<u64>().ok()).max();
            Ok((archived >= position).then_some(()))
        })?;
        let incarnation =
            genesis(namespace)?["incarnation"].as_str().context("find the incarnation")?.to_owned();
        crash_all(namespace, &engine)?;
        namespace.wait("a condition that states what may be missing", TIMEOUT, || {
            let conditions =
                namespace.get_json("consensusgroup", ENGINE)?["status"]["conditions"].to_string();
            ensure!(
                conditions.contains("acknowledged after that are missing")
                    && conditions.contains(&incarnation),
                "{conditions}"
            );
            Ok(Some(()))
        })?;
        namespace.kubectl(&[
            "annotate",
            "consensusgroup",
            ENGINE,
            &format!("decree.dev/recover={incarnation}"),
        ])?;
        engine.agents()?;
        ensure!(genesis(namespace)?["lost"].is_object());
        engine.write(3)?;
        engine.ensure_nothing_lost()
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_purged_group_recovers_from_its_decisions_topic_and_the_snapshots() -> Result<()> {
    TestCluster::of_test()?.in_namespace("published-loss", |namespace| {
        namespace.start_s3()?;
        let mut manifest = Application::Counter.engine(namespace, Backend::Raft)?;
        manifest["spec"]["kafka"] =
            json!({"bootstrapServers": namespace.cluster().kafka_bootstrap().split(',').collect::<Vec<_>>()});
        namespace.apply(&manifests::kafka_pipeline_group(ENGINE, 3).to_string())?;
        namespace.apply(&manifest.to_string())?;
        let mut engine = Engine::start_agents(namespace, Application::Counter, Backend::Raft)?;
        engine.write_snapshots(2)?;
        engine.wait_trimmed()?;
        engine.replace_agent()?;
        engine.write(7)?;
        crash_all(namespace, &engine)?;
        engine.write(3)?;
        let agent = engine.agents()?.remove(0);
        ensure!(agent.status()?["group"]["first"].as_u64() > Some(0), "the whole log was restored");
        engine.ensure_nothing_lost()
    })
}
