//! Opens the exports and `decree dev` directories of release 0.4.0, with a Java class, a shared first start, a resync and
//! a refused event.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use decree_e2e::parts::{Parts, Release};
use serde_json::{Value, json};

use super::project::Project;
use crate::applications::session::{Session, until};
use crate::applications::{java, problems, programs, send};

/// Gives each process a first state that no other has.
const FIRST_START: (&str, &str) = (
    "FirstStart.java",
    r#"public class FirstStart {
        public static void main(String[] arguments) throws java.io.IOException {
            Orders.ORDERS.add("opened on port " + arguments[0]);
            Orders.main(arguments);
        }
    }"#,
);
const OUTSIDE_THE_LOG: &str = "added outside the log";

#[test]
#[ignore = "needs release 0.4.0 and a JDK: cargo verify --full"]
fn directories_and_exports_open_with_java_an_origin_a_resync_and_a_refused_event() -> Result<()> {
    let old = Parts::locate()?.released(Release::V0_4).join("decree");
    let new = programs()?.join("decree");
    let project = create_project()?;
    let [before_resync, whole] = write_history(&project, &old)?;

    project.run(&new, &["export", "--state-dir=original", "-o", "new.decree"])?;
    let resume = "--resume-subscriptions";
    for (state, flags, history) in [
        ("original", vec![], &whole),
        ("from-origin", vec![resume, "--from=origin.decree"], &before_resync),
        ("from-old-export", vec![resume, "--from=old.decree"], &whole),
        ("from-new-export", vec![resume, "--from=new.decree"], &whole),
    ] {
        continue_history(&project, &new, state, &flags, history).context(state)?;
    }
    Ok(())
}

/// What the release has acknowledged.
#[derive(Clone, Default)]
struct History {
    state: String,
    /// Each order's ID and response.
    orders: Vec<(&'static str, String)>,
    /// The responses whose events the endpoint has refused, or has not got yet.
    refused: Option<String>,
    unsent: Option<String>,
}

impl History {
    fn order(&mut self, session: &Session, id: &'static str) -> Result<String> {
        let response = order(session, id)?;
        self.orders.push((id, response.clone()));
        self.state = shared_state(session)?;
        Ok(response)
    }
}

/// Leaves the directory `original`, and the exports `origin.decree` and `old.decree`. Returns the history of each export.
fn write_history(project: &Project, decree: &Path) -> Result<[History; 2]> {
    let export = |file| project.run(decree, &["export", "--state-dir=original", "-o", file]);
    let wait_events = |counts| wait_events(project, decree, "original", counts);
    let mut history = History::default();
    project.endpoint.respond_with(200);
    let mut session = start(project, decree, "original", &[])?;
    history.order(&session, "first")?;
    until("the first event", || Ok(project.endpoint.received().pop()))?;
    wait_events("0 waiting, 0 refused")?;
    export("origin.decree")?;
    let before_resync = history.clone();

    let chosen = session.agents()?.remove(0);
    let changed = format!("{}\n{OUTSIDE_THE_LOG}", history.state);
    send(&format!("http://{}", chosen.application), "POST", "/restore", &[], &changed)?;
    project.run(decree, &["resync", "--state-dir=original", "--from", &chosen.name, "--yes"])?;

    project.endpoint.respond_with(503);
    let refused = history.order(&session, "refused")?;
    project.endpoint.refuse(json!(refused));
    history.refused = Some(refused);
    history.order(&session, "accepted")?;
    wait_events("0 waiting, 1 refused")?;
    project.endpoint.respond_with(503);
    history.unsent = Some(history.order(&session, "unsent")?);
    wait_events("1 waiting, 1 refused")?;
    ensure!(history.state.starts_with(&changed), "the resync did not spread the change: {}", history.state);

    export("old.decree")?;
    ensure!(session.interrupt()?, "the release did not stop cleanly");
    Ok([before_resync, history])
}

/// Checks the state and the outcomes. Then orders again, resends the refused event, and checks the events.
fn continue_history(
    project: &Project,
    decree: &Path,
    state: &str,
    flags: &[&str],
    history: &History,
) -> Result<()> {
    project.endpoint.respond_with(200);
    let mut session = start(project, decree, state, flags)?;
    for (id, response) in &history.orders {
        let retried = order(&session, id)?;
        ensure!(retried == *response, "a retry got {retried} instead of {response}");
    }
    let opened = shared_state(&session)?;
    ensure!(opened == history.state, "the state is {opened} instead of {}", history.state);

    let upgraded = order(&session, "upgraded")?;
    ensure!(shared_state(&session)? == format!("{opened}\n{upgraded}"), "the state lacks {upgraded}");
    let mut expected: Vec<&String> = history.unsent.iter().chain([&upgraded]).collect();
    wait_received(project, &expected)?;
    if let Some(refused) = &history.refused {
        wait_events(project, decree, state, "0 waiting, 1 refused")?;
        project.run(decree, &["events", "--state-dir", state, "--resend=all"])?;
        expected.push(refused);
        wait_received(project, &expected)?;
    }
    wait_events(project, decree, state, "0 waiting, 0 refused")?;
    ensure!(session.interrupt()?, "decree dev did not stop cleanly");
    Ok(())
}

fn order(session: &Session, id: &str) -> Result<String> {
    let (status, response) = session.write("POST", "/orders", id, "")?;
    ensure!(status == 200, "{id}: {status} {response}");
    Ok(response)
}

/// The state that all copies have.
fn shared_state(session: &Session) -> Result<String> {
    let mut states = Vec::new();
    for (agent, _) in session.settled()? {
        ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
        states.push(send(&format!("http://{}", agent.application), "GET", "/state", &[], "")?.body);
    }
    ensure!(states.iter().all(|state| *state == states[0]), "{states:#?}");
    Ok(states.remove(0))
}

fn create_project() -> Result<Project> {
    let class = json!({
        "class": "orders",
        "app": {"port": 8080, "deterministic": {"runtime": "Java"}},
        "replicate": {"service": {"name": "orders"}, "rules": [{"methods": ["POST"], "pathPrefix": "/orders"}]},
        "snapshot": {"http": {"save": "/state", "load": "/restore"}},
        "rollout": {"strategy": "Handover", "initialState": "FirstPod"},
    });
    let project = Project::create("orders", &class, &json!({"class": "orders"}))?;
    java::compile(project.directory.path(), &[java::ORDERS, FIRST_START])?;
    Ok(project)
}

fn start(project: &Project, decree: &Path, state: &str, flags: &[&str]) -> Result<Session> {
    let mut command = Command::new(decree);
    command.env("JAVA_TOOL_OPTIONS", java::OPTIONS);
    let rest = ["--start-timeout=90", "--", "java", "FirstStart", "{port}"];
    project.start(command, state, &[flags, &rest].concat())
}

/// Waits until `decree events` prints these counts.
fn wait_events(project: &Project, decree: &Path, state: &str, counts: &str) -> Result<()> {
    until(counts, || {
        let listed = project.run(decree, &["events", "--state-dir", state])?;
        ensure!(listed.contains(counts), "{listed}");
        Ok(Some(()))
    })
}

/// Waits until the endpoint has received exactly these responses as events.
fn wait_received(project: &Project, expected: &[&String]) -> Result<()> {
    until("the events", || {
        let received: Vec<Value> =
            project.endpoint.received().into_iter().map(|event| event.decision).collect();
        ensure!(json!(received) == json!(expected), "{received:?} instead of {expected:?}");
        Ok(Some(()))
    })
}
