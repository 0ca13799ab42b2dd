//! Event streams whose comments differ in every process.

use anyhow::{Result, ensure};

use super::session::{Session, until};
use super::{problems, restore_second_agent, send, start};

pub(super) const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/applications/keep_alives.py");
/// Its snapshots hold the commands, whose responses a restore compares with the original ones.
const ENGINE: &str = "
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: counter}
spec:
  consensusGroup: {name: counter}
  snapshots: {}
  agents:
  - class: app
    app: {port: 8000}
    replicate: {rules: [{methods: [POST], pathPrefix: /count}]}
";

#[test]
#[ignore = "needs Python: cargo verify"]
fn comments_raise_no_alarm_in_a_restore_or_restart_and_hide_no_divergence() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let manifest = directory.path().join("engine.yaml");
    std::fs::write(&manifest, ENGINE)?;
    let arguments = ["-f", &manifest.to_string_lossy(), "--", "python3", SCRIPT];
    let mut session = start(directory.path(), &arguments)?;
    count(&session, 1)?;
    restore_second_agent(&session)?;
    count(&session, 2)?;
    until_equal(&session)?;
    ensure!(session.interrupt()?, "decree dev did not stop cleanly");
    let before_restart = session.output();

    let session = start(directory.path(), &arguments)?;
    until_equal(&session)?;
    let output = before_restart + &session.output();
    for alarm in ["DIVERGED", "NotDeterministic"] {
        ensure!(!output.contains(alarm), "{output}");
    }

    // This request bypasses the log, so only one copy counts it.
    let (diverged, _) = session.settled()?.remove(1);
    send(&format!("http://{}", diverged.application), "POST", "/count", &[], "")?;
    session.write("POST", "/count", "3", "")?;
    until("the divergence", || Ok(session.output().contains("agent-1: 200 data: 4").then_some(())))?;
    ensure!(session.output().contains("DIVERGED"), "{}", session.output());
    Ok(())
}

/// Sends a command, whose client must get the comment too.
fn count(session: &Session, expected: u32) -> Result<()> {
    let (_, body) = session.write("POST", "/count", &expected.to_string(), "")?;
    ensure!(body.starts_with(": ping ") && body.ends_with(&format!("data: {expected}\n\n")), "{body}");
    Ok(())
}

/// Waits until all copies have the same digest and report no problem.
fn until_equal(session: &Session) -> Result<()> {
    until("equal digests", || {
        let copies = session.settled()?;
        let digest = &copies[0].1["digest"];
        for (agent, replica) in &copies {
            ensure!(!digest.is_null() && replica["digest"] == *digest, "{}: {replica}", agent.name);
            ensure!(problems(agent)?.is_empty(), "{}: {:?}", agent.name, problems(agent)?);
        }
        Ok(Some(()))
    })
}
