//! Backtests and restores of a run whose state no replay produces: a secret from its first start, and a resync.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::export;
use crate::session::Session;
use crate::support::{
    DECREE, ENGINE, SECOND_CLASS, assert_script, assert_succeeds, spawn, start, write_manifest,
};
use crate::wait::{wait_exit, wait_history};

const ACCOUNTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/accounts.py");
const FIRST_POD: &str =
    "    snapshot: {http: {save: /state, load: /restore}}\n    rollout: {initialState: FirstPod}\n";

fn project(other_classes: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    write_manifest(
        directory.path(),
        &format!("{ENGINE}{FIRST_POD}{other_classes}  snapshots: {{retain: 1h}}\n"),
    );
    fs::write(directory.path().join("code"), "first").unwrap();
    directory
}

/// Each copy's state and digest.
fn states(session: &Session) -> Vec<(Value, Value)> {
    let settled = session.settled().unwrap().into_iter();
    settled
        .map(|(agent, replica)| (agent.get("/state").unwrap(), replica["digest"]["hash"].clone()))
        .collect()
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn the_copies_share_their_first_state_after_a_run_that_failed_to_start() {
    let project = project("");
    let flags = ["-f=engine.yaml", "--agents=2", "--"];
    let mut failed =
        spawn(&mut Command::new(DECREE), project.path(), "state", &[&flags[..], &["false"]].concat());
    assert!(!wait_exit(&mut failed.process).success());
    let session = start(project.path(), &[&flags[..], &["python3", ACCOUNTS, "code"]].concat());
    let states = states(&session);
    assert_eq!(states[0], states[1]);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_backtest_and_a_restore_have_the_first_state_and_the_resync_of_one_of_two_classes() {
    let project = project(SECOND_CLASS);
    let directory = project.path();
    let program = format!("python3 '{ACCOUNTS}' code");
    let credit = format!("--run=credit={program}");
    let audit = format!("--run=audit=python3 '{ACCOUNTS}' fixed");
    fs::write(directory.join("fixed"), "fixed").unwrap();
    let flags = ["-f=engine.yaml", "--agents=1", &credit, &audit];
    let session = start(directory, &flags);
    for name in ["secret", "random"] {
        session.write("POST", "/accounts", name, name).unwrap();
    }
    assert_succeeds(directory, &["resync", "--state-dir=state", "--from=credit-0", "--yes"]);
    session.write("POST", "/accounts", "bob", "bob").unwrap();
    wait_history(&session);
    let original = states(&session);
    export(directory, "last.decree", &["--state-dir=state"]);
    drop(session);
    let whole = export(directory, "whole.decree", &["--state-dir=state", "--since=earliest"]);
    assert_eq!(whole["snapshots"][1]["initial"], json!(true), "{whole}");

    let secret = original[0].0["secret"].as_str().unwrap();
    let caveat = "does not load the state of the resync at position";
    for (command, expected) in
        [("explain secret --export", secret), ("explain bob --export", caveat), ("replay", caveat)]
    {
        let script = format!("decree {command} whole.decree --class=credit -- {program}");
        assert_script(directory, &script, 0, expected);
    }
    assert_script(directory, "decree explain random --export whole.decree", 0, "A resync at position");

    let flags = [&flags[..], &["--from=last.decree"]].concat();
    let restored = states(&spawn(&mut Command::new(DECREE), directory, "new", &flags).ready().unwrap());
    assert_eq!(restored[0], original[0]);
    assert_eq!((&restored[1].0["accounts"], &restored[1].1), (&original[1].0["accounts"], &original[1].1));
}
