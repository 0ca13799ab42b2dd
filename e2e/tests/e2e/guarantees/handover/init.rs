//! Handovers in the `Parallel` StatefulSet that `decree init` writes, whose updates differ between Kubernetes versions.

use anyhow::Result;
use decree_e2e::fixtures::guides::Backend;

use super::clients::Retries;
use super::fixture::{ENGINE, NEW_LIMIT, OLD_LIMIT, Release, TIMEOUT, Workload, run};
use super::scenarios::{fail_and_undo, lower, lower_and_roll_back};

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_release_is_rolled_back_without_a_failed_request() -> Result<()> {
    run(Workload::Init, Backend::Raft, Retries::Forbidden, lower_and_roll_back)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_failed_handover_is_undone() -> Result<()> {
    run(Workload::Init, Backend::Raft, Retries::Allowed, |release| {
        fail_and_undo(release, "POST /restore failed")
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_undo_that_deletes_the_only_active_pod_fails_no_request() -> Result<()> {
    run(Workload::Init, Backend::Raft, Retries::Forbidden, |release| {
        // The rollout stops after its first pod.
        let patch = r#"{"spec": {"updateStrategy": {"rollingUpdate": {"partition": 2}}}}"#;
        release.namespace.kubectl(&["patch", "statefulset", ENGINE, "-p", patch])?;
        lower(release)?;
        release.wait_role("Retired", 2)?;
        release.undo()?;
        release.wait_activation(OLD_LIMIT)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_fix_for_a_command_that_crashes_the_application_is_released() -> Result<()> {
    run(Workload::Init, Backend::Raft, Retries::Allowed, |release| poison_and_fix(release, "crash"))
}

/// The retired pods are unready, and so are the halted ones.
#[test]
#[ignore = "needs a cluster: cargo verify"]
fn with_apply_a_release_and_the_fix_for_a_rejected_command_replace_one_pod_at_a_time() -> Result<()> {
    run(Workload::InitWithApply, Backend::Raft, Retries::Allowed, |release| {
        release.deploy(NEW_LIMIT + 1, &[])?;
        release.wait_activation(NEW_LIMIT + 1)?;
        release.wait_rolled_out()?;
        poison_and_fix(release, "reject")
    })
}

fn poison_and_fix(release: &mut Release<'_>, fault: &'static str) -> Result<()> {
    release.clients.send_poison(fault);
    release.namespace.wait_engine_message(ENGINE, "AgentHalted", &["Poisoned"], TIMEOUT)?;
    release.wait_all_poisoned()?;
    release.deploy(NEW_LIMIT, &["--fixed"])?;
    release.wait_activation(NEW_LIMIT)
}
