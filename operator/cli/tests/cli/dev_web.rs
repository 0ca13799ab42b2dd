//! An ordinary web application: its files are compared, its handlers end before anything follows, and its worker is known.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::session::{Agent, Session};
use crate::support::{DECREE, client, spawn, start, write_manifest};
use crate::wait::{wait_equal_files, wait_for, wait_output};

const BOOKINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/bookings.py");

fn class_with_volume() -> Value {
    let mut class = class_in_memory();
    class["snapshot"] = json!({"volume": {"name": "data"}});
    class["rollout"] = json!({"strategy": "Handover"});
    class
}

fn class_in_memory() -> Value {
    json!({
        "class": "app",
        "app": {"port": 8000, "deterministic": {"runtime": "Python"}},
        "replicate": {"rules": [{"methods": ["POST"], "pathPrefix": "/"}]},
    })
}

/// `prefix` has flags of `decree dev`, and may end with `env` and its variables.
fn launch(directory: &TempDir, class: &Value, prefix: &[&str]) -> Session {
    let engine = json!({
        "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": "bookings"},
        "spec": {"consensusGroup": {"name": "bookings"}, "snapshots": {}, "agents": [class]},
    });
    let manifest = write_manifest(directory.path(), &engine.to_string());
    let database = if class["snapshot"].is_object() { "{dir}/app.db" } else { ":memory:" };
    let arguments = [&[manifest.as_str()], prefix, &["python3", BOOKINGS, database]].concat();
    spawn(&mut std::process::Command::new(DECREE), directory.path(), "state", &arguments)
}

fn post(session: &Session, path: &str, id: &str) {
    assert_eq!(session.write("POST", path, id, "").unwrap().0, 200);
}

fn hand_over(session: &Session) {
    kill_process(Pid::from_child(&session.process), Signal::HUP).unwrap();
}

#[track_caller]
fn wait_bookings(session: &Session, expected: &Value) {
    wait_for("every copy to have the bookings", || {
        for (agent, _) in session.settled()? {
            let found = agent.get("/bookings")?;
            anyhow::ensure!(found == *expected, "{} has {found}", agent.name);
        }
        Ok(true)
    });
}

