//! `decree dev` with `rollout.strategy: Handover`. Every payment is for 50, so a limit of 100 approves it, and 10 does not.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tempfile::TempDir;

use crate::processes::processes;
use crate::session::{Session, until};
use crate::support::{DECREE, LIMITS, REQUEST_TIMEOUT, spawn, take_snapshot, write_manifest};
use crate::wait::{
    wait_exit, wait_first_revision, wait_for, wait_history, wait_no_processes, wait_output, wait_position,
};

const HTTP: &str = "snapshot: {http: {save: /state, load: /restore}}";
const VOLUME: &str = "snapshot: {volume: {name: data}}";
const REPLICATE: &str = "replicate: {rules: [{methods: [POST], pathPrefix: /pay}]}";
const HANDOVER: &str = "rollout: {strategy: Handover}";
const REPLAY: &str = "rollout: {strategy: Replay}";
const CLASSES: [&str; 2] = ["a", "b"];

/// A manifest, the application's code and a state directory.
struct Project {
    directory: TempDir,
    classes: usize,
}

impl Project {
    /// Takes the fields of each class.
    fn new(classes: &[&[&str]]) -> Self {
        let mut engine =
            "apiVersion: decree.dev/v1alpha1\nkind: DecisionEngine\nmetadata: {name: limits}\nspec:\n  \
                          consensusGroup: {name: limits}\n  snapshots: {}\n  agents:\n"
                .to_owned();
        for (name, fields) in CLASSES.iter().zip(classes) {
            engine += &format!("  - {{class: {name}, app: {{port: 8000}}, {}}}\n", fields.join(", "));
        }
        let project = Self { directory: tempfile::tempdir().unwrap(), classes: classes.len() };
        write_manifest(project.path(), &engine);
        project.edit("100");
        project
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    fn edit(&self, code: &str) {
        std::fs::write(self.path().join("code"), code).unwrap();
    }

    fn spawn(&self, decree: &mut Command, flags: &[&str]) -> Session {
        let runs = CLASSES.map(|name| format!("--run={name}=python3 '{LIMITS}' code"));
        let mut arguments = vec!["-f=engine.yaml"];
        arguments.extend(runs[..self.classes].iter().map(String::as_str));
        arguments.extend_from_slice(flags);
        spawn(decree, self.path(), "state", &arguments)
    }

    fn start(&self, flags: &[&str]) -> Session {
        self.spawn(&mut Command::new(DECREE), flags).ready().unwrap()
    }

    /// Edits the code, sends SIGHUP, and pays until `decree dev` has printed `expected`, and once more.
    fn reload(&self, session: &Session, client: &mut Client, code: &str, expected: &str) {
        self.edit(code);
        kill_process(Pid::from_child(&session.process), Signal::HUP).unwrap();
        wait_for(expected, || {
            let is_done = session.output().contains(expected);
            client.pay(session);
            Ok(is_done)
        });
    }

    /// Pays once, kills the run before it saves a snapshot, and starts the next one with a limit of 10.
    fn crash_and_lower_limit(&self, client: &mut Client) -> Session {
        let mut session = self.start(&["--agents=1"]);
        client.pay(&session);
        wait_first_revision(&session);
        wait_history(&session);
        session.process.kill().unwrap();
        wait_exit(&mut session.process);
        wait_no_processes(self.path());

        self.edit("10");
        self.spawn(&mut Command::new(DECREE), &["--agents=1"])
    }
}

/// Keeps its connection open, and never retries.
struct Client {
    http: ureq::Agent,
    path: &'static str,
    decisions: Vec<bool>,
}

impl Client {
    fn new(path: &'static str) -> Self {
        let config = ureq::Agent::config_builder().proxy(None).timeout_global(Some(REQUEST_TIMEOUT));
        Self { http: config.build().into(), path, decisions: Vec::new() }
    }

    fn pay(&mut self, session: &Session) {
        let mut response = self.http.post(format!("{}{}", session.url, self.path)).send("50").unwrap();
        let body = response.body_mut().read_to_string().unwrap();
        self.decisions.push(body.parse().unwrap());
    }

