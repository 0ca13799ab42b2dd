//! `decree dev --skip` with two classes, which may reject different commands.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tempfile::TempDir;

use crate::session::Session;
use crate::support::{ENGINE, ORDERS, SECOND_CLASS, client, run, start, write_manifest};
use crate::wait::{wait_output, wait_position, wait_snapshot};

const APPLYING_CLASS: &str = "  - {class: audit, app: {port: 8000}, apply: {path: /write/named}}\n";

/// An engine whose class `credit` rejects the order `poison`. The class `audit` also rejects `odd`.
struct Engine {
    directory: TempDir,
    flags: [String; 4],
}

impl Engine {
    fn new(audit: &str) -> Self {
        Self::of(ENGINE, audit)
    }

    fn of(credit: &str, audit: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let manifest = format!("{credit}{audit}  snapshots: {{everyCommands: 5}}\n");
        let flags = [
            write_manifest(directory.path(), &manifest.replace("8000", "8000, maxAttempts: 1")),
            "--agents=1".into(),
            format!("--run=credit=python3 '{ORDERS}' poison"),
            format!("--run=audit=python3 '{ORDERS}' poison odd"),
        ];
        Self { directory, flags }
    }

    fn arguments<'a>(&'a self, first: &[&'a str]) -> Vec<&'a str> {
        first.iter().copied().chain(self.flags.iter().map(String::as_str)).collect()
    }

    fn start(&self, flags: &[&str]) -> Session {
        start(self.directory.path(), &self.arguments(flags))
    }

    fn refusal(&self, position: &str) -> String {
        let arguments = self.arguments(&["dev", "--listen=0", "--state-dir=state", "--skip", position]);
        let (code, _, error) = run(self.directory.path(), &arguments);
        assert!(code == 1 && error.contains("SkipRefused"), "{error}");
        error
    }
}

/// Waits until the class `audit` has halted, and returns the position.
fn halted_at(session: &Session) -> String {
    wait_position(session, "audit-0 has halted: the command at position ")
}

fn assert_orders(session: &Session, expected: &[&str]) {
    for (agent, _) in session.settled().unwrap() {
        assert_eq!(agent.get("/orders").unwrap()["orders"], json!(expected), "{}", agent.name);
    }
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_write_that_another_class_acknowledged_is_not_skipped() {
    let mut engine = Engine::new(SECOND_CLASS);
    let session = engine.start(&[]);
    assert_eq!(session.write("POST", "/write/named", "odd", "odd").unwrap().0, 200);
    let position = halted_at(&session);
    drop(session);
    assert!(engine.refusal(&position).contains("credit-0 already applied it"));
    assert!(engine.refusal("1000").contains("no agent is blocked on it"));

    engine.flags[3] = format!("--run=audit=python3 '{ORDERS}'");
    assert_orders(&engine.start(&[]), &["odd"]);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_command_that_no_class_applied_stays_skipped_in_later_runs_and_snapshots() {
    let engine = Engine::new(SECOND_CLASS);
    let orders = ["a", "b", "c", "d", "e"];
    let session = engine.start(&[]);
    drop(client().post(format!("{}/write/named", session.url)).send("poison"));
    let position = halted_at(&session);
    wait_output(&session, &format!("or add --skip {position}."));
    drop(session);

    let session = engine.start(&["--skip", &position]);
    for order in orders {
        session.write("POST", "/write/named", order, order).unwrap();
    }
    for agent in session.agents().unwrap() {
        wait_snapshot(&agent);
    }
    drop(session);
    assert_orders(&engine.start(&[]), &orders);
    assert_orders(&engine.start(&["--skip", &position]), &orders);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_class_that_never_receives_the_command_does_not_prevent_its_skip() {
    skip_own_command(&Engine::new(APPLYING_CLASS));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_class_that_filters_the_command_does_not_prevent_its_skip() {
    let (head, _) = ENGINE.split_once("replicate:").unwrap();
    skip_own_command(&Engine::of(
        &format!("{head}apply: {{path: /write/named}}\n    receive: {{}}\n"),
        APPLYING_CLASS,
    ));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn the_handover_of_a_class_that_filters_the_command_does_not_prevent_its_skip() {
    let (head, _) = ENGINE.split_once("replicate:").unwrap();
    let fields = "apply: {path: /write/named}\n    receive: {}\n    snapshot: {http: {save: /orders, load: /load}}\n    \
                  rollout: {strategy: Handover}\n";
    let engine = Engine::of(&format!("{head}{fields}"), APPLYING_CLASS);
    let session = engine.start(&[]);
    let audit = session.agents().unwrap().pop().unwrap();
    drop(client().post(format!("http://{}/v1/commands", audit.api)).header("ce-id", "odd").send("odd"));
    let position = halted_at(&session);
    kill_process(Pid::from_child(&session.process), Signal::HUP).unwrap();
    wait_output(&session, "every copy runs revision 2");
    drop(session);

    for flags in [&["--skip", &position][..], &[]] {
        let session = engine.start(flags);
        assert_eq!(audit_state(&session), "Running");
    }
}

fn audit_state(session: &Session) -> serde_json::Value {
    session.agents().unwrap().pop().unwrap().status().unwrap()["replica"]["state"].take()
}

fn skip_own_command(engine: &Engine) {
    let session = engine.start(&[]);
    let audit = session.agents().unwrap().remove(1);
    drop(client().post(format!("http://{}/v1/commands", audit.api)).header("ce-id", "odd").send("odd"));
    let position = halted_at(&session);
    drop(session);
    assert_orders(&engine.start(&["--skip", &position]), &[]);
}
