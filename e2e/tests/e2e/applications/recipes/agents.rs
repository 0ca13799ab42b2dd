//! The agents in Python and Node, which call an HTTPS model at its own URL and stream its answers.

use std::collections::BTreeSet;
use std::sync::PoisonError;

use anyhow::{Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::chat::{self, CITIES};
use super::model::Model;
use super::{RUNNING, Recipes, ensure_no_finding, wait_output};
use crate::applications::session::Session;
use crate::applications::{problems, restore_second_agent, state_hashes};

/// Takes an agent through parallel tools, a broken stream, a replay, a restart, a snapshot restore, and a restart from
/// the snapshot.
fn check_agent(recipes: &Recipes, heading: &str) -> Result<()> {
    const TURNS_PER_ROUND: usize = 3;
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let model = Model::start(recipes)?;
    let mut previous: Option<Vec<String>> = None;
    let mut answers = Vec::new();
    for round in 1..=3 {
        let mut session = model.start_agent(heading)?;
        let hashes = state_hashes(&session)?;
        ensure!(previous.is_none_or(|previous| previous == hashes), "the restart changed the state");
        answers.push(chat::stream(&session, &model, "/chat/ann/stream", &format!("{round}-1"))?);
        answers.push(chat::ask(&session.url, "/chat/ann", &format!("{round}-2"), CITIES)?);
        if round == 1 {
            chat::break_stream(&session, &model, "/chat/bob/stream", "broken")?;
        }
        if round == 2 {
            restore_second_agent(&session)?;
        }
        answers.push(chat::stream(&session, &model, "/chat/bob/stream", &format!("{round}-3"))?);

        let turns = TURNS_PER_ROUND * round;
        for (agent, _) in session.settled()? {
            let state = agent.get("/state")?.to_string();
            let bookings: BTreeSet<_> =
                state.split("booking ").skip(1).map(|rest| rest.split(' ').next()).collect();
            ensure!(bookings.len() == 3 * turns, "{}: {state}", agent.name);
            ensure!(answers.iter().all(|answer| state.contains(answer)), "{}: {state}", agent.name);
            ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
        }
        let hashes = state_hashes(&session)?;
        ensure!(hashes.iter().all(|hash| *hash == hashes[0]), "the states differ: {hashes:?}");
        previous = Some(hashes);
        ensure!(session.interrupt()?, "the run failed");
        wait_output(&session, "replay check passed")?;
        ensure_no_finding(&session)?;
        // The broken turn made one call.
        ensure!(model.calls()? == 2 * turns + 1, "{} model calls for {turns} turns", model.calls()?);
    }
    Ok(())
}

/// Takes the example `conversation`, which has no tool, through a restart.
fn check_conversation(start: impl Fn(&Model<'_>) -> Result<Session>) -> Result<()> {
    let recipes = Recipes::python()?;
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let model = Model::start(&recipes)?;
    let mut answers = Vec::new();
    for round in 1..=2 {
        let mut session = start(&model)?;
        answers.push(chat::stream(&session, &model, "/stream", &format!("{round}-1"))?);
        let (_, whole) = session.write("POST", "/", &format!("{round}-2"), "Why?")?;
        answers.push(serde_json::from_str(&whole)?);
        for (agent, _) in session.settled()? {
            let messages: Vec<Value> = serde_json::from_value(agent.get("/")?)?;
            let stored = messages.iter().skip(1).step_by(2).map(|message| &message["content"]);
            ensure!(stored.eq(&answers), "{}: {messages:?}", agent.name);
            ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
        }
        ensure!(session.interrupt()?, "the run failed");
        ensure_no_finding(&session)?;
        ensure!(model.calls()? == answers.len(), "{} model calls for {answers:?}", model.calls()?);
    }
    Ok(())
}

#[test]
#[ignore = "needs the openai package: cargo verify --full"]
fn a_conversation_is_recorded_and_streamed_with_no_flag() -> Result<()> {
    check_conversation(|model| model.start_agent("Run an agent with no flag"))
}

#[test]
#[ignore = "needs the openai package: cargo verify --full"]
fn an_edited_url_records_and_streams_a_conversation() -> Result<()> {
    check_conversation(|model| model.start_agent_in_trusting_shell("Edit the URL instead"))
}

#[test]
#[ignore = "needs LangGraph: cargo verify --full"]
fn langgraph_stays_equal_with_parallel_tools_a_restore_and_a_restart() -> Result<()> {
    check_agent(&Recipes::python()?, "LangGraph")
}

#[test]
#[ignore = "needs LangGraph: cargo verify --full"]
fn langgraph_stays_equal_with_a_snapshot_of_commands() -> Result<()> {
    let recipes = Recipes::python()?;
    recipes.remove_lines("engine.yaml", "snapshot: ")?;
    check_agent(&recipes, "LangGraph")
}

#[test]
#[ignore = "needs LangGraph: cargo verify --full"]
fn langgraph_with_sqlite_continues_with_a_new_prompt_and_repeats_no_model_call() -> Result<()> {
    const APP: &str = "langgraph_sqlite_app.py";
    const HEADING: &str = "Change a prompt";
    let recipes = Recipes::python()?;
    let first = "Be brief.";
    let second = "Be polite.";
    let third = "Be exact.";
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let model = Model::start(&recipes)?;
    let mut history: Vec<Value> = Vec::new();
    // `prompts` are those of all model calls so far.
    let mut continue_chat = |session: &Session, round: usize, prompts: &[&str]| {
        let id = round.to_string();
        if round == 1 {
            chat::ask(&session.url, "/chat/ann", &id, CITIES)?;
        } else {
            chat::stream(session, &model, "/chat/ann/stream", &id)?;
        }
        for (agent, _) in session.settled()? {
            let messages: Vec<Value> = serde_json::from_value(agent.get("/state")?["ann"].take())?;
            // Each round adds the question, the tool calls, three results and the answer.
            ensure!(
                messages.len() == 6 * round && messages.starts_with(&history),
                "{}: {messages:?}",
                agent.name
            );
            ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
            history = messages;
        }
        let received = model.prompts()?;
        ensure!(received == prompts, "{received:?}");
        ensure_no_finding(session)
    };
    let mut session = model.start_agent(HEADING)?;
    continue_chat(&session, 1, &[first; 2])?;

    recipes.replace(APP, first, second)?;
    kill_process(Pid::from_child(&session.process), Signal::HUP)?;
    wait_output(&session, "revision 2 is active")?;
    wait_output(&session, "every copy runs revision 2")?;
    continue_chat(&session, 2, &[first, first, second, second])?;
    ensure!(session.interrupt()?);

    recipes.replace(APP, second, third)?;
    continue_chat(&model.start_agent(HEADING)?, 3, &[first, first, second, second, third, third])
}

#[test]
#[ignore = "needs Pydantic AI: cargo verify --full"]
fn pydantic_ai_stays_equal() -> Result<()> {
    check_agent(&Recipes::python()?, "Pydantic AI")
}

#[test]
#[ignore = "needs the OpenAI Agents SDK: cargo verify --full"]
fn the_openai_agents_sdk_stays_equal() -> Result<()> {
    check_agent(&Recipes::python()?, "OpenAI Agents SDK")
}

#[test]
#[ignore = "needs Google's ADK: cargo verify --full"]
fn google_adk_stays_equal() -> Result<()> {
    check_agent(&Recipes::python()?, "Google ADK")
}

#[test]
#[ignore = "needs the Vercel AI SDK: cargo verify --full"]
fn the_vercel_ai_sdk_stays_equal() -> Result<()> {
    check_agent(&Recipes::node()?, "Vercel AI SDK")
}
