//! Upgrades an engine of release 0.3.0 with keys, handovers and subscriptions, while clients write.
//!
//! The handover tests' fixture then checks that every pod has each acknowledged decision once, made by the right
//! revision.

use anyhow::{Result, ensure};
use decree_e2e::client::Client;
use decree_e2e::fixtures::agents::{Agent, message_of, status_of};
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests::APPROVER_PORT;
use decree_e2e::parts::Release;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::settings::{EVENT_CONTROLS_LEVEL, ORIGIN_LEVEL, SCRIPTS_LEVEL, SUBSCRIPTIONS_LEVEL};
use serde_json::{Value, json};

use super::{TIMEOUT, log_level, upgrade_in_place, upgrade_operator, wait_levels, with_release};
use crate::guarantees::handover::clients::Retries;
use crate::guarantees::handover::fixture::{self, ENGINE, NEW_LIMIT, OLD_LIMIT, Workload, run_changed};

const RELEASED_LEVEL: u32 = Release::V0_3.level;
const ENDPOINT: &str = "ledger";
/// The subscription that sends throughout.
const SENDING: &str = "book";
/// The subscription that keeps all its events until the upgrade is over.
const PAUSED: &str = "audit";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_deployment_on_raft_keeps_its_decisions_and_events() -> Result<()> {
    run(Workload::Deployment, Backend::Raft)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_stateful_set_on_kafka_keeps_its_decisions_and_events() -> Result<()> {
    run(Workload::StatefulSet, Backend::Kafka)
}

fn run(workload: Workload, backend: Backend) -> Result<()> {
    with_release(&TestCluster::of_test()?, Release::V0_3, || {
        run_changed(workload, backend, Retries::Allowed, add_keys_and_subscriptions, upgrade)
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

/// There is a handover before the upgrade, one from mixed sidecars, and one at the new level.
fn upgrade(rollout: &mut fixture::Release<'_>) -> Result<()> {
    let namespace = rollout.namespace;
    hand_over(rollout, NEW_LIMIT)?;
    let agents = wait_levels(namespace, ENGINE, [RELEASED_LEVEL; 3])?;

    upgrade_operator(namespace.cluster())?;
    wait_pending(rollout, &agents, [true, true, true])?;
    // The new sidecar restores a snapshot of the release.
    namespace.delete_pod(&agents[0].pod)?;
    wait_levels(namespace, ENGINE, [RELEASED_LEVEL, RELEASED_LEVEL, PROTOCOL_LEVEL])?;
    upgrade_in_place(namespace, &agents[1])?;
    wait_levels(namespace, ENGINE, [RELEASED_LEVEL, PROTOCOL_LEVEL, PROTOCOL_LEVEL])?;
    wait_pending(rollout, &agents, [false, false, true])?;

    hand_over(rollout, OLD_LIMIT)?;
    wait_levels(namespace, ENGINE, [PROTOCOL_LEVEL; 3])?;
    namespace.wait("the log's new level", TIMEOUT, || {
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        ensure!(log_level(namespace, ENGINE)? == SCRIPTS_LEVEL, "{}", engine["status"]);
        ensure!(status_of(&engine, "ProtocolLevelPending").is_none(), "{}", engine["status"]);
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

/// Waits until every new level is reported as waiting for exactly the outdated agents, and checks that the log has none.
fn wait_pending(rollout: &fixture::Release<'_>, agents: &[Agent], is_outdated: [bool; 3]) -> Result<()> {
    let namespace = rollout.namespace;
    let levels = [EVENT_CONTROLS_LEVEL, ORIGIN_LEVEL, SCRIPTS_LEVEL].map(|level| format!("level {level}."));
    namespace.wait("a condition that names the levels and the old pods", TIMEOUT, || {
        let condition = namespace.wait_engine_reason(ENGINE, "ProtocolLevelPending", TIMEOUT)?;
        let message = message_of(&condition);
        ensure!(levels.iter().all(|level| message.contains(level)), "{message}");
        ensure!(agents.iter().map(|agent| message.contains(&agent.pod)).eq(is_outdated), "{message}");
        Ok(Some(()))
    })?;
    rollout.wait_decisions()?;
    wait_events(rollout, SENDING)?;
    let level = log_level(namespace, ENGINE)?;
    ensure!(level == SUBSCRIPTIONS_LEVEL, "the level was raised to {level} too early");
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
