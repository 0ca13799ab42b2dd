//! Upgrades an engine with keys, handovers and subscriptions from the previous release and rolls it back, while clients
//! write.
//!
//! The handover tests' fixture then checks that every pod has each acknowledged decision once, made by the right
//! revision.

use anyhow::{Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::parts::Release;
use serde_json::{Value, json};

use super::subscriptions::{self, events, subscription, wait_events};
use super::{
    pin, roll_back_operator, upgrade_in_place, upgrade_operator, wait_log_level, wait_upgraded,
    with_previous_release,
};
use crate::guarantees::handover::clients::Retries;
use crate::guarantees::handover::fixture::{self, ENGINE, NEW_LIMIT, OLD_LIMIT, Workload, run_changed};

/// The subscription that sends throughout.
const SENDING: &str = "book";
/// The subscription that keeps all its events until the rollback is over.
const PAUSED: &str = "audit";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_stateful_set_on_raft_keeps_its_decisions_and_events() -> Result<()> {
    run(Workload::StatefulSet, Backend::Raft)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_deployment_on_kafka_keeps_its_decisions_and_events() -> Result<()> {
    run(Workload::Deployment, Backend::Kafka)
}

fn run(workload: Workload, backend: Backend) -> Result<()> {
    let add_subscriptions = |namespace: &Namespace, engine: &mut Value| {
        engine["spec"]["agents"][0]["rollout"]["strategy"] = json!("Handover");
        engine["spec"]["agents"][0]["rollout"]["initialState"] = json!("EachPod");
        subscriptions::add_with_keys(engine, &[subscription(SENDING, false), subscription(PAUSED, true)]);
        subscriptions::start_endpoint(namespace)
    };
    with_previous_release(|_| {
        run_changed(workload, backend, Retries::Allowed, add_subscriptions, |rollout| {
            unset_initial_state(rollout.namespace)?;
            hand_over(rollout, NEW_LIMIT)?;
            upgrade(rollout)?;
            roll_back(rollout)?;
            resume(rollout)
        })
    })
}

/// `EachPod` is the release's default, and only told the fixture what to expect. The new default must leave the log alone.
fn unset_initial_state(namespace: &Namespace) -> Result<()> {
    let patch = json!([{"op": "remove", "path": "/spec/agents/0/rollout/initialState"}]).to_string();
    namespace.kubectl(&["patch", "decisionengine", ENGINE, "--type=json", "-p", &patch]).map(drop)
}

/// Replaces every sidecar, the last with a handover from mixed ones.
fn upgrade(rollout: &mut fixture::Release<'_>) -> Result<()> {
    let namespace = rollout.namespace;
    let agents = wait_working(rollout, 0)?;
    pin(namespace, ENGINE)?;
    upgrade_operator(namespace.cluster())?;
    // The new sidecar restores a snapshot of the release.
    namespace.delete_pod(&agents[0].pod)?;
    wait_upgraded(namespace, ENGINE, 1)?;
    upgrade_in_place(namespace, &agents[1])?;
    wait_working(rollout, 2)?;
    hand_over(rollout, OLD_LIMIT)?;
    wait_working(rollout, 3).map(drop)
}

/// The release's sidecars take over from the new ones, with the snapshot and the entries that those wrote.
fn roll_back(rollout: &mut fixture::Release<'_>) -> Result<()> {
    roll_back_operator(rollout.namespace.cluster())?;
    hand_over(rollout, NEW_LIMIT)?;
    wait_working(rollout, 0).map(drop)
}

/// Resumes the paused subscription, whose backlog has passed through both releases.
fn resume(rollout: &fixture::Release<'_>) -> Result<()> {
    let namespace = rollout.namespace;
    ensure!(events(namespace, PAUSED)?.is_empty(), "a paused subscription sent events");
    let subscriptions = [SENDING, PAUSED].map(|name| subscription(name, false));
    namespace.patch_engine(ENGINE, &json!({"spec": {"subscriptions": subscriptions}}).to_string())?;
    wait_events(namespace, PAUSED, &rollout.clients.decisions())
}

fn hand_over(rollout: &mut fixture::Release<'_>, limit: u64) -> Result<()> {
    rollout.deploy(limit, &[])?;
    rollout.wait_activation(limit)?;
    rollout.wait_rolled_out().map(drop)
}

/// Waits for this many `upgraded` sidecars, and for more decisions and their events.
fn wait_working(rollout: &fixture::Release<'_>, upgraded: usize) -> Result<Vec<Agent>> {
    let namespace = rollout.namespace;
    let agents = wait_upgraded(namespace, ENGINE, upgraded)?;
    rollout.wait_decisions()?;
    wait_events(namespace, SENDING, &rollout.clients.decisions())?;
    wait_log_level(namespace, ENGINE, Release::PREVIOUS.level)?;
    Ok(agents)
}