    /// Checks the sequence of limits, and that `copies` copies run, each with exactly the acknowledged decisions.
    fn check(&self, session: &Session, phases: &[bool], copies: usize) {
        let mut seen = self.decisions.clone();
        seen.dedup();
        assert_eq!(seen, phases);
        until("every copy to have the acknowledged decisions", || {
            let running = session.agents()?.into_iter().filter(|agent| agent.application_pid.is_some());
            let states = running.map(|agent| agent.get("/state")).collect::<anyhow::Result<Vec<_>>>()?;
            anyhow::ensure!(states == vec![json!(self.decisions); copies], "{states:?}");
            Ok(Some(()))
        })
        .unwrap();
        assert!(!session.output().contains("DIVERGED"));
    }
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_limit_is_lowered_and_raised_under_writes() {
    let project = Project::new(&[&[REPLICATE, HTTP]]);
    let mut client = Client::new("/pay");
    let mut session = project.start(&["--handover", "--state-check=/state", "--check-replay"]);
    client.pay(&session);
    project.reload(&session, &mut client, "10", "every copy runs revision 2");
    project.reload(&session, &mut client, "100", "every copy runs revision 3");
    client.check(&session, &[true, false, true], 3);
    assert_eq!(session.output().matches("; commands paused for ").count(), 2);
    assert!(session.interrupt().unwrap());
    assert_eq!(processes(project.path()), [""; 0]);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn the_old_copies_keep_serving_if_the_new_code_does_not_start_or_load() {
    let project = Project::new(&[&[REPLICATE, HTTP, HANDOVER]]);
    let mut client = Client::new("/pay");
    let session = project.start(&[]);
    project.reload(
        &session,
        &mut client,
        "exit",
        "revision 2 did not take over: the application exited with status 3",
    );
    project.reload(&session, &mut client, "refuse", "revision 3 did not take over");
    client.check(&session, &[true], 2);
    project.reload(&session, &mut client, "10", "every copy runs revision 4");
    client.check(&session, &[true, false], 3);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn an_only_copy_with_a_volume_gets_handovers_on_its_existing_log() {
    let project = Project::new(&[&[REPLICATE, VOLUME, REPLAY]]);
    let mut client = Client::new("/pay");
    client.pay(&project.start(&["--agents=1"]));
    let session = project.start(&["--agents=1", "--handover"]);
    project.reload(&session, &mut client, "exit", "revision 2 did not take over");
    client.check(&session, &[true], 1);
    project.reload(&session, &mut client, "10", "every copy runs revision 3");
    client.check(&session, &[true, false], 1);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_rebuilt_copy_keeps_only_the_files_of_the_snapshot() {
    let project = Project::new(&[&[REPLICATE, VOLUME]]);
    let session = project.start(&["--agents=1"]);
    let mut client = Client::new("/pay");
    client.pay(&session);
    take_snapshot(&session);
    client.pay(&session);
    let files = project.path().join("state/agent-0/files");
    let decisions = std::fs::File::open(files.join("decisions.json")).unwrap();
    std::fs::write(files.join("stray"), "").unwrap();
    let application = session.agents().unwrap()[0].application_pid.and_then(Pid::from_raw).unwrap();
    kill_process(application, Signal::KILL).unwrap();
    wait_for("the restore", || Ok(!files.join("stray").exists()));
    client.check(&session, &[true], 1);
    assert_eq!(decisions.metadata().unwrap().nlink(), 1, "the file was repaired in place");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_class_with_apply_hands_over_under_writes() {
    let project = Project::new(&[&["apply: {path: /pay}", HTTP, HANDOVER]]);
    let session = project.start(&["--agents=2"]);
    let mut client = Client::new("/propose");
    client.pay(&session);
    project.reload(&session, &mut client, "10", "every copy runs revision 2");
    client.check(&session, &[true, false], 2);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn two_classes_hand_over_and_keep_their_state_across_a_stop_and_an_edit() {
    let project = Project::new(&[&[REPLICATE, HTTP, HANDOVER], &[REPLICATE, VOLUME, HANDOVER]]);
    let flags = ["--agents=a=3", "--agents=b=1"];
    let mut client = Client::new("/pay");
    let mut session = project.start(&flags);
    project.reload(&session, &mut client, "90", "class b: every copy runs revision 2");
    assert!(session.output().contains("class a: every copy runs revision 2") && session.interrupt().unwrap());
    for class in CLASSES {
        wait_output(&session, &format!("class {class}: saved the snapshot"));
    }
    project.edit("10");
    let session = project.start(&flags);
    client.pay(&session);
    client.check(&session, &[true, false], 4);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn edited_code_halts_after_a_crash_and_the_earlier_code_continues() {
    let project = Project::new(&[&[REPLICATE, HTTP, HANDOVER]]);
    let mut client = Client::new("/pay");
    let session = project.crash_and_lower_limit(&mut client);
    wait_output(&session, "run decree dev again with --accept-replay ");
    assert!(session.output().contains("with the earlier code") && !session.output().contains("kubectl"));
    drop(session);

    project.edit("100");
    client.check(&project.start(&["--agents=1"]), &[true], 1);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn the_advised_acceptance_also_covers_the_commands_that_arrive_before_the_next_attempt() {
    let project = Project::new(&[&[REPLICATE, HTTP, HANDOVER], &[REPLICATE, REPLAY]]);
    let mut client = Client::new("/pay");
    let session = project.crash_and_lower_limit(&mut client);
    let position = wait_position(&session, "run decree dev again with --accept-replay ");
    let agents = std::fs::read(project.path().join("state/agents.json")).unwrap();
    let agents: Vec<serde_json::Value> = serde_json::from_slice(&agents).unwrap();
    let url = format!("http://{}/pay", agents.last().unwrap()["proxy"].as_str().unwrap());
    until("the other class to take a write", || {
        Ok(client.http.post(&url).header("ce-id", "later").send("5").ok())
    })
    .unwrap();
    drop(session);

    client.decisions = vec![false, true];
    let session = project.start(&["--agents=1", "--accept-replay", &position]);
    client.check(&session, &[false, true], 2);
}

/// Runs its arguments with a controlling terminal, which it closes at the end of its own input.
const TERMINAL: &str = "
import os, pty, signal, sys
output = os.dup(1)
pid, terminal = pty.fork()
if pid == 0:
    os.dup2(output, 1)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    os.execv(sys.argv[1], sys.argv[1:])
sys.stdin.read()
os.close(terminal)
os.waitpid(pid, 0)
";

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_closed_terminal_stops_the_run() {
    let project = Project::new(&[&[REPLICATE, HTTP, HANDOVER]]);
    let mut terminal = Command::new("python3");
    terminal.args(["-c", TERMINAL, DECREE]).stdin(Stdio::piped());
    let mut session = project.spawn(&mut terminal, &["--agents=1"]).ready().unwrap();
    drop(session.process.stdin.take());
    wait_output(&session, "saved the snapshot");
    wait_no_processes(project.path());
}
