//! Upgrades from 0.5.0, uses the fields that it does not have, and rolls back.

use std::path::Path;

use anyhow::{Result, ensure};
use decree_e2e::client::Request;
use decree_e2e::fixtures::agents::{Agent, status_of};
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests;
use decree_e2e::parts::Release;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{Namespace, TestCluster, install};
use serde_json::{Value, json};

use super::super::{TIMEOUT, upgrade_operator, with_release};
use super::{add_keys_and_subscriptions, ensure_working_at, hand_over, run, wait_held};
use crate::guarantees::handover::clients::Retries;
use crate::guarantees::handover::fixture::{self, NEW_LIMIT, OLD_LIMIT, Workload, run_changed};
use crate::guarantees::web::{self, ENGINE};

const RELEASE: Release = Release::V0_5;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_stateful_set_on_kafka_keeps_its_decisions_and_events() -> Result<()> {
    with_release(&TestCluster::of_test()?, RELEASE, || {
        run_changed(
            Workload::StatefulSet,
            Backend::Kafka,
            Retries::Allowed,
            add_keys_and_subscriptions,
            |rollout| {
                let namespace = rollout.namespace;
                upgrade_operator(namespace.cluster())?;
                let patch =
                    json!([{"op": "add", "path": "/spec/agents/0/replicate/readYourWrites", "value": true}]);
                namespace.kubectl(&[
                    "patch",
                    "decisionengine",
                    fixture::ENGINE,
                    "--type=json",
                    "-p",
                    &patch.to_string(),
                ])?;
                hand_over(rollout, NEW_LIMIT)?;
                wait_sidecars(namespace, fixture::ENGINE, "sidecar")?;
                wait_held(rollout, RELEASE.level)?;

                roll_back(namespace.cluster())?;
                hand_over(rollout, OLD_LIMIT)?;
                wait_sidecars(namespace, fixture::ENGINE, "released-sidecar")?;
                ensure_working_at(rollout, RELEASE.level)
            },
        )
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_volume_on_raft_survives_mixed_sidecars_a_rollback_and_the_change_to_blocks() -> Result<()> {
    run(RELEASE, RELEASE.level, Workload::StatefulSet, Backend::Raft)
}

#[test]
#[ignore = "needs a cluster and Python: cargo verify"]
fn an_engine_on_raft_uses_the_new_fields_between_the_upgrade_and_the_rollback() -> Result<()> {
    let cluster = TestCluster::of_test()?;
    with_release(&cluster, RELEASE, || cluster.in_namespace("new-fields", use_new_fields))
}

fn use_new_fields(namespace: &Namespace) -> Result<()> {
    let cluster = namespace.cluster();
    let mut old = web::engine()?;
    old["spec"]["agents"][0]["app"] = json!({
        "port": web::PORT, "stateCheck": {"path": "volume"}, "deterministic": {"runtime": "Python", "generator": 4},
    });
    namespace.apply_on(old.clone(), Backend::Raft)?;
    namespace
        .apply(&manifests::with_state_volume(web::deployment(namespace)?, &["/state/app.db"]).to_string())?;
    let agents = wait_sidecars(namespace, ENGINE, "released-sidecar")?;
    ensure!(!book(namespace, &agents, 1)?);
    old["spec"]["agents"][0]["app"]["deterministic"] = json!({"runtime": "Python"});
    namespace.apply_on(old.clone(), Backend::Raft)?;
    wait_status(namespace, &Value::Null)?;

    upgrade_operator(cluster)?;
    let generators = json!([{"class": "app", "generator": 4}]);
    wait_status(namespace, &generators)?;
    // The new operator also reports through the old CRDs.
    install_crds(cluster, &cluster.parts().released(RELEASE))?;
    wait_status(namespace, &Value::Null)?;
    old["spec"]["agents"][0]["app"]["maxAttempts"] = json!(5);
    namespace.apply_on(old, Backend::Raft)?;
    wait_status(namespace, &Value::Null)?;

    let mut new = web::engine()?;
    new["spec"]["agents"][0]["replicate"]["readYourWrites"] = json!(true);
    let apply_new = || {
        install_crds(cluster, &Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))?;
        namespace.wait("the new schema", TIMEOUT, || namespace.apply_on(new.clone(), Backend::Raft).map(Some))
    };
    apply_new()?;
    wait_status(namespace, &generators)?;
    let mut contradictory = new.clone();
    contradictory["spec"]["agents"][0]["app"]["stateCheck"] = json!({"path": "/bookings"});
    ensure!(namespace.apply_expect_refused(&contradictory.to_string())?.contains("one state check"));
    let agents = restart(namespace, "sidecar")?;
    ensure!(book(namespace, &agents, 2)?, "the response has no token");
    namespace.wait("a check of the files", TIMEOUT, || {
        Ok((agents[0].replica()?["stateCheck"]["path"] == "volume").then_some(()))
    })?;

    // The manual rolls the CRDs back last, so the old operator sees the new fields.
    roll_back(cluster)?;
    apply_new()?;
    namespace.patch_engine(ENGINE, r#"{"spec": {"snapshots": {"everyCommands": 500}}}"#)?;
    wait_status(namespace, &Value::Null)?;
    let agents = restart(namespace, "released-sidecar")?;
    ensure!(!book(namespace, &agents, 3)?);
    namespace.wait_equal_digests(&agents, TIMEOUT).map(drop)
}

fn roll_back(cluster: &TestCluster) -> Result<()> {
    install::released(cluster, RELEASE, &Progress::new())?;
    install::wait_for_rollout(cluster)
}

/// `root` has the directory `charts`.
fn install_crds(cluster: &TestCluster, root: &Path) -> Result<()> {
    let chart = root.join("charts/decree-crds").display().to_string();
    cluster.helm(&["upgrade", "decree-crds", &chart, "--namespace", install::NAMESPACE, "--wait"]).map(drop)
}

/// Waits until the current spec is ready with generator 4, and `status.generators` has this value.
fn wait_status(namespace: &Namespace, generators: &Value) -> Result<()> {
    namespace.wait("the engine's status", TIMEOUT, || {
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        let status = &engine["status"];
        ensure!(status["observedGeneration"] == engine["metadata"]["generation"], "{status}");
        ensure!(status_of(&engine, "Ready") == Some("True"), "{status}");
        ensure!(status["generators"] == *generators, "{status}");
        ensure!(status.to_string().contains("Class app keeps generator 4 "), "{status}");
        Ok(Some(()))
    })
}

fn restart(namespace: &Namespace, image: &str) -> Result<Vec<Agent>> {
    namespace.kubectl(&["rollout", "restart", "deployment", ENGINE])?;
    wait_sidecars(namespace, ENGINE, image)
}

/// Waits for three agents, all of which have this sidecar `image`.
fn wait_sidecars(namespace: &Namespace, engine: &str, image: &str) -> Result<Vec<Agent>> {
    let image = namespace.cluster().image(image);
    namespace.wait(&format!("sidecars of {image}"), TIMEOUT, || {
        let agents = namespace.wait_agents(engine, 3, TIMEOUT)?;
        for agent in &agents {
            let pod = namespace.get_json("pod", &agent.pod)?;
            ensure!(pod["spec"]["initContainers"][0]["image"] == image, "{} is outdated", agent.pod);
        }
        Ok(Some(agents))
    })
}

/// Makes booking `number`, and checks that every agent has that many. Returns whether the response has a token for
/// reading that write.
fn book(namespace: &Namespace, agents: &[Agent], number: usize) -> Result<bool> {
    let request = Request {
        method: "POST",
        path: "/bookings".into(),
        id: Some(number.to_string()),
        ..Request::default()
    };
    let reply = agents[0].replicated().send_acknowledged(&request, TIMEOUT)?;
    web::wait_bookings(namespace, agents, &json!(vec![("prompt", 0); number]))?;
    Ok(reply.header("decree-last-write").is_some())
}
