//! The recipes for agent frameworks, MCP and Drools, started with the commands in their README.

mod conversations;
mod java;
mod mcp;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::guides;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::session::{Session, client, until};
use super::{problems, programs, restore_second_agent, run, state_hashes};

/// Importing a framework takes seconds of CPU time in each copy, so several groups at once start too slowly.
static RUNNING: Mutex<()> = Mutex::new(());

/// A copy of the recipes' folder.
struct Recipes(TempDir);

impl Recipes {
    /// `link` is where the README installs `packages`.
    fn new(link: &str, packages: &Path) -> Result<Self> {
        let copy = tempfile::tempdir()?;
        for entry in Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples/recipes").read_dir()? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                fs::copy(entry.path(), copy.path().join(entry.file_name()))?;
            }
        }
        std::os::unix::fs::symlink(packages, copy.path().join(link))?;
        Ok(Self(copy))
    }

    fn python() -> Result<Self> {
        Self::new(".venv", &Parts::locate()?.ensure_python_frameworks(&Progress::new())?)
    }

    fn node() -> Result<Self> {
        Self::new("node_modules", &Parts::locate()?.ensure_node_frameworks(&Progress::new())?)
    }

    fn java() -> Result<Self> {
        Self::new("lib", &Parts::locate()?.ensure_java_frameworks(&Progress::new())?)
    }

    fn read(&self, file: &str) -> Result<String> {
        Ok(fs::read_to_string(self.0.path().join(file))?)
    }

    fn remove_lines(&self, file: &str, containing: &str) -> Result<()> {
        let text = self.read(file)?;
        ensure!(text.contains(containing), "{file} lacks {containing}");
        let kept: String = text.split_inclusive('\n').filter(|line| !line.contains(containing)).collect();
        Ok(fs::write(self.0.path().join(file), kept)?)
    }

    fn replace(&self, file: &str, from: &str, to: &str) -> Result<()> {
        let text = self.read(file)?;
        ensure!(text.contains(from), "{file} lacks {from}");
        Ok(fs::write(self.0.path().join(file), text.replace(from, to))?)
    }

    fn start(&self, heading: &str) -> Result<Session> {
        let script = guides::commands(&self.read("README.md")?, heading)?
            .replace("decree dev", r#"exec "$0" dev --listen=0 --start-timeout=90"#);
        let mut shell = Command::new("sh");
        shell.args(["-ec", &script]).arg(programs()?.join("decree")).current_dir(&self.0);
        shell.envs([("LANGSMITH_TRACING_V2", "false"), ("LANGSMITH_TRACING", "false")]);
        shell.env("JAVA_TOOL_OPTIONS", super::java::OPTIONS);
        Session::of_command(&mut shell, &self.0.path().join(".decree"), true)?.ready()
    }

    /// The number of calls that the model has received in this run.
    fn model_calls(&self) -> Result<u64> {
        self.ask_model("/")?.as_u64().context("read the number of calls")
    }

    fn ask_model(&self, path: &str) -> Result<Value> {
        Ok(client().get(format!("{}{path}", self.model_url()?)).call()?.body_mut().read_json()?)
    }

    fn model_url(&self) -> Result<String> {
        let upstreams: Value = serde_json::from_str(&self.read(".decree/upstreams.json")?)?;
        let address = upstreams[0]["address"].as_str().context("find the model")?;
        Ok(format!("http://{address}"))
    }

    /// Takes an agent through parallel tools, a replay, a restart, a snapshot restore, and a restart from the snapshot.
    fn check_agent(&self, heading: &str) -> Result<()> {
        let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        let mut previous: Option<Vec<String>> = None;
        for round in 1..=3 {
            let mut session = self.start(heading)?;
            let hashes = state_hashes(&session)?;
            ensure!(previous.is_none_or(|previous| previous == hashes), "the restart changed the state");
            chat(&session, "ann", round)?;
            if round == 2 {
                restore_second_agent(&session)?;
            }
            chat(&session, "bob", round)?;
            for (agent, _) in session.settled()? {
                let state = agent.get("/state")?.to_string();
                let bookings: BTreeSet<_> =
                    state.split("booking ").skip(1).map(|rest| rest.split(' ').next()).collect();
                ensure!(bookings.len() == 6 * round, "{}: {state}", agent.name);
                ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
            }
            previous = Some(state_hashes(&session)?);
            ensure!(self.model_calls()? == 4, "{} model calls", self.model_calls()?);
            ensure!(session.interrupt()? && !session.output().contains("DIVERGED"), "the copies differ");
            wait_output(&session, "replay check passed")?;
        }
        Ok(())
    }
}

