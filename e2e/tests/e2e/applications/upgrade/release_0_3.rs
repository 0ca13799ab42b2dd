//! Opens the exports and `decree dev` directories of release 0.3.0, with keys, a handover and unsent events.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::parts::{Parts, Release};
use serde_json::{Value, json};

use super::endpoint::Event;
use super::project::Project;
use crate::applications::session::{Session, until};
use crate::applications::{problems, programs};

const APPROVER: &str = env!("CARGO_BIN_EXE_approver");
/// The keys. Release 0.3.0 derives none from the last one.
const PAYERS: [&str; 3] = ["ann", "José", "Дмитрий"];
/// Each revision's limit. The payments of 75 are approved, then refused, and then approved again.
const LIMITS: [u64; 3] = [100, 50, 80];

#[test]
#[ignore = "needs release 0.3.0: cargo verify --full"]
fn directories_and_exports_open_with_keys_a_handover_and_unsent_events() -> Result<()> {
    let old = Parts::locate()?.released(Release::V0_3).join("decree");
    let new = programs()?.join("decree");
    let project = create_project()?;
    let history = write_history(&project, &old)?;
    // A directory that started from an export has its own format.
    drop(start(&project, &old, "imported", &["--from=old.decree"])?);

    project.run(&new, &["inspect", "old.decree"])?;
    project.run(&new, &["export", "--state-dir=original", "-o", "new.decree"])?;
    let resume = "--resume-subscriptions";
    for (state, flags) in [
        ("original", vec![]),
        ("imported", vec![resume]),
        ("from-old-export", vec![resume, "--from=old.decree"]),
        ("from-new-export", vec![resume, "--from=new.decree"]),
    ] {
        continue_history(&project, &new, state, &flags, &history).context(state)?;
    }
    Ok(())
}

/// What the release has acknowledged.
struct History {
    decisions: Vec<Value>,
    /// How many of them the endpoint has accepted.
    sent: usize,
    /// The request that the endpoint has kept answering with 503.
    attempted: Event,
}

/// Pays before an outage of the endpoint, during it, and after a handover. Leaves `original` and `old.decree`.
fn write_history(project: &Project, decree: &Path) -> Result<History> {
    set_limit(project, LIMITS[0])?;
    project.endpoint.respond_with(200);
    let mut session = start(project, decree, "original", &[])?;
    let mut decisions = pay_all(&session, "sent", LIMITS[0])?;
    let sent = decisions.len();
    wait_backlog(&session, sent, 0)?;

    project.endpoint.respond_with(503);
    decisions.extend(pay_all(&session, "before", LIMITS[0])?);
    hand_over(project, &session, LIMITS[1])?;
    decisions.extend(pay_all(&session, "after", LIMITS[1])?);
    wait_backlog(&session, decisions.len(), decisions.len() - sent)?;
    let attempted = until("an attempt", || Ok(project.endpoint.received().into_iter().next()))?;

    ensure_state(&session, &decisions)?;
    project.run(decree, &["export", "--state-dir=original", "-o", "old.decree"])?;
    ensure!(session.interrupt()?, "the release did not stop cleanly");
    Ok(History { decisions, sent, attempted })
}

