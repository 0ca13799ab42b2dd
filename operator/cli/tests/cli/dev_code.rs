//! `decree dev` with edited code, in a class without `rollout.strategy`.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::session::Session;
use crate::support::{DECREE, ENGINE, spawn, write_manifest};
use crate::wait::{wait_exit, wait_for, wait_history, wait_no_processes, wait_output};

/// Only a payment imports the rules, and no response shows the fee. With `RELOAD`, it restarts itself after an edit.
const APP: &str = r#"
import http.server, json, os, pathlib, sys, threading, time, urllib.request
PROMPT = open("prompt.txt").read()
state = {"balance": 1000, "answers": []}

class Handler(http.server.BaseHTTPRequestHandler):
    def reply(self, value):
        text = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def do_GET(self):
        self.reply(state)

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/restore":
            return self.reply(state.update(body))
        if self.path == "/ask":
            state["answers"].append(urllib.request.urlopen(body, PROMPT.encode()).read().decode())
            return self.reply(state["answers"][-1])
        import rules
        if body <= rules.LIMIT:
            state["balance"] -= body + rules.FEE
        self.reply(body <= rules.LIMIT)

    def log_message(self, *_):
        pass

def reload(rules=pathlib.Path("rules.py").read_text()):
    while pathlib.Path("rules.py").read_text() == rules:
        time.sleep(0.05)
    os.execv(sys.executable, [sys.executable, "app.py"])

sys.dont_write_bytecode = True
if "RELOAD" in os.environ:
    threading.Thread(target=reload, daemon=True).start()
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;
const SNAPSHOT: &str = "    snapshot: {http: {save: /state, load: /restore}}\n  snapshots: {}\n";
const ONE_COPY: &str = "--agents=1";

struct Project(TempDir);

