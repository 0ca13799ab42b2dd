//! The releases that several kinds of workload go through.

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::agents::{is_serving, status_of};
use serde_json::json;

use super::fixture::{ENGINE, NEW_LIMIT, OLD_LIMIT, Release, TIMEOUT};

pub(super) fn lower(release: &mut Release<'_>) -> Result<()> {
    release.deploy(NEW_LIMIT, &[])?;
    release.wait_activation(NEW_LIMIT)
}

pub(super) fn lower_and_roll_back(release: &mut Release<'_>) -> Result<()> {
    lower(release)?;
    release.wait_rolled_out()?;
    release.wait_event("HandoverCompleted")?;
    release.undo()?;
    release.wait_activation(OLD_LIMIT)
}

pub(super) fn fail_and_undo(release: &Release<'_>, cause: &str) -> Result<()> {
    let namespace = release.namespace;
    release.deploy(NEW_LIMIT, &["--incompatible"])?;
    namespace.wait_engine(ENGINE, "HandoverFailed", "True", TIMEOUT)?;
    namespace.wait_engine_message(ENGINE, "HandoverFailed", &[cause], TIMEOUT)?;
    release.wait_event("HandoverAborted")?;
    release.wait_decisions()?;
    for pod in namespace.agent_pods(ENGINE)?.iter().filter(|pod| is_serving(pod)) {
        let arguments = pod["spec"]["containers"][0]["args"].as_array().context("find the arguments")?;
        ensure!(!arguments.contains(&json!("--incompatible")), "{} is ready", pod["metadata"]["name"]);
    }
    release.undo()?;
    release.wait_rolled_out()?;
    namespace.wait("HandoverFailed to clear", TIMEOUT, || {
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        Ok((status_of(&engine, "HandoverFailed") != Some("True")).then_some(()))
    })
}