/// Checks the state and the outcomes. Then pays before and after another handover, and checks the events.
fn continue_history(
    project: &Project,
    decree: &Path,
    state: &str,
    flags: &[&str],
    history: &History,
) -> Result<()> {
    set_limit(project, LIMITS[1])?;
    project.endpoint.respond_with(200);
    let mut session = start(project, decree, state, flags)?;
    let mut decisions = history.decisions.clone();
    ensure_state(&session, &decisions)?;
    for decision in &decisions {
        let retried = pay(&session, &decision["payment"])?;
        ensure!(retried == *decision, "a retry got {retried} instead of {decision}");
    }

    decisions.extend(pay_all(&session, "upgraded", LIMITS[1])?);
    for payer in 0..PAYERS.len() {
        let id = format!("upgraded-{payer}");
        let story = project.run(decree, &["explain", "--state-dir", state, "-o", "json", &id])?;
        let story: Value = serde_json::from_str(&story).context(story)?;
        ensure!(story["classes"][0]["key"].is_string(), "{id} has no key: {story}");
    }
    hand_over(project, &session, LIMITS[2])?;
    decisions.extend(pay_all(&session, "released", LIMITS[2])?);
    ensure_state(&session, &decisions)?;

    let unsent = &decisions[history.sent..];
    let events = until("the unsent events", || {
        let events = project.endpoint.received();
        ensure!(events.last().map(|event| &event.decision) == unsent.last(), "{events:?}");
        Ok(Some(events))
    })?;
    ensure!(events.iter().map(|event| &event.decision).eq(unsent), "{events:?} instead of {unsent:?}");
    ensure!(events[0] == history.attempted, "{:?} was first sent as {:?}", events[0], history.attempted);
    ensure!(session.interrupt()?, "decree dev did not stop cleanly");
    Ok(())
}

/// Sends one payment for each payer, and checks that it is decided with `limit`.
fn pay_all(session: &Session, prefix: &str, limit: u64) -> Result<Vec<Value>> {
    let mut decisions = Vec::new();
    for (number, payer) in PAYERS.iter().enumerate() {
        let decision =
            pay(session, &json!({"id": format!("{prefix}-{number}"), "payer": payer, "amount": 75}))?;
        ensure!(decision["limit"] == limit, "{decision} was not decided with the limit {limit}");
        decisions.push(decision);
    }
    Ok(decisions)
}

fn pay(session: &Session, payment: &Value) -> Result<Value> {
    let request = Request {
        headers: vec![("content-type", "application/json".into())],
        body: payment.to_string(),
        ..Request::post_token("/payments", payment["id"].as_str().context("find the ID")?)
    };
    until("a decision", || Client::new(&session.url).send(&request)?.json().map(Some))
}

fn ensure_state(session: &Session, decisions: &[Value]) -> Result<()> {
    for (agent, _) in session.settled()? {
        let state = agent.get("/snapshot")?;
        ensure!(state == json!(decisions), "{} has {state} instead of {decisions:?}", agent.name);
        ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
    }
    Ok(())
}

/// Waits until the log has this many events, and this many of them are unsent.
fn wait_backlog(session: &Session, events: usize, backlog: usize) -> Result<()> {
    until("the subscription's report", || {
        let report = session.agents()?[0].status()?["subscriptions"][0].clone();
        ensure!(report["events"] == events && report["backlog"] == backlog, "{report}");
        Ok(Some(()))
    })
}

fn create_project() -> Result<Project> {
    let rule = json!({"methods": ["POST"], "pathPrefix": "/payments", "key": {"json": "/payer"}});
    let class = json!({
        "class": "rules",
        "app": {"port": 8080, "stateCheck": {"path": "/snapshot"}},
        "replicate": {"service": {"name": "payments"}, "concurrency": 4, "rules": [rule]},
        "snapshot": {"http": {"save": "/snapshot", "load": "/restore"}},
        "rollout": {"strategy": "Handover"},
    });
    Project::create("payments", &class, &json!({"class": "rules", "pathPrefix": "/payments"}))
}

/// Writes the file `limit`, which simulates a change of code.
fn set_limit(project: &Project, limit: u64) -> Result<()> {
    Ok(std::fs::write(project.file("limit"), limit.to_string())?)
}

fn start(project: &Project, decree: &Path, state: &str, flags: &[&str]) -> Result<Session> {
    let approver = ["--", "sh", "-c", r#"exec "$0" --port "$PORT" --limit "$(cat limit)""#, APPROVER];
    project.start(Command::new(decree), state, &[flags, &approver].concat())
}

fn hand_over(project: &Project, session: &Session, limit: u64) -> Result<()> {
    set_limit(project, limit)?;
    super::hand_over(session)
}