impl Project {
    /// `rest` is appended to the manifest.
    fn new(rest: &str) -> Self {
        let project = Self(tempfile::tempdir().unwrap());
        write_manifest(project.path(), &format!("{ENGINE}{rest}"));
        project.write("app.py", APP);
        project.write("prompt.txt", "Be brief.");
        project.set_rules(500, 10);
        project
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// A reloader never sees half of the file.
    fn write(&self, name: &str, content: &str) {
        fs::write(self.path().join("new"), content).unwrap();
        fs::rename(self.path().join("new"), self.path().join(name)).unwrap();
    }

    fn set_rules(&self, limit: u32, fee: u32) {
        self.write("rules.py", &format!("LIMIT = {limit}\nFEE = {fee}\n"));
    }

    fn spawn(&self, decree: &mut Command, flags: &[&str]) -> Session {
        let arguments = [&["-f=engine.yaml", "--deterministic=python"], flags, &["--", "python3", "app.py"]];
        spawn(decree, self.path(), "state", &arguments.concat())
    }

    fn start(&self, flags: &[&str]) -> Session {
        self.spawn(&mut Command::new(DECREE), flags).ready().unwrap()
    }

    /// Checks that a run starts no copy, because `file` has changed.
    #[track_caller]
    fn assert_refused(&self, flags: &[&str], file: &str) {
        let mut session = self.spawn(&mut Command::new(DECREE), flags);
        assert_asks(&mut session, file);
        assert!(!session.output().contains("starting"), "{}", session.output());
    }
}

/// Checks that the run ends with both flags.
#[track_caller]
fn assert_asks(session: &mut Session, file: &str) {
    assert_eq!(wait_exit(&mut session.process).code(), Some(1));
    wait_output(session, &format!("the code has changed since it applied the log ({file})"));
    wait_output(session, "with --reset to delete the log, or with --replay");
}

/// Returns whether the payment was approved.
fn pay(session: &Session, id: &str, amount: u32) -> bool {
    let (_, body) = session.write("POST", "/pay", id, &amount.to_string()).unwrap();
    wait_history(session);
    body.parse().unwrap()
}

#[track_caller]
fn assert_state(session: &Session, field: &str, expected: &Value) {
    for (agent, _) in session.settled().unwrap() {
        assert_eq!(agent.get("/state").unwrap()[field], *expected, "{}", agent.name);
    }
}

#[track_caller]
fn assert_balance(session: &Session, expected: u32) {
    assert_state(session, "balance", &json!(expected));
}

fn activations(session: &Session) -> u64 {
    session.agents().unwrap()[0].status().unwrap()["rollout"]["active"]["number"].as_u64().unwrap()
}

fn crash_one_copy(session: &Session) {
    let application = session.agents().unwrap()[1].application_pid.and_then(Pid::from_raw).unwrap();
    kill_process(application, Signal::KILL).unwrap();
}

fn wait_second_start(session: &Session) {
    wait_for("the second start", || Ok(session.output().matches("ready on ").count() == 2));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn an_edited_rule_replays_only_on_request_and_other_files_are_no_code() {
    let project = Project::new("");
    drop(project.start(&[ONE_COPY]));
    // The log has no command yet.
    project.set_rules(200, 10);
    let session = project.start(&[ONE_COPY]);
    assert!(pay(&session, "ann", 100) && !pay(&session, "bob", 300));
    drop(session);

    for name in ["README.md", "test_rules.py", "client.py", "orders.csv", "app.log"] {
        project.write(name, "import rules");
    }
    assert_balance(&project.start(&[ONE_COPY]), 890);

    project.set_rules(400, 10);
    project.assert_refused(&[ONE_COPY], "rules.py");
    project.set_rules(200, 10);
    assert_balance(&project.start(&[ONE_COPY]), 890);

    project.set_rules(400, 10);
    assert_balance(&project.start(&[ONE_COPY, "--replay"]), 580);
    assert_balance(&project.start(&[ONE_COPY]), 580);
    project.set_rules(50, 10);
    project.assert_refused(&[ONE_COPY], "rules.py");
    assert_balance(&project.start(&[ONE_COPY, "--reset"]), 1000);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn an_earlier_releases_directory_adopts_its_code_and_the_replay_strategy_asks_nothing() {
    let project = Project::new("");
    assert!(pay(&project.start(&[ONE_COPY]), "ann", 100));
    fs::remove_file(project.path().join("state/code.json")).unwrap();
    assert_balance(&project.start(&[ONE_COPY]), 890);
    project.set_rules(500, 50);
    project.assert_refused(&[ONE_COPY], "rules.py");

    write_manifest(project.path(), &format!("{ENGINE}    rollout: {{strategy: Replay}}\n"));
    assert_balance(&project.start(&[ONE_COPY]), 850);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn an_edited_fee_takes_over_from_the_snapshot_and_is_refused_if_a_crash_left_none() {
    let project = Project::new(SNAPSHOT);
    let session = project.start(&[]);
    assert!(pay(&session, "first", 100));
    let before = activations(&session);
    drop(session);
    let spec = fs::read_to_string(project.path().join("state/spec.json")).unwrap();
    assert!(!spec.contains("strategy"), "an export would have it: {spec}");

    project.set_rules(500, 50);
    let session = project.start(&[]);
    assert_balance(&session, 890);
    assert!(pay(&session, "second", 100));
    drop(session);

    let mut session = project.start(&[]);
    assert_balance(&session, 740);
    assert_eq!(activations(&session), before + 1, "only the edit causes a handover");
    assert!(pay(&session, "third", 100));
    session.process.kill().unwrap();
    wait_exit(&mut session.process);
    wait_no_processes(project.path());

    project.set_rules(500, 0);
    project.assert_refused(&[], "rules.py");
    assert_balance(&project.start(&["--replay"]), 640);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn an_edited_prompt_loses_no_answer() {
    let model = tiny_http::Server::http("127.0.0.1:0").unwrap();
    let url = json!(format!("http://{}/", model.server_addr())).to_string();
    std::thread::spawn(move || {
        for (number, mut request) in model.incoming_requests().enumerate() {
            let prompt = std::io::read_to_string(request.as_reader()).unwrap();
            let _ = request.respond(tiny_http::Response::from_string(format!("{number}: {prompt}")));
        }
    });
    let project = Project::new("");
    project.start(&[ONE_COPY]).write("POST", "/ask", "first", &url).unwrap();
    project.write("prompt.txt", "Be kind.");
    project.assert_refused(&[ONE_COPY], "prompt.txt");

    project.write("prompt.txt", "Be brief.");
    write_manifest(project.path(), &format!("{ENGINE}{SNAPSHOT}"));
    let session = project.start(&[ONE_COPY]);
    project.write("prompt.txt", "Be kind.");
    kill_process(Pid::from_child(&session.process), Signal::HUP).unwrap();
    wait_second_start(&session);
    session.write("POST", "/ask", "second", &url).unwrap();
    assert_state(&session, "answers", &json!(["0: Be brief.", "1: Be kind."]));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_crashed_copy_and_the_replay_check_do_not_replay_with_edited_code() {
    let project = Project::new("");
    let mut session = project.start(&["--check-replay"]);
    assert!(pay(&session, "first", 100));
    project.set_rules(500, 50);
    assert!(!session.interrupt().unwrap());
    wait_output(&session, "the code has changed (rules.py), so a fresh copy would run other code");

    project.set_rules(500, 10);
    let mut session = project.start(&[]);
    project.set_rules(500, 50);
    crash_one_copy(&session);
    assert_asks(&mut session, "rules.py");
    assert!(!session.output().contains("is ready again"), "{}", session.output());
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn with_a_snapshot_a_signal_or_a_crashed_copy_hands_over_to_edited_code() {
    let project = Project::new(SNAPSHOT);
    let session = project.start(&[]);
    assert!(pay(&session, "first", 100));
    project.set_rules(500, 50);
    kill_process(Pid::from_child(&session.process), Signal::HUP).unwrap();
    wait_output(&session, "every copy runs revision 2");
    assert!(pay(&session, "second", 100));
    assert_balance(&session, 740);

    project.set_rules(500, 0);
    crash_one_copy(&session);
    wait_second_start(&session);
    assert!(pay(&session, "third", 100));
    assert_balance(&session, 640);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_reloader_stops_the_run_unless_an_answer_is_remembered() {
    let project = Project::new("");
    let start =
        |flags: &[&str]| project.spawn(Command::new(DECREE).env("RELOAD", "1"), flags).ready().unwrap();
    let mut session = start(&[]);
    assert!(pay(&session, "first", 100));
    project.set_rules(500, 50);
    assert_asks(&mut session, "rules.py");

    let session = start(&["--on-code-change=replay"]);
    assert_balance(&session, 850);
    project.set_rules(50, 50);
    wait_second_start(&session);
    assert_balance(&session, 1000);
}

/// Runs its arguments with a terminal as standard input and error, into which it has typed two lines.
const TERMINAL: &str = r"
import os, pty, sys
keyboard, terminal = pty.openpty()
os.set_inheritable(keyboard, True)
os.write(keyboard, b'yes\nalways reset\n')
os.dup2(terminal, 0)
os.dup2(terminal, 2)
os.execv(sys.argv[1], sys.argv[1:])
";

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_terminal_is_asked_and_its_answer_is_remembered_until_a_flag_withdraws_it() {
    let project = Project::new("");
    assert!(pay(&project.start(&[ONE_COPY]), "first", 100));
    project.set_rules(500, 20);
    let session =
        project.spawn(Command::new("python3").args(["-c", TERMINAL, DECREE]), &[ONE_COPY]).ready().unwrap();
    assert!(pay(&session, "second", 100));
    assert_balance(&session, 880);
    drop(session);

    project.set_rules(500, 30);
    let session = project.start(&[ONE_COPY]);
    assert!(pay(&session, "third", 100));
    assert_balance(&session, 870);
    drop(session);

    project.set_rules(500, 40);
    project.assert_refused(&[ONE_COPY, "--on-code-change=ask"], "rules.py");
}
