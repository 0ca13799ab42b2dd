//! Runs real applications under `decree dev`, including the manual's examples, and checks the hooks.
//!
//! These tests need no cluster. `cargo verify` runs them with the local tests.

mod backtest;
mod browser;
mod django;
mod erase;
mod forwarded;
mod fresh_reads;
mod handlers;
mod hooks;
pub(crate) mod java;
mod keep_alives;
mod key_spellings;
mod model_server;
mod next_js;
mod opa;
mod opa_snapshots;
mod payments;
mod pouchdb;
mod processors;
mod rate_limits;
mod recipes;
mod recorded_calls;
pub(crate) mod refunds;
#[allow(dead_code)] // The quickstart uses the rest.
#[path = "../../../operator/cli/examples/quickstart/session.rs"]
pub(crate) mod session;
mod state_checks;
mod stop;
mod stores;
pub(crate) mod streamed_conversation;
pub(crate) mod triage;
mod tutorial;
mod upgrade;
mod workers;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use decree_e2e::client::{Client, Reply, Request};
use decree_e2e::fixtures::tutorial::{Step, Terminal, ensure_shown};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use session::{Agent, Session, until};

/// The folder of the compiled programs. The test binary is in `deps`, below it.
pub(crate) fn programs() -> Result<PathBuf> {
    Ok(std::env::current_exe()?.with_file_name(".."))
}

pub(crate) fn start(directory: &Path, arguments: &[&str]) -> Result<Session> {
    Session::start(&programs()?.join("decree"), &directory.join("state"), arguments, true)
}

/// Runs a command that must succeed, and returns its output.
fn run(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    anyhow::ensure!(output.status.success(), "{command:?}: {text}");
    Ok(text)
}

/// Runs ruff and mypy on a copy of the example `name` that has its packages in `.venv`.
fn lint_example(example: &Path, name: &str) -> Result<()> {
    let parts = Parts::locate()?;
    parts.ensure_python_tools(&Progress::new())?;
    let ruff = parts.python_tools.join("bin/ruff");
    run(Command::new(&ruff).arg("check").current_dir(example))?;
    run(Command::new(&ruff).args(["format", "--check"]).current_dir(example))?;
    let mut mypy = Command::new(example.join(".venv/bin/python"));
    mypy.args(["-m", "mypy"]).env("PYTHONPATH", &parts.python_tools).envs(parts.mypy_cache(name));
    run(mypy.current_dir(example)).map(drop)
}

/// Runs an example's `steps`. In each command, it replaces `localhost:8080` with the address of the first of `classes`,
/// and `localhost:8081` with that of the second.
fn follow(terminal: &mut Terminal, session: &Session, classes: &[&str], steps: &[Step<'_>]) -> Result<()> {
    let mut output = String::new();
    for step in steps {
        match step {
            Step::Run(script) => {
                // A step may look at a single copy, and this test runs it sooner than a person would.
                session.settled()?;
                let mut script = (*script).to_owned();
                for (port, class) in (8080..).zip(classes) {
                    script = script.replace(&format!("http://localhost:{port}"), &session.front(class)?);
                }
                let result = terminal.run(Command::new("sh"), &script)?;
                anyhow::ensure!(result.code == Some(0), "{result:?}");
                output = result.stdout;
            }
            Step::Expect(shown) => ensure_shown(shown, &output)?,
            Step::Interrupt => anyhow::bail!("the guide stops the engine early"),
        }
    }
    Ok(())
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

/// Clients that read from each copy of the application directly.
fn readers(session: &Session) -> Result<Vec<Client>> {
    Ok(session.agents()?.iter().map(|agent| Client::new(format!("http://{}", agent.application))).collect())
}

/// Asks `agent` for a snapshot, and returns the least position that it will have. `None` if the agent refuses.
fn request_snapshot(agent: &Agent) -> Result<Option<u64>> {
    let headers = [("authorization", agent.authorization.as_str())];
    let reply = send(&format!("http://{}", agent.api), "POST", "/v1/snapshots", &headers, "")?;
    Ok(serde_json::from_str::<Value>(&reply.body)?["position"].as_u64())
}

/// Waits until `agent` has a snapshot at `position` or later.
fn wait_snapshot(agent: &Agent, position: u64) -> Result<()> {
    until("the snapshot", || {
        Ok((agent.status()?["snapshots"]["newest"]["position"].as_u64() >= Some(position)).then_some(()))
    })
}

/// Asks `agent` for a snapshot, which it must not refuse, and waits for it. Returns its least position.
fn take_snapshot_on(agent: &Agent) -> Result<u64> {
    let position = request_snapshot(agent)?.with_context(|| format!("{} refused a snapshot", agent.name))?;
    wait_snapshot(agent, position)?;
    Ok(position)
}

/// Takes a snapshot, kills the second agent's application, and waits until its successor has restored the snapshot.
fn restore_second_agent(session: &Session) -> Result<()> {
    let (victim, _) = session.settled()?.remove(1);
    let wanted = take_snapshot_on(&victim)?;
    kill_process(
        victim.application_pid.and_then(Pid::from_raw).context("find the application")?,
        Signal::KILL,
    )?;
    until("the restore", || {
        Ok((victim.status()?["snapshots"]["restored"].as_u64() >= Some(wanted)).then_some(()))
    })?;
    session.settled().map(drop)
}

/// Waits until every agent has checked its state at the log's end, and returns the hashes.
fn state_hashes(session: &Session) -> Result<Vec<String>> {
    until("a state check at the log's end", || {
        let hash = |agent: &Agent| {
            let replica = agent.status()?["replica"].take();
            let check = &replica["stateCheck"];
            let is_current = check["position"] == replica["position"] && replica["lag"] == 0;
            Ok(if is_current { check["hash"].as_str().map(str::to_owned) } else { None })
        };
        session.agents()?.iter().map(hash).collect()
    })
}

/// Waits until `damaged`, and no other agent, reports that its state changed.
fn wait_state_changed(session: &Session, damaged: &Agent) -> Result<()> {
    until("StateChanged", || Ok(problems(damaged)?.contains(&"StateChanged".into()).then_some(())))?;
    for other in session.agents()?.iter().filter(|other| other.name != damaged.name) {
        anyhow::ensure!(problems(other)?.is_empty(), "{}: {:?}", other.name, problems(other)?);
    }
    Ok(())
}