fn has_trouble(agent: &Agent, reason: &str) -> anyhow::Result<bool> {
    Ok(agent.status()?["troubles"]
        .as_array()
        .into_iter()
        .flatten()
        .any(|trouble| trouble["reason"] == reason))
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_row_that_a_read_changed_is_named_and_does_not_enter_the_next_revision() {
    let directory = tempfile::tempdir().unwrap();
    // One copy becomes the new revision's, and the others must still outvote the changed one.
    let session = launch(&directory, &class_with_volume(), &["--agents=4"]).ready().unwrap();
    post(&session, "/bookings", "1");
    wait_equal_files(&session);
    client().get(format!("{}/open", session.url)).call().unwrap();
    for text in [
        "differ in table bookings in app.db",
        "the row with id = 1",
        "while it served the read GET /open",
        "--state-check-ignore '/app.db/bookings/seen'",
        "StateChanged: The application's data changed without a command",
    ] {
        wait_output(&session, text);
    }
    hand_over(&session);
    wait_output(&session, "every copy runs revision 2");
    wait_bookings(&session, &json!([["prompt", 0]]));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn files_that_differ_from_the_start_name_first_pod_and_then_pass_the_replay_check() {
    let directory = tempfile::tempdir().unwrap();
    let mut class = class_with_volume();
    class["rollout"]["initialState"] = json!("EachPod");
    let session = launch(&directory, &class, &["env", "SEED=1"]).ready().unwrap();
    wait_output(&session, "FirstPod");
    drop(session);

    let flags = ["--reset", "--check-replay", "--state-check-ignore=/app.db/bookings/seen", "env", "SEED=1"];
    let mut session = launch(&directory, &class_with_volume(), &flags).ready().unwrap();
    post(&session, "/bookings", "1");
    client().get(format!("{}/open", session.url)).call().unwrap();
    post(&session, "/late", "2");
    assert!(session.interrupt().unwrap(), "{}", session.output());
    wait_output(
        &session,
        "the files in {dir}. Not compared: the application's memory, /app.db/bookings/seen.",
    );
    assert!(!session.output().contains("DIVERGED"));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn an_excluded_file_is_neither_compared_nor_restored_but_an_ignored_one_is_restored() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--snapshot-exclude=/*.log", "--state-check-ignore=/notes"];
    let session = launch(&directory, &class_with_volume(), &flags).ready().unwrap();
    let agents = session.agents().unwrap();
    let file =
        |agent: &Agent, name: &str| directory.path().join("state").join(&agent.name).join("files").join(name);
    for agent in &agents {
        for name in ["access.log", "notes"] {
            std::fs::write(file(agent, name), &agent.name).unwrap();
        }
    }
    post(&session, "/bookings", "1");
    wait_equal_files(&session);
    hand_over(&session);
    wait_output(&session, "every copy runs revision 2");
    wait_bookings(&session, &json!([["prompt", 0]]));
    for agent in &agents {
        assert!(!file(agent, "access.log").exists() && file(agent, "notes").exists(), "{}", agent.name);
    }
    assert!(!session.output().contains("DIVERGED") && !session.output().contains("StateChanged"));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn the_next_command_and_a_handover_wait_for_work_after_a_response() {
    let directory = tempfile::tempdir().unwrap();
    let session = launch(&directory, &class_with_volume(), &[]).ready().unwrap();
    post(&session, "/late", "1");
    post(&session, "/bookings", "2");
    post(&session, "/late", "3");
    hand_over(&session);
    wait_output(&session, "every copy runs revision 2");
    wait_bookings(&session, &json!([["late", 0], ["prompt", 0], ["late", 0]]));
    assert!(!session.output().contains("DIVERGED") && !session.output().contains("StateChanged"));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn an_overdue_handler_is_reported_and_stops_a_handover_but_not_later_commands() {
    let directory = tempfile::tempdir().unwrap();
    let mut class = class_with_volume();
    class["app"]["overdueAfter"] = json!("3s");
    let session = launch(&directory, &class, &[]).ready().unwrap();
    post(&session, "/await-next", "1");
    hand_over(&session);
    wait_output(&session, "(POST /await-next) is still running");
    wait_output(&session, "keep serving");
    wait_output(&session, "HandlerOverdue: The handler of the command at position");
    post(&session, "/bookings", "2");
    let expected = json!([["prompt", 0], ["await-next", 0]]);
    for agent in &session.agents().unwrap()[..2] {
        wait_for("both bookings", || Ok(agent.get("/bookings")? == expected));
    }
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn nothing_waits_for_a_detached_handler() {
    let directory = tempfile::tempdir().unwrap();
    let mut class = class_in_memory();
    class["app"]["overdueAfter"] = json!("1h");
    class["app"]["deterministic"]["detached"] = json!([{"pathPrefix": "/await-next"}]);
    let session = launch(&directory, &class, &[]).ready().unwrap();
    post(&session, "/await-next", "1");
    post(&session, "/bookings", "2");
    wait_bookings(&session, &json!([["prompt", 0], ["await-next", 0]]));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_new_worker_serves_no_read_until_it_is_rebuilt() {
    let directory = tempfile::tempdir().unwrap();
    let session = launch(&directory, &class_in_memory(), &["--agents=1"]).ready().unwrap();
    post(&session, "/bookings", "1");
    let agent = session.agents().unwrap().remove(0);
    agent.get("/recycle").unwrap();
    let mut served = None;
    wait_for("a read", || {
        let mut response = client().get(format!("{}/bookings", session.url)).call()?;
        served = Some(response.body_mut().read_to_string()?);
        Ok(response.status() == 200)
    });
    assert_eq!(served.unwrap(), r#"[["prompt", 0]]"#);
    wait_output(&session, "restarting and rebuilding it");
    wait_bookings(&session, &json!([["prompt", 0]]));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_volume_keeps_its_state_when_its_worker_is_recycled() {
    let directory = tempfile::tempdir().unwrap();
    let mut class = class_with_volume();
    class["rollout"] = json!({});
    let session = launch(&directory, &class, &["--agents=1"]).ready().unwrap();
    post(&session, "/bookings", "1");
    let agent = session.agents().unwrap().remove(0);
    agent.get("/recycle").unwrap();
    post(&session, "/bookings", "2");
    wait_bookings(&session, &json!([["prompt", 0], ["prompt", 0]]));
    assert_eq!(session.agents().unwrap()[0].application_pid, agent.application_pid);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn several_workers_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let session = launch(&directory, &class_in_memory(), &["--agents=1", "env", "WORKERS=4"]);
    // Which worker accepts a connection is up to the kernel, so it can take some commands to meet a second one.
    wait_for("SeveralWorkers", || {
        let output = session.output();
        if let Some((_, url)) = output.split_once("ready on ")
            && let Some((url, _)) = url.split_once(' ')
        {
            client().post(format!("{url}/bookings")).header("Prefer", "wait=1").send_empty()?;
        }
        has_trouble(&session.agents()?[0], "SeveralWorkers")
    });
    wait_output(&session, "Run exactly one worker");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_bare_command_is_enough_and_the_run_ends_with_a_corrected_one() {
    let directory = tempfile::tempdir().unwrap();
    let command = ["env", "SEED=1", "python3", BOOKINGS, "{dir}/app.db"];
    // Without a snapshot, the log begins with a start of each copy, and keeps that.
    let session = start(directory.path(), &command);
    post(&session, "/bookings", "0");
    drop(session);
    let mut session = start(directory.path(), &[&["--state-in-dir", "--"], &command[..]].concat());
    wait_output(&session, "using --replicate 'POST,PUT,PATCH,DELETE /' --deterministic python");
    wait_output(&session, "--first-pod --reset");
    assert!(session.interrupt().unwrap());
    wait_output(&session, "To follow the advice above");
    let output = session.output();
    let (_, corrected) = output.lines().last().unwrap().split_once("decree dev ").unwrap();

    let mut decree = std::process::Command::new(DECREE);
    decree.current_dir(directory.path()).arg("dev").args(shlex::split(corrected).unwrap());
    let session = Session::of_command(&mut decree, &directory.path().join("state"), true);
    let session = session.unwrap().ready().unwrap();
    post(&session, "/bookings", "1");
    wait_equal_files(&session);
    assert!(!session.output().contains("DIVERGED"));
}
