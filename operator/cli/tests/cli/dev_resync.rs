//! The ways in which one copy's state becomes that of all: a shared first start, a migration, and `decree resync`.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tiny_http::{Response, Server};

use crate::session::{Agent, Session, until};
use crate::support::{assert_succeeds, client, run, start, take_snapshot, write_manifest};
use crate::wait::{wait_first_revision, wait_for, wait_output};

const ACCOUNTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/accounts.py");
const STATE_DIR: &str = "--state-dir=state";

struct Project(TempDir);

impl Project {
    fn new(snapshot: Value, strategy: &str) -> Self {
        let rules = json!([{"methods": ["POST"], "pathPrefix": "/accounts"}]);
        let mut class = json!({"class": "bank", "app": {"port": 8000}, "replicate": {"rules": rules}});
        if !snapshot.is_null() {
            class["snapshot"] = snapshot;
            class["rollout"] = json!({"strategy": strategy, "initialState": "FirstPod"});
        }
        let spec = json!({"consensusGroup": {"name": "bank"}, "snapshots": {}, "agents": [class]});
        let engine = json!({"apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": "bank"}, "spec": spec});
        let project = Self(tempfile::tempdir().unwrap());
        write_manifest(project.path(), &engine.to_string());
        project.edit("first");
        project
    }

    /// Changes the engine's spec.
    fn configure(&self, change: impl FnOnce(&mut Value)) {
        let manifest = std::fs::read(self.path().join("engine.yaml")).unwrap();
        let mut engine: Value = serde_json::from_slice(&manifest).unwrap();
        change(&mut engine["spec"]);
        write_manifest(self.path(), &engine.to_string());
    }

    /// Sends the class's events to a new endpoint.
    fn subscribe(&self) -> Endpoint {
        let endpoint = Endpoint::start();
        self.configure(|spec| {
            spec["upstreams"] = json!([{"name": "hook", "url": endpoint.url}]);
            spec["subscriptions"] =
                json!([{"name": "out", "from": {"class": "bank"}, "to": {"upstream": "hook", "path": "/"}}]);
        });
        endpoint
    }

    fn resync_from(&self, pod: &str) {
        assert_succeeds(self.path(), &["resync", STATE_DIR, "--from", pod, "--yes"]);
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn edit(&self, code: &str) {
        std::fs::write(self.path().join("code"), code).unwrap();
    }

    fn start(&self) -> Session {
        start(self.path(), &["-f=engine.yaml", "--", "python3", ACCOUNTS, "code"])
    }

    /// Starts a class with a subscription. An agent that has not cast a ballot yet would not count toward its majority.
    fn start_voting(&self) -> Session {
        let session = self.start();
        wait_for("a ballot from each agent", || {
            let (_, log, _) = run(self.path(), &["log", STATE_DIR, "--all"]);
            let ballots: Vec<_> = log.lines().filter(|line| line.contains("ballot")).collect();
            Ok(session.agents()?.iter().all(|agent| ballots.iter().any(|line| line.contains(&agent.name))))
        });
        session
    }

    fn release(&self, session: &Session, code: &str) {
        wait_first_revision(session);
        self.edit(code);
        kill_process(Pid::from_child(&session.process), Signal::HUP).unwrap();
        wait_output(session, "every copy runs revision 2");
    }

    /// Runs `decree resync`, and returns its exit code and all its output.
    fn resync(&self, flags: &[&str]) -> (i32, String) {
        let (code, out, error) = run(self.path(), &[&["resync", STATE_DIR], flags].concat());
        (code, out + &error)
    }
}

/// A webhook that keeps the body of each event.
struct Endpoint {
    server: Arc<Server>,
    url: String,
    received: Arc<Mutex<Vec<Value>>>,
}

impl Endpoint {
    fn start() -> Self {
        let server = Arc::new(Server::http("127.0.0.1:0").unwrap());
        let url = format!("http://{}", server.server_addr());
        let endpoint = Self { server: Arc::clone(&server), url, received: Arc::default() };
        let received = Arc::clone(&endpoint.received);
        std::thread::spawn(move || {
            for mut request in server.incoming_requests() {
                received.lock().extend(serde_json::from_reader::<_, Value>(request.as_reader()));
                let _ = request.respond(Response::empty(200));
            }
        });
        endpoint
    }

    /// Waits for an event for each account in `state`, and allows no other. A change of the sender may repeat one.
    fn expect(&self, state: &Value) {
        let accounts = state["accounts"].as_array().unwrap();
        wait_for("the events", || Ok(accounts.iter().all(|account| self.received.lock().contains(account))));
        let received = self.received.lock();
        assert!(received.iter().all(|event| accounts.contains(event)), "{received:?}");
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.server.unblock();
    }
}

fn agent(session: &Session, index: usize) -> Agent {
    session.agents().unwrap().remove(index)
}

