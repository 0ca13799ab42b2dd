//! Exports, restores and a backtest of a run that lowered its limit from 100 to 10 with a handover.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::export;
use crate::session::Session;
use crate::support::{DECREE, ENGINE, LIMITS, assert_script, client, spawn};
use crate::wait::{wait_first_revision, wait_output};

const SNAPSHOTS: &str = "    snapshot: {http: {save: /state, load: /restore}}\n  snapshots: {retain: 1h}\n";

/// Starts `decree dev`, with the limit in the file `code`.
fn start(directory: &Path, state: &str, flags: &[&str], code: &str) -> Session {
    let arguments = [&["--agents=1"], flags, &["--", "python3", LIMITS, code]].concat();
    spawn(&mut Command::new(DECREE), directory, state, &arguments).ready().unwrap()
}

fn decisions(session: &Session) -> Value {
    client().get(format!("{}/state", session.url)).call().unwrap().body_mut().read_json().unwrap()
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_restore_keeps_each_revisions_decisions_and_a_backtest_crosses_them() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let engine = format!("{ENGINE}{SNAPSHOTS}");
    for (name, content) in [("engine.yaml", engine.as_str()), ("old", "100"), ("code", "100")] {
        fs::write(directory.join(name), content).unwrap();
    }
    let session = start(directory, "state", &["-f=engine.yaml", "--handover"], "code");
    wait_first_revision(&session);
    session.write("POST", "/pay", "a", "50").unwrap();
    fs::write(directory.join("code"), "10").unwrap();
    kill_process(Pid::from_child(&session.process), Signal::HUP).unwrap();
    wait_output(&session, "every copy runs revision 2");
    session.write("POST", "/pay", "b", "50").unwrap();

    let whole = export(directory, "whole.decree", &["--state-dir=state", "--since=earliest"]);
    let origin = whole["revisions"]["credit"]["crossedHandover"].as_u64().unwrap();
    let points = [
        ("before", origin - 1, "1"),
        ("during", origin + 1, "2"),
        ("after", whole["last"].as_u64().unwrap(), "2"),
    ];
    for (name, last, active) in points {
        let summary =
            export(directory, &format!("{name}.decree"), &["--state-dir=state", &format!("--until={last}")]);
        assert_eq!(summary["revisions"]["credit"]["active"], active, "{name}");
    }
    drop(session);
    for (name, code, expected) in [
        ("before", "old", json!([true])),
        ("during", "code", json!([true])),
        ("after", "code", json!([true, false])),
    ] {
        let restored = start(directory, name, &[&format!("--from={name}.decree")], code);
        assert_eq!(decisions(&restored), expected, "{name}");
    }

    let second = format!("2 of credit applied positions {} to {}", origin + 1, whole["last"]);
    assert_script(directory, "decree inspect whole.decree", 0, &second);
    let backtest = format!(
        "decree replay whole.decree --baseline=\"python3 '{LIMITS}' old\" -- python3 '{LIMITS}' code"
    );
    assert_script(directory, &backtest, 1, &format!("to {origin}: 1 difference.\nRevision 2 applied"));

    let restore = "decree dev --listen=0 --state-dir=whole --from=whole.decree -- false";
    assert_script(directory, restore, 1, &format!("crosses a handover of class credit at position {origin}"));
    let accept = format!("--accept-replay={}", whole["last"]);
    let replayed = start(directory, "whole", &["--from=whole.decree", &accept], "code");
    assert_eq!(decisions(&replayed), json!([false, false]));
}
