//! `--key` in `decree dev` and `decree replay`, with a counter for each thread or one for all.

use std::path::Path;

use serde_json::{Value, json};

use crate::session::Session;
use crate::support::{assert_succeeds, run, start};
use crate::wait::wait_output;

const THREADS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/threads.py");
const KEY: &str = "--key=segment:2";
const WRONG_KEY: &str = "The key is probably wrong";

fn dev(directory: &Path, flags: &[&str], counter: &str) -> Session {
    start(directory, &[&["--replicate=POST /threads"], flags, &["python3", THREADS, counter]].concat())
}

/// Sends one request after another, each to the thread that a letter names.
fn post(session: &Session, threads: &str) {
    for (index, thread) in threads.chars().enumerate() {
        let written = session.write("POST", &format!("/threads/{thread}"), &format!("{thread}{index}"), "");
        assert_eq!(written.unwrap().0, 200);
    }
}

fn export_history(directory: &Path, flags: &[&str]) {
    let session = dev(directory, &[&["--agents=1"], flags].concat(), "own");
    post(&session, "aabb");
    assert_succeeds(directory, &["export", "--state-dir=state", "-o", "history.decree"]);
}

fn replay(directory: &Path, flags: &[&str], counter: &str) -> (i32, String, String) {
    run(directory, &[&["replay", "history.decree"], flags, &["--", "python3", THREADS, counter]].concat())
}

fn assert_names_both_commands(output: &str) {
    let (_, rest) = output.split_once("in reverse order").unwrap();
    let lines: Vec<_> = rest.lines().collect();
    assert!(lines[1].ends_with("POST /threads/a") && lines[2].ends_with("POST /threads/b"), "{output}");
    assert!(lines[3].contains(WRONG_KEY), "{output}");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn two_consecutive_requests_reveal_a_shared_counter() {
    let directory = tempfile::tempdir().unwrap();
    let session = dev(directory.path(), &[KEY], "shared");
    post(&session, "ab");
    wait_output(&session, WRONG_KEY);
    assert_names_both_commands(&session.output());
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn the_key_is_named_if_an_ordinary_copy_has_reversed_the_commands_too() {
    let directory = tempfile::tempdir().unwrap();
    let mut session = start(
        directory.path(),
        &["--replicate=POST /threads", KEY, "--no-hook", "python3", THREADS, "shared", "agent-1"],
    );
    // The other copies respond to the first request only after the second.
    let agents = std::fs::read(directory.path().join("state/agents.json")).unwrap();
    let agents: Value = serde_json::from_slice(&agents).unwrap();
    session.url = format!("http://{}", agents[0]["proxy"].as_str().unwrap());
    post(&session, "ab");
    wait_output(&session, WRONG_KEY);
    let output = session.output();
    assert!(output.contains("/number: 1 | 2 | 2") && !output.contains("--deterministic"), "{output}");
    assert_names_both_commands(&output);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn names_in_another_script_overlap_in_dev_and_in_a_replay() {
    let directory = tempfile::tempdir().unwrap();
    let session = dev(directory.path(), &[KEY], "shared");
    for (id, name) in [("1", "%D0%AF%D0%BD"), ("2", "%D0%AE%D0%BB%D1%8F")] {
        assert_eq!(session.write("POST", &format!("/threads/{name}"), id, "").unwrap().0, 200);
    }
    wait_output(&session, WRONG_KEY);
    assert_succeeds(directory.path(), &["export", "--state-dir=state", "-o", "history.decree"]);
    let (code, output, error) = replay(directory.path(), &[KEY], "shared");
    assert!(code == 1 && output.contains(WRONG_KEY), "{output}{error}");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn each_reason_for_running_alone_is_reported_once_with_an_example() {
    let directory = tempfile::tempdir().unwrap();
    let session = dev(directory.path(), &[KEY], "own");
    for (id, path) in [("1", "/threads/a"), ("2", "/threads/7:cancel?token=private")] {
        session.write("POST", path, id, "").unwrap();
    }
    wait_output(&session, "rule: POST /threads, key segment:2");
    for (id, path) in [("3", "/threads/8:cancel"), ("4", "/threads/%C2%BD")] {
        session.write("POST", path, id, "").unwrap();
    }
    wait_output(&session, ": POST /threads/%C2%BD");
    let output = session.output();
    let reports: Vec<_> = output.split("a command has no key, so it runs alone: ").skip(1).collect();
    let [segment, characters] = reports[..] else { panic!("{output}") };
    assert!(segment.contains("ends in a colon") && segment.contains(": POST /threads/7:cancel"), "{output}");
    assert!(characters.contains("has a character") && !output.contains("private"), "{output}");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_correct_key_passes_every_comparison() {
    let directory = tempfile::tempdir().unwrap();
    let mut session =
        dev(directory.path(), &[KEY, "--concurrency=2", "--state-check=/", "--check-replay"], "own");
    post(&session, "abacba");
    for (agent, _) in session.settled().unwrap() {
        assert_eq!(agent.get("/").unwrap(), json!({"/threads/a": 3, "/threads/b": 2, "/threads/c": 1}));
    }
    assert!(session.interrupt().unwrap());
    wait_output(&session, "after 6 new commands");
    assert!(!session.output().contains("DIVERGED"));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn only_the_last_copy_reorders_and_that_can_be_turned_off() {
    for (flags, expected) in [(&[KEY][..], true), (&[KEY, "--no-reorder"][..], false)] {
        let directory = tempfile::tempdir().unwrap();
        let session = dev(directory.path(), flags, "own");
        post(&session, "ab");
        for (agent, _) in session.settled().unwrap() {
            let file = directory.path().join("state").join(&agent.name).join("order.jsonl");
            assert_eq!(file.exists(), expected && agent.name == "agent-2", "{}", agent.name);
        }
    }
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_proposed_key_is_checked_against_a_history_without_keys() {
    let directory = tempfile::tempdir().unwrap();
    export_history(directory.path(), &[]);
    std::fs::write(directory.path().join("reads.jsonl"), r#"{"path":"/"}"#).unwrap();
    let (code, output, error) = replay(directory.path(), &[KEY, "--queries=reads.jsonl", "-o=json"], "own");
    assert_eq!(code, 0, "{output}{error}");
    assert_eq!(
        serde_json::from_str::<Value>(&output).unwrap()["keys"],
        json!({"reordered": 2, "swap": null})
    );

    let (code, output, error) = replay(directory.path(), &[KEY], "shared");
    assert_eq!(code, 1, "{output}{error}");
    assert_names_both_commands(&output);

    let (code, _, error) = replay(directory.path(), &["--key=header:X-Absent"], "shared");
    assert!(code == 2 && error.contains("the key was not checked"), "{error}");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_history_with_keys_is_replayed_serially_unless_they_are_checked() {
    let directory = tempfile::tempdir().unwrap();
    export_history(directory.path(), &[KEY]);
    let baseline = format!("--baseline=python3 '{THREADS}' shared");
    for (flag, expected) in [(baseline.as_str(), 0), ("--concurrency=8", 1)] {
        let (code, output, error) = replay(directory.path(), &[flag], "shared");
        assert_eq!(code, expected, "{output}{error}");
    }
}
