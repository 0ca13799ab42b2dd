//! `decree dev --check-replay`.

use std::path::Path;
use std::time::UNIX_EPOCH;

use crate::session::Session;
use crate::support::{ASSISTANT, ENGINE, SECOND_CLASS, run, start, write_manifest};
use crate::wait::{wait_output, wait_snapshot};

const TICKETS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/tickets.py");
const RESTORE_FAILED: &str = "A replay was equal, but a copy that restored the snapshot";

fn start_checked(directory: &Path, flags: &[&str]) -> Session {
    start(
        directory,
        &[&["--replicate=POST /", "--check-replay"], flags, &["python3", ASSISTANT, "old"]].concat(),
    )
}

/// Runs `tickets.py` with snapshots and the hook, issues three tickets, and ends the run. Returns whether it passed.
fn check_tickets(directory: &Path, fault: &str, generator: u32) -> (bool, Session) {
    let class = format!(
        "app: {{port: 8000, stateCheck: {{path: /state}}, deterministic: {{runtime: Python, generator: {generator}}}}}
    snapshot: {{http: {{save: /state, load: /restore}}}}"
    );
    let manifest =
        ENGINE.replace("app: {port: 8000}", &class).replace("pathPrefix: /", "pathPrefix: /tickets");
    let file = write_manifest(directory, &format!("{manifest}  snapshots: {{}}\n"));
    let mut session = start(directory, &[&file, "--check-replay", "python3", TICKETS, fault]);
    for id in ["1", "2", "3"] {
        assert_eq!(session.write("POST", "/tickets", id, "").unwrap().0, 200);
        wait_snapshot(&session.agents().unwrap()[2]);
    }
    (session.interrupt().unwrap(), session)
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn one_time_work_fails_after_a_restore_until_the_advised_generator_is_set() {
    let directory = tempfile::tempdir().unwrap();
    let (passed, session) = check_tickets(directory.path(), "cache", 2);
    assert!(!passed);
    for text in ["field /id", RESTORE_FAILED, "one-time work", "generator to 8"] {
        wait_output(&session, text);
    }

    let directory = tempfile::tempdir().unwrap();
    let (passed, session) = check_tickets(directory.path(), "cache", 8);
    assert!(passed);
    wait_output(&session, "agent-2 is equal to the live copies after 3 new commands");
    let output = session.output();
    assert!(output.contains("restoring the snapshot") && !output.contains("No command followed"), "{output}");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn state_that_a_snapshot_lacks_shows_in_a_later_response_or_in_the_state() {
    for (fault, expected) in [("unsaved", "field /number"), ("unloaded", "failed its check")] {
        let directory = tempfile::tempdir().unwrap();
        let (passed, session) = check_tickets(directory.path(), fault, 4);
        assert!(!passed);
        for text in [expected, RESTORE_FAILED, "The snapshot probably lacks some state"] {
            wait_output(&session, text);
        }
    }
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_race_that_only_pauses_reveal_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let (passed, session) = check_tickets(directory.path(), "race", 4);
    assert!(!passed);
    wait_output(&session, "That suggests a race");
    let output = session.output();
    let (_, paused) = output.split_once("with random pauses").unwrap();
    assert!(paused.contains("field /seats/0"), "{output}");
}

#[test]
#[ignore = "needs Python: cargo verify"]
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
#[ignore = "needs Python: cargo verify"]
fn a_deterministic_application_passes_but_only_with_new_commands() {
    let directory = tempfile::tempdir().unwrap();
    let mut session = start_checked(directory.path(), &["--state-check=/state"]);
    session.write("POST", "/age", "1", "0").unwrap();
    assert!(session.interrupt().unwrap());
    wait_output(&session, "agent-2 is equal to the live copies after 1 new command");
    assert!(!start_checked(directory.path(), &[]).interrupt().unwrap());
}

#[test]
#[ignore = "needs Python: cargo verify"]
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
