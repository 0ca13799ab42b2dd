//! `decree dev --check-replay`.

use std::path::Path;
use std::time::UNIX_EPOCH;

use crate::session::Session;
use crate::support::{ASSISTANT, ENGINE, SECOND_CLASS, run, start, write_manifest};
use crate::wait::wait_output;

fn start_checked(directory: &Path, flags: &[&str]) -> Session {
    start(
        directory,
        &[&["--replicate=POST /", "--check-replay"], flags, &["python3", ASSISTANT, "old"]].concat(),
    )
}

#[test]
fn copies_that_are_equal_only_live_fail_by_a_response_or_by_their_state() {
    for (path, flag, expected) in [
        ("/age", "--agents=2", "field /old: false | true"),
        ("/stamp", "--state-check=/state", "field /0: false | false | true"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let mut session = start_checked(directory.path(), &[flag]);
        session.write("POST", path, "1", &UNIX_EPOCH.elapsed().unwrap().as_secs_f64().to_string()).unwrap();
        assert!(!session.interrupt().unwrap());
        wait_output(&session, expected);
    }
}

#[test]
fn a_deterministic_application_passes_but_only_with_new_commands() {
    let directory = tempfile::tempdir().unwrap();
    let mut session = start_checked(directory.path(), &["--state-check=/state"]);
    session.write("POST", "/age", "1", "0").unwrap();
    assert!(session.interrupt().unwrap());
    wait_output(&session, "agent-2 is equal to the live copies after 1 new command");
    assert!(!start_checked(directory.path(), &[]).interrupt().unwrap());
}

#[test]
fn every_class_is_checked_and_needs_a_second_agent() {
    let directory = tempfile::tempdir().unwrap();
    let file = write_manifest(directory.path(), &format!("{ENGINE}{SECOND_CLASS}"));
    let [credit, audit] = ["credit", "audit"].map(|class| format!("--run={class}=python3 '{ASSISTANT}' old"));
    let flags = [file.as_str(), &credit, &audit, "--check-replay", "--agents=2"];
    let (code, _, error) =
        run(directory.path(), &[&["dev", "--listen=0", "--agents=audit=1"], &flags[..]].concat());
    assert!(code == 1 && error.contains("at least two agents"), "{error}");

    let mut session = start(directory.path(), &flags);
    session.write("POST", "/age", "1", "0").unwrap();
    assert!(session.interrupt().unwrap());
    for text in ["passed: credit-1", "passed: audit-1", "Only responses were compared"] {
        wait_output(&session, text);
    }
}