/// Kills one of an agent's processes, and waits for its successor.
fn restart(session: &Session, index: usize, pid: fn(&Agent) -> Option<i32>) {
    let old = pid(&agent(session, index)).unwrap();
    kill_process(Pid::from_raw(old).unwrap(), Signal::KILL).unwrap();
    wait_for("a restart", || Ok(pid(&session.agents()?[index]).is_some_and(|new| new != old)));
}

fn http() -> Value {
    json!({"http": {"save": "/state", "load": "/restore"}})
}

fn volume() -> Value {
    json!({"volume": {"name": "data"}})
}

fn open(session: &Session, name: &str) -> Value {
    serde_json::from_str(&session.write("POST", "/accounts", name, name).unwrap().1).unwrap()
}

/// Waits until all copies have the same state and digest, and returns that state.
fn common_state(session: &Session) -> Value {
    let found = until("the copies to be equal", || {
        let settled = session.settled()?;
        let states = settled.iter().map(|(agent, replica)| Ok((agent.get("/state")?, &replica["digest"])));
        let mut states = states.collect::<anyhow::Result<Vec<_>>>()?;
        states.dedup();
        anyhow::ensure!(states.len() == 1, "{states:?}");
        Ok(states.pop().map(|(state, _)| state))
    });
    found.unwrap()
}

