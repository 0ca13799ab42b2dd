//! The local part of the tutorial with two A2A agents, as written. It installs the packages.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::fixtures::tutorial::{self, Step, Terminal};
use serde_json::Value;

use super::session::{Session, until};
use super::{follow, lint_example, problems, programs, send};

pub(crate) const GUIDE: &str = include_str!("../../../../docs/examples/refunds/README.md");
pub(crate) const CLUSTER_HEADING: &str = "Run it on Kubernetes";
/// These would lead the support agent to a real model.
pub(crate) const SETUP: &str = "unset OPENAI_BASE_URL OPENAI_API_KEY";

#[test]
#[ignore = "needs ruff, jq and curl, and installs the A2A SDK: cargo verify --full"]
fn a_killed_billing_pod_leaves_one_refund() -> Result<()> {
    let mut terminal = Terminal::new(&programs()?, SETUP)?;
    let example = terminal.add_example("refunds")?;
    let (local, _) = GUIDE.split_once(CLUSTER_HEADING).context("find the guide's second part")?;
    let steps = tutorial::steps(local);
    let [Step::Run(install), Step::Run(start), requests @ ..] = steps.as_slice() else {
        bail!("the guide does not begin with an installation and a start");
    };
    ensure!(terminal.run(Command::new("sh"), install)?.code == Some(0), "the installation failed");
    lint_example(&example, "refunds")?;

    let mut session = start_agents(&terminal, &example, start)?;
    follow(&mut terminal, &session, &["support"], requests)?;
    let paid = refunds(&example)?;
    ensure!(paid.iter().map(|refund| &refund["order"]).eq(["1001", "1004"]), "{paid:?}");
    stop(&mut session)?;

    // The A2A SDK sends a keep-alive after 15 seconds of silence, which a replay does not have.
    let payments = example.join("payments.py");
    let slower = fs::read_to_string(&payments)?.replace("PAYMENT_SECONDS = 6", "PAYMENT_SECONDS = 17");
    fs::write(&payments, slower)?;
    let mut session = start_agents(&terminal, &example, start)?;
    for order in [1001, 1002] {
        let ask = format!(".venv/bin/python ask.py {} --id again-{order} 'Refund {order}'", session.url);
        let answer = terminal.run(Command::new("sh"), &ask)?.stdout;
        ensure!(answer.contains(&format!("Order {order} is refunded")), "{answer}");
    }
    let explained = terminal.run(Command::new("sh"), "decree explain again-1002")?.stdout;
    ensure!(explained.contains(": ping"), "{explained}");
    // The payment service has restarted empty, so it would list a repeat of the first refund.
    let paid = refunds(&example)?;
    ensure!(paid.len() == 1 && paid[0]["order"] == "1002", "{paid:?}");
    stop(&mut session)
}

fn start_agents(terminal: &Terminal, example: &Path, script: &str) -> Result<Session> {
    let script = script.replace("decree dev", "exec decree dev --listen=0 --start-timeout=90");
    let mut shell = terminal.command(Command::new("sh"), &script);
    Session::of_command(&mut shell, &example.join(".decree"), true)?.ready()
}

/// What the payment service has paid.
fn refunds(example: &Path) -> Result<Vec<Value>> {
    let upstreams: Vec<Value> = serde_json::from_slice(&fs::read(example.join(".decree/upstreams.json"))?)?;
    let payments = upstreams.iter().find(|upstream| upstream["name"] == "payments");
    let address = payments.and_then(|found| found["address"].as_str()).context("find the payment service")?;
    let listed = send(&format!("http://{address}"), "GET", "/refunds", &[], "")?.body;
    listed.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

/// Ends the run with the replay check of both classes.
fn stop(session: &mut Session) -> Result<()> {
    for (agent, _) in session.settled()? {
        ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
    }
    ensure!(session.interrupt()?, "the run failed");
    until(
        "both checks",
        || Ok((session.output().matches("replay check passed").count() == 2).then_some(())),
    )?;
    ensure!(!session.output().contains("DIVERGED"), "the copies differ");
    Ok(())
}
