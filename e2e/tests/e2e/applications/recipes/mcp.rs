//! The MCP recipe, with the SDK's client in both generations of the protocol.

use std::process::Command;
use std::sync::PoisonError;

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::fixtures::guides;
use decree_e2e::fixtures::tutorial::{self, Step};
use serde_json::{Value, json};

use super::{RUNNING, Recipes, wait_output};
use crate::applications::session::Session;
use crate::applications::{problems, restore_second_agent, run, send, state_hashes};

const HEADING: &str = "An MCP server";

#[test]
#[ignore = "needs the MCP SDK and Pydantic: cargo verify --full"]
fn confirmed_writes_reach_every_copy_through_a_restore_and_a_restart() -> Result<()> {
    let recipes = Recipes::python()?;
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let guide = recipes.read("README.md")?;
    let steps = tutorial::steps(guides::after(&guide, HEADING)?);
    let [_, Step::Run(calls), Step::Expect(shown), ..] = steps[..] else {
        bail!("the recipe's steps have changed: {steps:?}");
    };
    let shell = |session: &Session, script: &str| {
        let script = script.replace("http://127.0.0.1:8080", &session.url);
        run(Command::new("sh").args(["-ec", &script]).current_dir(&recipes.path))
    };
    let call = |session: &Session, arguments: &str| {
        shell(session, &format!(".venv/bin/python mcp_client.py {}/mcp {arguments}", session.url))
    };

    let mut session = recipes.start(HEADING)?;
    tutorial::ensure_shown(shown, &shell(&session, calls)?)?;
    call(&session, "add tea --mode legacy")?;
    // This client cannot be asked. Its call must fail, and block no later write.
    let refusal = call(&session, "delete tea --mode legacy").err().context("the call succeeded")?;
    ensure!(refusal.to_string().contains("no back-channel"), "{refusal}");
    restore_second_agent(&session)?;
    call(&session, "add rice")?;
    ensure_notes(&session, &["rice", "tea"])?;
    call(&session, "delete tea")?;
    ensure_notes(&session, &["rice"])?;
    ensure!(session.interrupt()? && !session.output().contains("DIVERGED"), "the copies differ");
    wait_output(&session, "replay check passed")?;
    ensure!(!session.output().contains("Mcp-Session-Id"), "the server has opened a session");

    ensure_notes(&recipes.start(HEADING)?, &["rice"])
}

fn ensure_notes(session: &Session, expected: &[&str]) -> Result<()> {
    let read =
        json!({"jsonrpc": "2.0", "id": 1, "method": "resources/read", "params": {"uri": "notes://all"}});
    let headers = [("content-type", "application/json"), ("accept", "application/json")];
    for (agent, _) in session.settled()? {
        let reply =
            send(&format!("http://{}", agent.application), "POST", "/mcp", &headers, &read.to_string())?
                .json()?;
        let text = reply["result"]["contents"][0]["text"].as_str().with_context(|| reply.to_string())?;
        let notes: serde_json::Map<String, Value> = serde_json::from_str(text)?;
        let mut texts: Vec<_> = notes.values().filter_map(Value::as_str).collect();
        texts.sort_unstable();
        ensure!(texts == expected, "{} has {texts:?}", agent.name);
        ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
    }
    let hashes = state_hashes(session)?;
    ensure!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    Ok(())
}
