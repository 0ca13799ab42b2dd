//! In a class with a snapshot source, each command is decided by the revision that was active at its position, and stays decided.

pub(crate) mod clients;
pub(crate) mod fixture;
mod init;
mod resync;
mod scenarios;
mod timeline;

use anyhow::{Context, Result};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::{Agent, is_serving};
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests::APPROVER_PORT;
use decree_wire::pod::CONTAINER;
use serde_json::json;

use clients::Retries;
use fixture::{ENGINE, NEW_LIMIT, OLD_LIMIT, TIMEOUT, Workload, run};
use scenarios::{fail_and_undo, lower, lower_and_roll_back};

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_deployment_is_released_and_rolled_back_without_a_failed_request() -> Result<()> {
    run(Workload::Deployment, Backend::Raft, Retries::Forbidden, lower_and_roll_back)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_stateful_set_is_released_and_rolled_back_without_a_failed_request() -> Result<()> {
    run(Workload::StatefulSet, Backend::Kafka, Retries::Forbidden, lower_and_roll_back)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_restart_is_no_handover_unless_the_strategy_is_named() -> Result<()> {
    run(Workload::Deployment, Backend::Raft, Retries::Allowed, |release| {
        let namespace = release.namespace;
        let workload = format!("deployment/{ENGINE}");
        namespace.restart(&workload)?;
        namespace.wait_rollout(&workload)?;
        release.wait_rolled_out()?;

        let patch =
            json!([{"op": "add", "path": "/spec/agents/0/rollout", "value": {"strategy": "Handover"}}]);
        let before = namespace.get_json("decisionengine", ENGINE)?["status"]["log"]["settings"].take();
        namespace.kubectl(&["patch", "decisionengine", ENGINE, "--type=json", "-p", &patch.to_string()])?;
        namespace.wait("the new settings", TIMEOUT, || {
            let settings = namespace.get_json("decisionengine", ENGINE)?["status"]["log"]["settings"].take();
            Ok((settings["position"].as_u64() > before["position"].as_u64()).then_some(()))
        })?;
        release.wait_rolled_out()?;
        namespace.restart(&workload)?;
        release.wait_activation(OLD_LIMIT)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn recreate_keeps_every_decision_with_kafka() -> Result<()> {
    run(Workload::Recreate, Backend::Kafka, Retries::Allowed, lower)
}

/// Pod 0 stops last, so it would save the final snapshot. Its responses stay equal to those of the others.
#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_diverged_first_pod_does_not_win_when_a_stateful_set_scales_to_zero() -> Result<()> {
    run(Workload::StatefulSet, Backend::Kafka, Retries::Allowed, |release| {
        let namespace = release.namespace;
        let first = format!("{ENGINE}-0");
        let agents = release.wait_rolled_out()?;
        let agent = agents.iter().find(|agent| agent.pod == first).context("find pod 0")?;
        let forged = json!([{"position": 0, "approved": true}]).to_string();
        let bypass = Request { body: forged, ..Request::post_token("/restore", "bypass") };
        agent.application(APPROVER_PORT).send(&bypass)?.json()?;
        namespace.wait_engine_message(ENGINE, "Diverged", &[&first], TIMEOUT)?;

        let workload = format!("statefulset/{ENGINE}");
        namespace.scale(&workload, 0)?;
        namespace.wait("all pods to stop", TIMEOUT, || {
            Ok(namespace.agent_pods(ENGINE)?.is_empty().then_some(()))
        })?;
        namespace.scale(&workload, agents.len())
    })
}

/// The final snapshot must precede the seal of the log.
#[test]
#[ignore = "needs a cluster: cargo verify"]
fn recreate_keeps_every_decision_with_raft() -> Result<()> {
    run(Workload::Recreate, Backend::Raft, Retries::Allowed, lower)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_undo_during_the_rollout_keeps_the_decisions_of_the_only_new_pod() -> Result<()> {
    run(Workload::Deployment, Backend::Raft, Retries::Allowed, |release| {
        // The rollout stops at its first pod, which never counts as available.
        let mut stalling = release.workload.manifest(NEW_LIMIT, &[]);
        stalling["spec"]["minReadySeconds"] = json!(3600);
        stalling["spec"]["progressDeadlineSeconds"] = json!(7200);
        release.apply(&stalling)?;
        release.wait_activation(NEW_LIMIT)?;
        release.wait_role("Retired", 3)?;
        release.wait_role("Active", 1)?;

        // Unlike `kubectl rollout undo`, this also resets `minReadySeconds`. The retired pods therefore stay
        // available, and the Deployment deletes the active one at once.
        release.deploy(OLD_LIMIT, &[])?;
        release.wait_activation(OLD_LIMIT)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_revision_that_refuses_the_export_decides_nothing() -> Result<()> {
    run(Workload::Deployment, Backend::Raft, Retries::Allowed, |release| {
        fail_and_undo(release, "POST /restore failed")?;
        lower(release)
    })
}

/// An `OrderedReady` StatefulSet does not replace the unready pod by itself.
#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_revision_that_cannot_open_the_volume_decides_nothing() -> Result<()> {
    run(Workload::StatefulSet, Backend::Kafka, Retries::Allowed, |release| {
        let patch =
            json!([{"op": "add", "path": "/spec/agents/0/rollout", "value": {"timeout": "20s"}}]).to_string();
        release.namespace.kubectl(&["patch", "decisionengine", ENGINE, "--type=json", "-p", &patch])?;
        fail_and_undo(release, "step Loading")
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_old_pods_continue_when_the_new_one_is_killed_and_its_replacement_takes_over() -> Result<()> {
    run(Workload::Deployment, Backend::Raft, Retries::Allowed, |release| {
        let namespace = release.namespace;
        release.deploy(NEW_LIMIT, &["--hold-restore"])?;
        let incoming = release.wait_role("Incoming", 1)?.remove(0);
        namespace.wait("the step Loading", TIMEOUT, || {
            Ok((incoming.status()?["rollout"]["step"] == "Loading").then_some(()))
        })?;
        // A suspended sidecar cannot abort the handover itself.
        let stopped = namespace.stop_container(&incoming.pod, CONTAINER)?;
        namespace.kill_pod(&incoming.pod)?;
        namespace.wait("the sidecar to exit", TIMEOUT, || Ok((!stopped.exists()).then_some(())))?;
        release.wait_decisions()?;

        namespace.wait("the replacements to finish the rollout", TIMEOUT, || {
            for pod in namespace.agent_pods(ENGINE)?.iter().filter(|pod| !is_serving(pod)) {
                if pod["metadata"]["deletionTimestamp"].is_null() {
                    let address = Agent::of_pod(pod)?.address;
                    Client::new(format!("http://{address}:{APPROVER_PORT}")).get_json("/release")?;
                }
            }
            // The first activation was that of the initial state.
            release.ensure_rolled_out(2).map(Some)
        })?;
        release.wait_activation(NEW_LIMIT)?;
        release.undo()?;
        release.wait_activation(OLD_LIMIT)
    })
}