/// Sends a message that takes three parallel tools and two model calls.
fn chat(session: &Session, name: &str, round: usize) -> Result<()> {
    let answer = until("an answer", || {
        let request = client().post(format!("{}/chat/{name}", session.url));
        let request = request.header("Idempotency-Key", format!("{name}-{round}"));
        let mut response = request.send_json(json!({"message": "Rome Lima Bern"}))?;
        ensure!(!matches!(response.status().as_u16(), 503 | 504), "{}", response.status());
        Ok(Some(response.body_mut().read_to_string()?))
    })?;
    ensure!(answer.contains("Booked as"), "{answer}");
    Ok(())
}

fn wait_output(session: &Session, text: &str) -> Result<()> {
    until(text, || Ok(session.output().contains(text).then_some(())))
}

#[test]
#[ignore = "needs LangGraph: cargo verify --full"]
fn langgraph_stays_equal_with_parallel_tools_a_restore_and_a_restart() -> Result<()> {
    Recipes::python()?.check_agent("LangGraph")
}

#[test]
#[ignore = "needs LangGraph: cargo verify --full"]
fn langgraph_stays_equal_with_a_snapshot_of_commands() -> Result<()> {
    let recipes = Recipes::python()?;
    recipes.remove_lines("engine.yaml", "snapshot: ")?;
    recipes.check_agent("LangGraph")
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
    let mut history: Vec<Value> = Vec::new();
    // `prompts` are those of all model calls in the current run.
    let mut continue_chat = |session: &Session, round: usize, prompts: &[&str]| {
        chat(session, "ann", round)?;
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
        let received = recipes.ask_model("/prompts")?;
        ensure!(received == json!(prompts), "{received}");
        ensure!(!session.output().contains("DIVERGED"), "the copies differ");
        anyhow::Ok(())
    };
    let mut session = recipes.start(HEADING)?;
    continue_chat(&session, 1, &[first; 2])?;

    recipes.replace(APP, first, second)?;
    kill_process(Pid::from_child(&session.process), Signal::HUP)?;
    wait_output(&session, "revision 2 is active")?;
    wait_output(&session, "every copy runs revision 2")?;
    continue_chat(&session, 2, &[first, first, second, second])?;
    ensure!(session.interrupt()?);

    recipes.replace(APP, second, third)?;
    continue_chat(&recipes.start(HEADING)?, 3, &[third; 2])
}

#[test]
#[ignore = "needs Pydantic AI: cargo verify --full"]
fn pydantic_ai_stays_equal() -> Result<()> {
    Recipes::python()?.check_agent("Pydantic AI")
}

#[test]
#[ignore = "needs the OpenAI Agents SDK: cargo verify --full"]
fn the_openai_agents_sdk_stays_equal() -> Result<()> {
    Recipes::python()?.check_agent("OpenAI Agents SDK")
}

#[test]
#[ignore = "needs the Vercel AI SDK: cargo verify --full"]
fn the_vercel_ai_sdk_stays_equal() -> Result<()> {
    Recipes::node()?.check_agent("Vercel AI SDK")
}

#[test]
#[ignore = "needs the frameworks, ruff and ESLint: cargo verify --full"]
fn the_recipes_pass_the_linters_and_the_type_checkers() -> Result<()> {
    let parts = Parts::locate()?;
    let python = Recipes::python()?;
    let node = Recipes::node()?;
    parts.ensure_python_tools(&Progress::new())?;
    let ruff = parts.python_tools.join("bin/ruff");
    run(Command::new(&ruff).arg("check").current_dir(&python.0))?;
    run(Command::new(&ruff).args(["format", "--check"]).current_dir(&python.0))?;
    let mut mypy = Command::new(python.0.path().join(".venv/bin/python"));
    run(mypy.args(["-m", "mypy"]).env("PYTHONPATH", &parts.python_tools).current_dir(&python.0))?;
    for script in ["lint", "typecheck"] {
        run(Command::new("npm").args(["run", script]).current_dir(&node.0))?;
    }
    Ok(())
}
