//! Agents with one key for each conversation, under the manifest in the concurrency guide.

use std::sync::PoisonError;

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::guides;
use decree_e2e::util::threads::join;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::model::Model;
use super::{RUNNING, Recipes, chat, ensure_no_finding, wait_output};
use crate::applications::session::{Agent, Session, until};
use crate::applications::{problems, restore_second_agent, send, state_hashes};

const GUIDE: &str = include_str!("../../../../../docs/how-to/concurrency.md");
const CONVERSATIONS: usize = 64;
/// The conversations that run parallel tools, which takes a second model call.
const WITH_TOOLS: usize = 8;
const CALLS_PER_ROUND: usize = CONVERSATIONS + WITH_TOOLS;

#[test]
#[ignore = "needs LangGraph: cargo verify --full"]
fn langgraph_holds_64_conversations_through_failures() -> Result<()> {
    check(&Recipes::python()?, "LangGraph")
}

#[test]
#[ignore = "needs the Vercel AI SDK: cargo verify --full"]
fn the_vercel_ai_sdk_holds_64_conversations_through_failures() -> Result<()> {
    check(&Recipes::node()?, "Vercel AI SDK")
}

fn check(recipes: &Recipes, heading: &str) -> Result<()> {
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let model = &Model::start(recipes)?;
    std::fs::write(recipes.path.join("engine.yaml"), guides::block(GUIDE, "yaml")?)?;
    recipes.replace("README.md", "--check-replay", "--no-reorder")?;
    let mut chats = Conversations { model, session: model.start_agent(heading)?, answers: Vec::new() };

    let calls = chats.round(|| wait_all_in_flight(recipes))?;
    ensure!(calls == CALLS_PER_ROUND, "{calls} model calls without a failure");

    // While the other applications are suspended, this one makes every call.
    let caller = chats.agent_with_role("Follower")?;
    let others = chats.session.agents()?.into_iter().filter(|agent| agent.name != caller.name);
    let suspended = others.map(|agent| Suspended::application(&agent)).collect::<Result<Vec<_>>>()?;
    let calls = chats.round(|| caller.kill().map(|()| drop(suspended)))?;
    ensure!(calls >= CONVERSATIONS + CALLS_PER_ROUND, "{calls} model calls, so some were not taken over");

    let leader = chats.agent_with_role("Leader")?;
    chats.round(|| wait_all_in_flight(recipes).and_then(|()| leader.kill()))?;

    let before = model.calls()?;
    restore_second_agent(&chats.session)?;
    chats.round(|| wait_all_in_flight(recipes))?;
    let calls = model.calls()? - before;
    ensure!(calls == CALLS_PER_ROUND, "{calls} model calls in and after the restore");

    let hashes = state_hashes(&chats.session)?;
    chats.stop()?;
    // In this run, one copy applies the conversations in reverse order.
    recipes.replace("README.md", "--no-reorder", "--check-replay")?;
    let before = model.calls()?;
    chats.session = model.start_agent(heading)?;
    ensure!(state_hashes(&chats.session)? == hashes, "the restart changed the state");
    chats.round(|| Ok(()))?;
    let calls = model.calls()? - before;
    ensure!(calls == CALLS_PER_ROUND, "{calls} model calls in and after the restart");
    chats.stop()?;
    wait_output(&chats.session, "replay check passed")
}

struct Conversations<'a> {
    model: &'a Model<'a>,
    session: Session,
    /// What the clients received, by round and then by conversation.
    answers: Vec<Vec<String>>,
}

