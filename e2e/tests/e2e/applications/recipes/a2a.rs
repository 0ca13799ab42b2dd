//! An A2A agent whose clients set `returnImmediately`, with and without the recipe's wrapper.

use std::process::Command;
use std::sync::PoisonError;

use anyhow::{Result, bail, ensure};
use decree_e2e::fixtures::guides;
use decree_e2e::fixtures::tutorial::{self, Step};
use serde_json::{Value, json};

use super::model::Model;
use super::{RUNNING, Recipes, ensure_no_finding, wait_output};
use crate::applications::session::{Session, until};
use crate::applications::{problems, run, send};

const HEADING: &str = "A2A tasks that return immediately";
const HEADERS: [(&str, &str); 2] = [("content-type", "application/json"), ("a2a-version", "1.0")];
const CONVERSATIONS: [&str; 3] = ["bob", "cem", "dee"];

#[test]
#[ignore = "needs the A2A SDK and curl: cargo verify --full"]
fn tasks_overlap_after_their_responses_and_survive_a_kill_and_a_restart() -> Result<()> {
    let recipes = Recipes::python()?;
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let model = Model::start(&recipes)?;
    let mut session = model.start_agent(HEADING)?;
    run_documented_requests(&recipes, &session)?;
    wait_tasks(&session, 1)?;

    let pause = model.pause_calls()?;
    for conversation in CONVERSATIONS {
        start_task(&session, conversation)?;
    }
    let tasks = 1 + CONVERSATIONS.len();
    until("a call from every task at once", || Ok((model.calls()? == tasks).then_some(())))?;
    drop(pause);
    let finished = wait_tasks(&session, tasks)?;

    session.agents()?[1].kill()?;
    wait_output(&session, "is ready again")?;
    ensure!(wait_tasks(&session, tasks)? == finished, "the kill changed the tasks");
    ensure!(session.interrupt()?, "the run failed");
    wait_output(&session, "replay check passed")?;
    ensure_no_finding(&session)?;

    let session = model.start_agent(HEADING)?;
    ensure!(wait_tasks(&session, tasks)? == finished, "the restart changed the tasks");
    for agent in session.agents()? {
        ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
    }
    ensure!(model.calls()? == tasks, "{} model calls for {tasks} tasks", model.calls()?);
    Ok(())
}

#[test]
#[ignore = "needs the A2A SDK: cargo verify --full"]
fn without_the_wrapper_a_task_is_reported_as_a_late_call() -> Result<()> {
    let recipes = Recipes::python()?;
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    recipes.replace("a2a_app.py", "uvicorn.run(wait_for_tasks,", "uvicorn.run(app,")?;
    recipes.replace("a2a_app.py", "started.get().append((result.id, context))", "pass")?;
    let model = Model::start(&recipes)?;
    let session = model.start_agent(HEADING)?;
    start_task(&session, "ann")?;
    wait_output(&session, "LateCall")
}

fn run_documented_requests(recipes: &Recipes, session: &Session) -> Result<()> {
    let guide = recipes.read("README.md")?;
    let [_, Step::Run(requests), ..] = tutorial::steps(guides::after(&guide, HEADING)?)[..] else {
        bail!("the recipe's steps have changed");
    };
    let script = requests.replace("http://127.0.0.1:8080", &session.url);
    let output = run(Command::new("sh").args(["-ec", &script]).current_dir(&recipes.path))?;
    ensure!(output.contains("TASK_STATE_SUBMITTED") && output.contains(r#""totalSize":1"#), "{output}");
    Ok(())
}

fn call(url: &str, method: &str, parameters: &Value) -> Result<Value> {
    let request = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters});
    Ok(send(url, "POST", "/", &HEADERS, &request.to_string())?.json()?["result"].take())
}

fn start_task(session: &Session, conversation: &str) -> Result<()> {
    let message = json!({
        "messageId": conversation, "contextId": conversation, "role": "ROLE_USER", "parts": [{"text": "Why?"}],
    });
    let parameters = json!({"message": message, "configuration": {"returnImmediately": true}});
    let result = call(&session.url, "SendMessage", &parameters)?;
    ensure!(result["task"]["status"]["state"] == "TASK_STATE_SUBMITTED", "{result}");
    Ok(())
}

/// Waits until every copy has the same `count` completed tasks, and returns them.
fn wait_tasks(session: &Session, count: usize) -> Result<Vec<Value>> {
    until("equal tasks", || {
        let mut copies = Vec::new();
        for agent in session.agents()? {
            let url = format!("http://{}", agent.application);
            let listed = call(&url, "ListTasks", &json!({"includeArtifacts": true}))?["tasks"].take();
            let tasks: Vec<Value> = serde_json::from_value(listed)?;
            let is_done = tasks.len() == count
                && tasks.iter().all(|task| task["status"]["state"] == "TASK_STATE_COMPLETED");
            ensure!(is_done, "{}: {tasks:?}", agent.name);
            copies.push(tasks);
        }
        copies.dedup();
        ensure!(copies.len() == 1, "{copies:?}");
        Ok(copies.pop())
    })
}