/// Opens an account that differs in each copy. Returns the copy that answered, and another.
fn diverge(session: &Session) -> (String, String) {
    let account = open(session, "random");
    let agents = session.settled().unwrap().into_iter().map(|(agent, _)| agent);
    let (responder, others): (Vec<_>, Vec<_>) = agents
        .partition(|agent| agent.get("/state").unwrap()["accounts"].as_array().unwrap().contains(&account));
    (responder[0].name.clone(), others[0].name.clone())
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn every_copy_has_the_first_ones_secret_and_migration_also_after_a_restart() {
    for snapshot in [http(), volume()] {
        let project = Project::new(snapshot, "Handover");
        let mut session = project.start();
        open(&session, "ann");
        let secret = common_state(&session)["secret"].clone();
        project.release(&session, "migrate");
        open(&session, "bob");
        let migrated = common_state(&session);
        assert!(migrated["secret"] == secret && migrated["accounts"][0]["token"].is_string(), "{migrated}");

        session.agents().unwrap()[1].kill().unwrap();
        wait_output(&session, "agent-1: the application");
        assert_eq!(common_state(&session), migrated);
        assert!(session.interrupt().unwrap());
        assert_eq!(common_state(&project.start()), migrated);
    }
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_resync_shows_what_it_contradicts_and_gives_every_copy_the_chosen_state() {
    let project = Project::new(http(), "Replay");
    let mut session = project.start();
    open(&session, "ann");
    let (responder, other) = diverge(&session);
    let state_of_other =
        || session.agents().unwrap().iter().find(|agent| agent.name == other).unwrap().get("/state").unwrap();
    let chosen = state_of_other();
    wait_output(&session, "decree resync");

    let (code, text) = project.resync(&["--from", &other, "--dry-run"]);
    let line = text.lines().find(|line| line.ends_with("POST /accounts")).unwrap_or_default();
    let [position, answered_by, difference, ..] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        panic!("{text}")
    };
    assert_eq!((code, answered_by, difference), (0, responder.as_str(), "body"), "{text}");
    assert!(
        project
            .resync(&["--from", &responder, "--dry-run"])
            .1
            .contains("no acknowledged response is known to differ")
    );
    assert!(project.resync(&["--from", &other]).1.contains("nothing was changed"));
    assert!(project.resync(&["--from", "nobody"]).1.contains("Choose one of: agent-0, agent-1, agent-2"));
    assert!(project.resync(&["--from", &other, "--with-release"]).1.contains("rollout.strategy Replay"));

    project.resync_from(&other);
    assert_eq!(common_state(&session), chosen);
    for _ in 0..3 {
        assert_eq!(open(&session, "random"), chosen["accounts"][1], "a retry gets the chosen outcome");
    }
    let (_, story, _) = run(project.path(), &["explain", STATE_DIR, position]);
    assert!(story.contains(&format!("the state and outcomes of {other}")), "{story}");
    let (_, status, _) = run(project.path(), &["status", STATE_DIR]);
    assert!(
        status.contains(&format!("Last resync of bank: from {other}")) && status.contains("digests equal"),
        "{status}"
    );

    open(&session, "bob");
    let repaired = common_state(&session);
    assert!(session.interrupt().unwrap());
    let session = project.start();
    assert_eq!(common_state(&session), repaired);
    take_snapshot(&session);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_release_takes_the_chosen_state_of_copies_that_all_differ() {
    let project = Project::new(volume(), "Handover");
    let endpoint = project.subscribe();
    let session = project.start_voting();
    diverge(&session);
    let chosen = session.agents().unwrap()[2].get("/state").unwrap();
    assert_succeeds(project.path(), &["resync", STATE_DIR, "--from=agent-2", "--with-release", "--yes"]);
    wait_output(&session, "the next revision takes the state of agent-2");
    project.release(&session, "fixed");
    assert_eq!(common_state(&session), chosen);
    endpoint.expect(&chosen);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn the_chosen_copy_restarts_from_the_snapshot_too_and_a_later_divergence_is_reported() {
    let project = Project::new(volume(), "Handover");
    let session = project.start();
    diverge(&session);
    wait_output(&session, "DIVERGED");
    let chosen = agent(&session, 1).get("/state").unwrap();
    project.resync_from("agent-1");
    assert_eq!(common_state(&session), chosen);
    for agent in session.agents().unwrap() {
        assert_eq!(agent.get("/visits").unwrap(), 0, "{} has kept what the snapshot lacks", agent.name);
    }

    let earlier = session.output().len();
    session.write("POST", "/accounts", "again", "random").unwrap();
    for text in ["DIVERGED", "run: decree resync"] {
        wait_for(text, || Ok(session.output()[earlier..].contains(text)));
    }
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_restart_after_a_resync_without_commands_restores_the_chosen_state() {
    for copies in ["--agents=3", "--agents=1"] {
        let project = Project::new(http(), "Replay");
        project.configure(|spec| spec["agents"][0]["rollout"] = json!({}));
        let session = start(project.path(), &["-f=engine.yaml", copies, "--", "python3", ACCOUNTS, "code"]);
        let chosen = agent(&session, 0).get("/state").unwrap();
        project.resync_from("agent-0");
        restart(&session, 0, |agent| agent.application_pid);
        wait_for("the chosen state", || Ok(common_state(&session) == chosen));
    }
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_snapshot_that_cannot_be_loaded_aborts_the_resync_and_no_event_leaves_until_one_succeeds() {
    let project = Project::new(http(), "Replay");
    let endpoint = project.subscribe();
    let session = project.start_voting();
    diverge(&session);
    let states = || [0, 1].map(|index| agent(&session, index).get("/state").unwrap());
    let before = states();
    project.edit("broken");
    let (code, text) = project.resync(&["--from=agent-0", "--yes"]);
    assert!(code == 1 && text.contains("agent-2 discards its state") && text.contains("413"), "{text}");
    session.settled().unwrap();
    assert_eq!(states(), before);
    open(&session, "ann");
    assert!(endpoint.received.lock().is_empty());

    project.edit("first");
    project.resync_from("agent-0");
    let repaired = common_state(&session);
    assert_eq!(repaired["accounts"][0], before[0]["accounts"][0]);
    endpoint.expect(&repaired);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_snapshot_that_fails_the_state_check_aborts_the_resync() {
    let project = Project::new(http(), "Replay");
    project.configure(|spec| spec["agents"][0]["app"]["stateCheck"] = json!({"path": "/visits"}));
    let session = project.start();
    open(&session, "ann");
    let (code, text) = project.resync(&["--from=agent-0", "--yes"]);
    assert!(code == 1 && text.contains("the response to GET /visits differs"), "{text}");
    open(&session, "bob");
    assert_eq!(common_state(&session)["accounts"], json!([{"name": "ann"}, {"name": "bob"}]));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn no_copy_restores_the_snapshot_of_an_aborted_resync() {
    let project = Project::new(http(), "Handover");
    let session = project.start();
    open(&session, "ann");
    let right = common_state(&session);
    client().post(format!("http://{}/accounts", agent(&session, 0).application)).send("bypass").unwrap();
    assert_succeeds(project.path(), &["resync", STATE_DIR, "--from=agent-0", "--with-release", "--yes"]);
    wait_output(&session, "the next revision takes the state of agent-0");
    project.edit("broken");
    kill_process(Pid::from_child(&session.process), Signal::HUP).unwrap();
    wait_output(&session, "did not take over");

    project.edit("first");
    restart(&session, 0, |agent| agent.application_pid);
    wait_for("the state of the majority", || Ok(agent(&session, 0).get("/state")? == right));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_copy_whose_sidecar_has_lost_its_waiting_events_is_refused_without_a_pause() {
    let project = Project::new(http(), "Replay");
    let _endpoint = project.subscribe();
    let session = project.start_voting();
    diverge(&session);
    restart(&session, 0, |agent| agent.sidecar_pid);
    session.settled().unwrap();
    let last_change = || agent(&session, 0).status().unwrap()["rollout"]["changed"].as_u64().unwrap();
    let before = last_change();
    let (code, text) = project.resync(&["--from=agent-0", "--yes"]);
    assert!(code == 1 && text.contains("agent-0 lacks events"), "{text}");
    assert_eq!(last_change(), before);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_class_without_a_snapshot_source_is_told_what_to_do_instead() {
    let project = Project::new(Value::Null, "Replay");
    let _session = project.start();
    let (code, text) = project.resync(&["--from=agent-0", "--yes"]);
    assert!(
        code == 1 && text.contains("has no snapshot source") && text.contains("restart the pods"),
        "{text}"
    );
}
