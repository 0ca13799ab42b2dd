//! What raises and what clears the warnings of a volume check, across restarts of all copies.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Result, ensure};

use super::session::{Agent, Session, until};
use super::stores::{add, serve, until_healthy};
use super::{problems, request_snapshot, state_hashes, wait_snapshot, wait_state_changed};

const TABLE: &str = "create table if not exists notes (body)";
/// By default, a stop would save a snapshot, and a release would be a handover.
const ENGINE_WITH_REPLAY: &str = "\
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: notes}
spec:
  consensusGroup: {name: notes}
  agents:
  - class: app
    app: {port: 8000, deterministic: {runtime: Python}}
    replicate: {rules: [{methods: [POST], pathPrefix: /}]}
    rollout: {strategy: Replay}
";

fn serve_with_replay(directory: &Path, agents: &str, arguments: &[&str]) -> Result<Session> {
    let manifest = directory.join("engine.yaml");
    fs::write(&manifest, ENGINE_WITH_REPLAY)?;
    serve(directory, &[&format!("-f={}", manifest.display()), agents], "python3", arguments)
}

fn file(directory: &Path, agent: &Agent, name: &str) -> PathBuf {
    directory.join("state").join(&agent.name).join("files").join(name)
}

pub(super) fn take_snapshot(session: &Session) -> Result<()> {
    let agents = session.agents()?;
    let wanted = until("an accepted request", || request_snapshot(&agents[0]))?;
    for agent in agents {
        wait_snapshot(&agent, wanted)?;
    }
    Ok(())
}

fn until_all_report(session: &Session, reason: &str) -> Result<()> {
    for agent in session.agents()? {
        until(reason, || Ok((problems(&agent)? == [reason]).then_some(())))?;
    }
    Ok(())
}

/// Adds a note, restarts all copies with a `migration` at start-up, and adds another.
fn release(directory: &Path, agents: &str, has_snapshot: bool, migration: &str) -> Result<Session> {
    let mut session = serve_with_replay(directory, agents, &["sqlite", TABLE])?;
    add(&session, "tea")?;
    until_healthy(&session, 1)?;
    if has_snapshot {
        take_snapshot(&session)?;
    }
    ensure!(session.interrupt()?);
    let session = serve_with_replay(directory, agents, &["sqlite", TABLE, migration])?;
    add(&session, "coffee")?;
    Ok(session)
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn an_index_that_a_release_adds_at_start_up_leaves_no_warning() -> Result<()> {
    for (agents, has_snapshot) in [("--agents=3", true), ("--agents=1", true), ("--agents=3", false)] {
        let directory = tempfile::tempdir()?;
        let session =
            release(directory.path(), agents, has_snapshot, "create index by_body on notes (body)")?;
        until_healthy(&session, 2)?;
        take_snapshot(&session)?;
    }
    Ok(())
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn rows_that_every_copy_loses_at_start_up_stop_snapshots() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let session = release(directory.path(), "--agents=3", true, "delete from notes")?;
    for note in ["milk", "sugar", "water"] {
        add(&session, note)?;
        let hashes = state_hashes(&session)?;
        ensure!(hashes.iter().all(|hash| *hash == hashes[0]));
    }
    until("the advice", || Ok(session.output().contains("If a release migrated it").then_some(())))?;
    until_all_report(&session, "StateChanged")?;
    for agent in session.agents()? {
        ensure!(request_snapshot(&agent)?.is_none());
    }
    Ok(())
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn the_warning_about_a_temporary_file_ends_even_if_a_command_comes_between() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let session = serve(directory.path(), &[], "python3", &["sqlite", TABLE])?;
    let agent = session.agents()?.remove(0);
    let report = file(directory.path(), &agent, "report");
    until_healthy(&session, 0)?;
    for count in [0, 1] {
        fs::write(&report, "rows")?;
        wait_state_changed(&session, &agent)?;
        if count == 1 {
            add(&session, "tea")?;
            state_hashes(&session)?;
        }
        fs::remove_file(&report)?;
        until_healthy(&session, count)?;
    }
    take_snapshot(&session)
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn a_replay_that_changes_every_copy_is_reported_and_stops_nothing() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut session = serve_with_replay(directory.path(), "--agents=3", &["files"])?;
    add(&session, "old")?;
    for (agent, _) in session.settled()? {
        File::open(file(directory.path(), &agent, "old.note"))?.set_modified(SystemTime::UNIX_EPOCH)?;
    }
    for (note, count) in [("tea", 1), ("coffee", 2)] {
        add(&session, note)?;
        until_healthy(&session, count)?;
    }
    add(&session, "milk")?;
    ensure!(session.interrupt()?);

    let session = serve_with_replay(directory.path(), "--agents=3", &["files"])?;
    until_all_report(&session, "NotDeterministic")?;
    add(&session, "sugar")?;
    take_snapshot(&session)?;
    until_all_report(&session, "NotDeterministic")
}
