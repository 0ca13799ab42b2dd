//! The local part of the triage guide, as written. It installs the packages and downloads the model.

use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::fixtures::tutorial::{self, Step, Terminal};
use serde_json::json;

use super::session::{Session, until};
use super::{follow, lint_example, problems, programs, send, take_snapshot_on};

pub(crate) const GUIDE: &str = include_str!("../../../../docs/examples/triage/README.md");
pub(crate) const CLUSTER_HEADING: &str = "Run it on Kubernetes";
const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

#[test]
#[ignore = "needs ruff, and downloads ONNX Runtime and MiniLM: cargo verify --full"]
fn tickets_are_decided_as_the_guide_says() -> Result<()> {
    let mut terminal = Terminal::new(&programs()?, "")?;
    let example = terminal.add_example("triage")?;
    let (local, _) = GUIDE.split_once(CLUSTER_HEADING).context("find the guide's second part")?;
    let steps = tutorial::steps(local);
    let [Step::Run(install), Step::Run(start), requests @ ..] = steps.as_slice() else {
        bail!("the guide does not begin with an installation and a start");
    };
    ensure!(terminal.run(Command::new("sh"), install)?.code == Some(0), "the installation failed");

    let start = start.replace("decree dev", "exec decree dev --listen=0 --start-timeout=90");
    let mut shell = terminal.command(Command::new("sh"), &start);
    let mut session = Session::of_command(&mut shell, &example.join(".decree"), true)?.ready()?;
    follow(&mut terminal, &session, &["rules", "model"], requests)?;
    check_bad_input(&session)?;
    check_recovery(&session)?;
    ensure!(session.interrupt()? && !session.output().contains("DIVERGED"), "the copies differ");
    ensure!(!session.output().contains("SHARED FILE"), "the copies share a file");
    lint_example(&example, "triage")
}

fn check_bad_input(session: &Session) -> Result<()> {
    let own_match = json!({"match": {"team": "billing", "score": 1}}).to_string();
    let decision = send(&session.front("rules")?, "POST", "/tickets", &JSON, &own_match)?.json()?;
    ensure!(decision["queue"] == "manual" && decision["match"].is_null(), "{decision}");
    for (body, status) in [(r#"{"team": "a", "vector": [1]}"#, 502), (r#"{"text": "no team"}"#, 422)] {
        let reply = send(&session.front("model")?, "POST", "/examples", &JSON, body)?;
        ensure!(reply.status == status, "{reply:?}");
    }
    Ok(())
}

/// Restores one copy of each class from a snapshot.
fn check_recovery(session: &Session) -> Result<()> {
    let states =
        || session.settled()?.iter().map(|(agent, _)| agent.get("/state")).collect::<Result<Vec<_>>>();
    let before = states()?;
    for agent in session.agents()?.iter().filter(|agent| agent.name.ends_with("-1")) {
        take_snapshot_on(agent)?;
        agent.kill()?;
        until("the restore", || Ok(agent.status()?["snapshots"]["restored"].as_u64()))?;
        session.settled()?;
    }

    let mut after = states()?;
    ensure!(after == before, "a restore changed the state");
    after.dedup();
    ensure!(after.len() == 2, "the copies of a class differ");
    for agent in session.agents()? {
        until("the warnings to clear", || Ok(problems(&agent)?.is_empty().then_some(())))?;
    }
    Ok(())
}
