//! Upgrades and rolls back an engine with keys, handovers and subscriptions while clients write, then raises its level.
//!
//! The handover tests' fixture then checks that every pod has each acknowledged decision once, made by the right
//! revision.

mod release_0_5;

use anyhow::{Result, ensure};
use decree_e2e::client::Client;
use decree_e2e::fixtures::agents::{Agent, message_of, status_of};
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests::APPROVER_PORT;
use decree_e2e::parts::Release;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{Namespace, TestCluster, install};
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::settings::{
    EVENT_CONTROLS_LEVEL, ORIGIN_LEVEL, PACING_LEVEL, REFUSALS_LEVEL, SCRIPTS_LEVEL, SUBSCRIPTIONS_LEVEL,
};
use serde_json::{Value, json};

use super::{TIMEOUT, log_level, upgrade_in_place, upgrade_operator, wait_levels, with_release};
use crate::guarantees::handover::clients::Retries;
use crate::guarantees::handover::fixture::{self, ENGINE, NEW_LIMIT, OLD_LIMIT, Workload, run_changed};

const ENDPOINT: &str = "ledger";
/// The subscription that sends throughout.
const SENDING: &str = "book";
/// The subscription that keeps all its events until the upgrade is over.
const PAUSED: &str = "audit";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn release_0_3_keeps_the_decisions_and_events_of_a_deployment_on_raft() -> Result<()> {
    run(Release::V0_3, SUBSCRIPTIONS_LEVEL, Workload::Deployment, Backend::Raft)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn release_0_3_keeps_the_decisions_and_events_of_a_stateful_set_on_kafka() -> Result<()> {
    run(Release::V0_3, SUBSCRIPTIONS_LEVEL, Workload::StatefulSet, Backend::Kafka)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn release_0_4_keeps_the_decisions_and_events_of_a_deployment_on_raft() -> Result<()> {
    run(Release::V0_4, SCRIPTS_LEVEL, Workload::Deployment, Backend::Raft)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn release_0_4_keeps_the_decisions_and_events_of_a_stateful_set_on_kafka() -> Result<()> {
    run(Release::V0_4, SCRIPTS_LEVEL, Workload::StatefulSet, Backend::Kafka)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn release_0_6_keeps_the_decisions_and_events_of_a_stateful_set_on_raft() -> Result<()> {
    run(Release::V0_6, Release::V0_6.level, Workload::StatefulSet, Backend::Raft)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn release_0_6_keeps_the_decisions_and_events_of_a_deployment_on_kafka() -> Result<()> {
    run(Release::V0_6, Release::V0_6.level, Workload::Deployment, Backend::Kafka)
}

/// `level` is the one that the release gives the log.
fn run(release: Release, level: u32, workload: Workload, backend: Backend) -> Result<()> {
    with_release(&TestCluster::of_test()?, release, || {
        run_changed(workload, backend, Retries::Allowed, add_keys_and_subscriptions, |rollout| {
            hand_over(rollout, NEW_LIMIT)?;
            upgrade(rollout, release, level)?;
            roll_back(rollout, release, level)?;
            raise_level(rollout, release, level)
        })
    })
}

fn add_keys_and_subscriptions(namespace: &Namespace, engine: &mut Value) -> Result<()> {
    let image = namespace.cluster().image("approver");
    namespace.start_server(ENDPOINT, &image, &["--limit", "0"], APPROVER_PORT)?;
    let spec = &mut engine["spec"];
    spec["upstreams"] = json!([{"name": ENDPOINT, "url": format!("http://{ENDPOINT}:{APPROVER_PORT}")}]);
    spec["subscriptions"] = json!([subscription(SENDING, false), subscription(PAUSED, true)]);
    let replicate = &mut spec["agents"][0]["replicate"];
    replicate["concurrency"] = json!(4);
    replicate["rules"][0]["key"] = json!({"json": "/payer"});
    Ok(())
}

fn subscription(name: &str, is_paused: bool) -> Value {
    let from = json!({"class": "rules", "pathPrefix": "/payments"});
    let to = json!({"upstream": ENDPOINT, "path": format!("/events/{name}")});
    json!({"name": name, "from": from, "to": to, "paused": is_paused})
}

/// Replaces every sidecar, the last with a handover from mixed ones. The log keeps its `level`.
fn upgrade(rollout: &mut fixture::Release<'_>, release: Release, level: u32) -> Result<()> {
    let namespace = rollout.namespace;
    let agents = wait_levels(namespace, ENGINE, [release.level; 3])?;
    ensure_working_at(rollout, level)?;

    upgrade_operator(namespace.cluster())?;
    wait_held(rollout, level)?;
    // The new sidecar restores a snapshot of the release.
    namespace.delete_pod(&agents[0].pod)?;
    wait_levels(namespace, ENGINE, [release.level, release.level, PROTOCOL_LEVEL])?;
    upgrade_in_place(namespace, &agents[1])?;
    wait_levels(namespace, ENGINE, [release.level, PROTOCOL_LEVEL, PROTOCOL_LEVEL])?;
    ensure_working_at(rollout, level)?;

    hand_over(rollout, OLD_LIMIT)?;
    wait_levels(namespace, ENGINE, [PROTOCOL_LEVEL; 3])?;
    wait_held(rollout, level)
}

/// The release's sidecars take over from the new ones, with the snapshot and the entries that those wrote.
fn roll_back(rollout: &mut fixture::Release<'_>, release: Release, level: u32) -> Result<()> {
    let namespace = rollout.namespace;
    install::released(namespace.cluster(), release, &Progress::new())?;
    install::wait_for_rollout(namespace.cluster())?;
    hand_over(rollout, NEW_LIMIT)?;
    wait_levels(namespace, ENGINE, [release.level; 3])?;
    ensure_working_at(rollout, level)
}

/// Upgrades again and asks for the newest level, which waits for the old sidecars. Ends with a handover at that level.
fn raise_level(rollout: &mut fixture::Release<'_>, release: Release, level: u32) -> Result<()> {
    let namespace = rollout.namespace;
    let agents = wait_levels(namespace, ENGINE, [release.level; 3])?;
    upgrade_operator(namespace.cluster())?;
    let request = format!("decree.dev/protocol-level={PROTOCOL_LEVEL}");
    namespace.kubectl(&["annotate", "decisionengine", ENGINE, &request])?;
    wait_pending(namespace, &agents, [true, true, true])?;
    upgrade_in_place(namespace, &agents[1])?;
    wait_pending(namespace, &agents, [true, false, true])?;
    ensure_working_at(rollout, level)?;

    hand_over(rollout, OLD_LIMIT)?;
    wait_levels(namespace, ENGINE, [PROTOCOL_LEVEL; 3])?;
    namespace.wait("the log's new level", TIMEOUT, || {
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        ensure!(log_level(namespace, ENGINE)? == PROTOCOL_LEVEL, "{}", engine["status"]);
        for condition in ["ProtocolLevelHeld", "ProtocolLevelPending"] {
            ensure!(status_of(&engine, condition).is_none(), "{}", engine["status"]);
        }
        Ok(Some(()))
    })?;
    rollout.wait_decisions()?;

    hand_over(rollout, NEW_LIMIT)?;
    ensure!(events(namespace, PAUSED)?.is_empty(), "a paused subscription sent events");
    let subscriptions = [SENDING, PAUSED].map(|name| subscription(name, false));
    namespace.patch_engine(ENGINE, &json!({"spec": {"subscriptions": subscriptions}}).to_string())?;
    [SENDING, PAUSED].into_iter().try_for_each(|name| wait_events(rollout, name))
}

fn hand_over(rollout: &mut fixture::Release<'_>, limit: u64) -> Result<()> {
    rollout.deploy(limit, &[])?;
    rollout.wait_activation(limit)?;
    rollout.wait_rolled_out().map(drop)
}

/// Waits until exactly the fixes above `level` are reported as held, and checks that the log stays there.
fn wait_held(rollout: &fixture::Release<'_>, level: u32) -> Result<()> {
    let namespace = rollout.namespace;
    namespace.wait("a condition that names the waiting fixes", TIMEOUT, || {
        if level >= PACING_LEVEL {
            let engine = namespace.get_json("decisionengine", ENGINE)?;
            return Ok(status_of(&engine, "ProtocolLevelHeld").is_none().then_some(()));
        }
        let condition = namespace.wait_engine_reason(ENGINE, "ProtocolLevelHeld", TIMEOUT)?;
        let message = message_of(&condition);
        for fix in [EVENT_CONTROLS_LEVEL, ORIGIN_LEVEL, SCRIPTS_LEVEL, REFUSALS_LEVEL, PACING_LEVEL] {
            let is_listed = message.contains(&format!("Protocol level {fix} "));
            ensure!(is_listed == (fix > level), "{message}");
        }
        Ok(Some(()))
    })?;
    ensure_working_at(rollout, level)
}

/// Waits until the requested level is reported as waiting for exactly the outdated agents.
fn wait_pending(namespace: &Namespace, agents: &[Agent], is_outdated: [bool; 3]) -> Result<()> {
    namespace.wait("a condition that names the level and the old pods", TIMEOUT, || {
        let condition = namespace.wait_engine_reason(ENGINE, "ProtocolLevelPending", TIMEOUT)?;
        let message = message_of(&condition);
        ensure!(message.contains(&format!("level {PROTOCOL_LEVEL}.")), "{message}");
        ensure!(agents.iter().map(|agent| message.contains(&agent.pod)).eq(is_outdated), "{message}");
        Ok(Some(()))
    })
}

/// Waits for more decisions and their events, and checks the log's level.
fn ensure_working_at(rollout: &fixture::Release<'_>, expected: u32) -> Result<()> {
    rollout.wait_decisions()?;
    wait_events(rollout, SENDING)?;
    let level = log_level(rollout.namespace, ENGINE)?;
    ensure!(level == expected, "the log is at level {level}, not {expected}");
    Ok(())
}

/// The decisions that a subscription has delivered, in order. A new sender may repeat some, which are left out.
fn events(namespace: &Namespace, subscription: &str) -> Result<Vec<Value>> {
    let endpoint = Client::new(format!("http://{}:{APPROVER_PORT}", namespace.service_address(ENDPOINT)?));
    let received: Vec<Value> =
        serde_json::from_value(endpoint.get_json(&format!("/events/{subscription}"))?)?;
    let mut events = Vec::new();
    for event in received {
        if !events.contains(&event) {
            events.push(event);
        }
    }
    Ok(events)
}

/// Waits until a subscription has delivered every decision so far, in log order.
fn wait_events(rollout: &fixture::Release<'_>, subscription: &str) -> Result<()> {
    let decisions = rollout.clients.decisions();
    let events = rollout.namespace.wait(&format!("the events of {subscription}"), TIMEOUT, || {
        let events = events(rollout.namespace, subscription)?;
        let missing = decisions.iter().find(|decision| !events.contains(decision));
        ensure!(missing.is_none(), "{missing:?} is not among {} events", events.len());
        Ok(Some(events))
    })?;
    let disorder =
        events.windows(2).find(|pair| pair[0]["position"].as_u64() >= pair[1]["position"].as_u64());
    ensure!(disorder.is_none(), "subscription {subscription} sent {disorder:?}");
    Ok(())
}