impl Conversations<'_> {
    /// Continues every conversation, runs `meanwhile` once all of them wait for the model, and checks the replicas.
    /// Returns the number of model calls.
    fn round(&mut self, meanwhile: impl FnOnce() -> Result<()>) -> Result<usize> {
        let model = self.model;
        let round = self.answers.len();
        let before = model.calls()?;
        let url = self.session.url.as_str();
        let pause = model.pause_calls()?;
        let answers = std::thread::scope(|scope| -> Result<Vec<String>> {
            let clients: Vec<_> =
                (0..CONVERSATIONS).map(|user| scope.spawn(move || ask(url, user, round))).collect();
            let waiting = until("a model call from every conversation", || {
                let calls = model.calls()? - before;
                ensure!(calls >= CONVERSATIONS, "{calls} calls");
                Ok(Some(()))
            });
            let result = waiting.and_then(|()| meanwhile());
            drop(pause);
            result?;
            clients.into_iter().map(|client| join(client)?).collect()
        })?;
        self.answers.push(answers);
        self.ensure_replicas_match().with_context(|| format!("after round {round}"))?;
        Ok(model.calls()? - before)
    }

    /// Checks that the replicas are equal, and have each answer once and in order.
    fn ensure_replicas_match(&self) -> Result<()> {
        let agents = self.session.settled()?;
        let states = agents.iter().map(|(agent, _)| agent.get("/state")).collect::<Result<Vec<_>>>()?;
        for user in 0..CONVERSATIONS {
            let copies: Vec<&Value> = states.iter().map(|state| &state[format!("user{user}")]).collect();
            ensure!(copies.iter().all(|copy| *copy == copies[0]), "user{user} differs: {}", json!(copies));
            let stored = copies[0].to_string();
            let received: Vec<&str> = self.answers.iter().map(|round| round[user].as_str()).collect();
            let answers: Vec<&str> = stored.split('"').filter(|text| text.starts_with("Booked as")).collect();
            ensure!(answers == received, "user{user} received {received:?}, but has {stored}");
        }
        until("no agent to report a problem", || {
            for (agent, _) in &agents {
                let problems = problems(agent)?;
                ensure!(problems.is_empty(), "{}: {problems:?}", agent.name);
            }
            Ok(Some(()))
        })
    }

    fn agent_with_role(&self, role: &str) -> Result<Agent> {
        let has_role = |agent: &Agent| agent.status().is_ok_and(|status| status["group"]["role"] == role);
        until(role, || Ok(self.session.agents()?.into_iter().find(has_role)))
    }

    fn stop(&mut self) -> Result<()> {
        ensure!(self.session.interrupt()?, "the run failed");
        ensure_no_finding(&self.session)
    }
}

/// Each conversation streams every second answer.
fn ask(url: &str, user: usize, round: usize) -> Result<String> {
    // The model calls a tool for each word.
    let message = if user < WITH_TOOLS { "Rome Lima" } else { " " };
    let route = ["", "/stream"][(user + round) % 2];
    chat::ask(url, &format!("/chat/user{user}{route}"), &format!("{user}-{round}"), message)
}

/// Waits until every replica is applying a command of each conversation.
fn wait_all_in_flight(recipes: &Recipes) -> Result<()> {
    for agent in serde_json::from_str::<Vec<Value>>(&recipes.read(".decree/agents.json")?)? {
        let health = format!("http://{}", agent["health"].as_str().context("find the health address")?);
        until("every conversation to be in flight", || {
            let metrics = send(&health, "GET", "/metrics", &[], "")?.body;
            let gauge = metrics.lines().find(|line| line.starts_with("decree_commands_in_flight"));
            let is_full = gauge.is_some_and(|line| line.ends_with(&format!(" {CONVERSATIONS}")));
            ensure!(is_full, "{}: {gauge:?}", agent["name"]);
            Ok(Some(()))
        })?;
    }
    Ok(())
}

/// A stopped process, which continues on drop.
struct Suspended(Pid);

impl Suspended {
    fn application(agent: &Agent) -> Result<Self> {
        let pid = agent.application_pid.and_then(Pid::from_raw).context("find the application")?;
        kill_process(pid, Signal::STOP)?;
        Ok(Self(pid))
    }
}

impl Drop for Suspended {
    fn drop(&mut self) {
        let _ = kill_process(self.0, Signal::CONT);
    }
}
