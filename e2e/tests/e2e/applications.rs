//! Runs the examples in "Replicating your application" under `decree dev`, with the real OPA and gunicorn.
//!
//! These tests need no cluster. `cargo verify` runs them with the local tests.

mod model_server;
mod opa;
mod opa_snapshots;
#[allow(dead_code)] // The quickstart uses the rest.
#[path = "../../../operator/cli/examples/quickstart/session.rs"]
mod session;

use std::path::Path;

use anyhow::{Context, Result};
use decree_e2e::client::{Client, Reply, Request};
use decree_e2e::fixtures::guides;

use session::{Agent, Session, until};

/// Writes the first code block in `language` after `heading` to a file in `directory`, and returns its path.
fn save(directory: &Path, heading: &str, language: &str) -> Result<String> {
    let guide = include_str!("../../../docs/how-to/replicate-your-application.md");
    let (_, section) = guide.split_once(heading).with_context(|| format!("find {heading}"))?;
    let path = directory.join(format!("app.{}", language.replace("python", "py")));
    std::fs::write(&path, guides::block(section, language)?)?;
    Ok(path.display().to_string())
}

fn start(directory: &Path, arguments: &[&str]) -> Result<Session> {
    // The test binary is in `deps`, below the programs.
    let decree = std::env::current_exe()?.with_file_name("../decree");
    Session::start(&decree, &directory.join("state"), arguments, true)
}

fn send(
    base: &str,
    method: &'static str,
    path: &str,
    headers: &[(&'static str, &str)],
    body: &str,
) -> Result<Reply> {
    let headers = headers.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
    Client::new(base).send(&Request { method, path: path.into(), headers, body: body.into(), id: None })
}

/// The reasons of the problems that an agent reports.
fn problems(agent: &Agent) -> Result<Vec<String>> {
    let status = agent.status()?;
    let reasons =
        status["troubles"].as_array().into_iter().flatten().filter_map(|trouble| trouble["reason"].as_str());
    Ok(reasons.map(str::to_owned).collect())
}

/// Waits until every agent has checked its state at the log's end, and returns the hashes.
fn state_hashes(session: &Session) -> Result<Vec<String>> {
    until("a state check at the log's end", || {
        let hash = |agent: &Agent| {
            let replica = agent.status()?["replica"].take();
            let check = &replica["stateCheck"];
            let is_current = check["position"] == replica["position"] && replica["lag"] == 0;
            Ok(check["hash"].as_str().filter(|_| is_current).map(str::to_owned))
        };
        session.agents()?.iter().map(hash).collect()
    })
}

/// Waits until `damaged`, and no other agent, reports that its state changed, and `decree dev` says so.
fn expect_state_changed(session: &Session, damaged: &Agent) -> Result<()> {
    until("StateChanged", || Ok(problems(damaged)?.contains(&"StateChanged".into()).then_some(())))?;
    until("the report", || Ok(session.output().contains("respond differently to GET").then_some(())))?;
    for other in session.agents()?.iter().filter(|other| other.name != damaged.name) {
        anyhow::ensure!(problems(other)?.is_empty(), "{}: {:?}", other.name, problems(other)?);
    }
    Ok(())
}
