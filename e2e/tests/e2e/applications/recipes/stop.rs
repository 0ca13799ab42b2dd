//! Stopping an answer in each runtime's SDK, and an approval with LangGraph's interrupt.

use std::sync::PoisonError;

use anyhow::{Result, ensure};
use serde_json::json;

use super::model::Model;
use super::{RUNNING, Recipes, chat, ensure_no_finding, wait_output};
use crate::applications::session::until;
use crate::applications::{problems, send, state_hashes};

/// The flags of the README's section "Stop an answer".
const FLAGS: &str = "--key segment:2 --cancel 'POST /chat/:name/stop'";

fn check_stop(recipes: &Recipes, heading: &str) -> Result<()> {
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let model = Model::start(recipes)?;
    recipes.replace("README.md", FLAGS, "")?;
    recipes.replace("README.md", "--check-replay", &format!("--check-replay --no-reorder {FLAGS}"))?;
    let mut session = model.start_agent(heading)?;
    let stop = || {
        let reply = send(&session.url, "POST", "/chat/ann/stop", &[], "")?;
        ensure!(reply.status == 204, "{reply:?}");
        Ok(())
    };
    chat::stop_stream(&session, &model, "/chat/ann/stream", "streamed", stop)?;
    chat::stop_before_answer(&session, &model, "/chat/ann", "whole", stop)?;
    ensure!(model.calls()? == 2, "the SDK has repeated a canceled call");
    until("the model to find its connection closed", || Ok((model.broken()? > 0).then_some(())))?;
    ensure!(model.answers()?.is_empty(), "the model has finished a stopped answer");

    let answer = chat::stream(&session, &model, "/chat/ann/stream", "next")?;
    for (agent, _) in session.settled()? {
        ensure!(agent.get("/state")?.to_string().contains(&answer), "{} lacks the next answer", agent.name);
        ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
    }
    let hashes = state_hashes(&session)?;
    ensure!(hashes.iter().all(|hash| *hash == hashes[0]), "the states differ: {hashes:?}");
    ensure!(session.interrupt()?, "the run failed");
    wait_output(&session, "replay check passed")?;
    ensure_no_finding(&session)
}

#[test]
#[ignore = "needs LangGraph: cargo verify --full"]
fn a_stop_ends_langgraphs_answer() -> Result<()> {
    check_stop(&Recipes::python()?, "LangGraph")
}

#[test]
#[ignore = "needs the Vercel AI SDK: cargo verify --full"]
fn a_stop_ends_the_vercel_ai_sdks_answer() -> Result<()> {
    check_stop(&Recipes::node()?, "Vercel AI SDK")
}

#[test]
#[ignore = "needs a JDK and LangChain4j: cargo verify --full"]
fn a_stop_ends_langchain4js_answer() -> Result<()> {
    check_stop(&Recipes::java()?, "LangChain4j")
}

#[test]
#[ignore = "needs LangGraph: cargo verify --full"]
fn langgraph_books_only_after_an_approval_which_survives_a_restart() -> Result<()> {
    const HEADING: &str = "Wait for an approval";
    let recipes = Recipes::python()?;
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let model = Model::start(&recipes)?;
    let mut session = model.start_agent(HEADING)?;
    let headers = [("content-type", "application/json")];
    let asked = send(&session.url, "POST", "/chat/ann", &headers, r#"{"message": "Rome Lima"}"#)?;
    ensure!(asked.json()?["pending"] == json!([{"city": "Rome"}, {"city": "Lima"}]), "{asked:?}");
    ensure!(send(&session.url, "GET", "/bookings", &[], "")?.json()? == json!([]));
    ensure!(session.interrupt()?, "the first run failed");

    let mut session = model.start_agent(HEADING)?;
    let approved = send(&session.url, "POST", "/chat/ann/approve", &[], "")?;
    ensure!(approved.body.contains("Booked as"), "{approved:?}");
    for (agent, _) in session.settled()? {
        ensure!(agent.get("/bookings")? == json!(["Lima", "Rome"]), "{}", agent.name);
    }
    ensure!(session.interrupt()?, "the second run failed");
    wait_output(&session, "replay check passed")?;
    ensure!(model.calls()? == 2, "{} model calls", model.calls()?);
    ensure_no_finding(&session)
}
