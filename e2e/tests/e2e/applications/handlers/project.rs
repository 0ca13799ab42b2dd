//! A directory with the applications of these tests, their engine, and a model that answers at random.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{self, Receiver};

use anyhow::{Context, Result, anyhow, ensure};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tiny_http::{Response, Server};

use crate::applications::java::compile;
use crate::applications::session::{Session, until};
use crate::applications::{problems, programs, run};

const SOURCES: [(&str, &str); 3] = [
    ("jobs.py", include_str!("jobs.py")),
    ("rows.py", include_str!("rows.py")),
    ("jobs.cjs", include_str!("jobs.cjs")),
];

pub(super) struct Project {
    directory: TempDir,
    pub(super) class: Value,
    command: Vec<String>,
    model_url: String,
    /// The model's questions, which are `JOB-NUMBER`, and its answers.
    calls: Receiver<(String, String)>,
    /// Those received so far, by job.
    answers: BTreeMap<String, Vec<String>>,
}

impl Project {
    pub(super) fn new(runtime: &str, command: &[&str]) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        for (name, source) in SOURCES {
            fs::write(directory.path().join(name), source)?;
        }
        let class = json!({
            "class": "app",
            "app": {"port": 8000, "overdueAfter": "5m", "deterministic": {"runtime": runtime}},
            "replicate": {"rules": [{"methods": ["POST"], "pathPrefix": "/jobs/"}]},
        });
        let (model_url, calls) = serve_model()?;
        let command = command.iter().map(|word| (*word).to_owned()).collect();
        Ok(Self { directory, class, command, model_url, calls, answers: BTreeMap::new() })
    }

    /// Runs a Python module with its arguments.
    pub(super) fn python(module: &[&str]) -> Result<Self> {
        let python = Parts::locate()?.ensure_python_hook_tools(&Progress::new())?;
        Self::new("Python", &[&[python.to_str().context("a path")?, "-m"], module].concat())
    }

    pub(super) fn starlette() -> Result<Self> {
        Self::python(&["uvicorn", "jobs:app", "--port={port}", "--log-level=warning"])
    }

    pub(super) fn node() -> Result<Self> {
        Self::new("Node", &["node", "jobs.cjs"])
    }

    pub(super) fn java() -> Result<Self> {
        let project = Self::new("Java", &["java", "-XX:TieredStopAtLevel=1", "-cp", ".", "Jobs"])?;
        compile(project.path(), &[("Jobs.java", include_str!("Jobs.java"))])?;
        Ok(project)
    }

    /// Makes a job's name its key.
    pub(super) fn with_keys(mut self) -> Self {
        self.class["replicate"]["concurrency"] = json!(8);
        self.class["replicate"]["rules"][0]["key"] = json!({"segment": 2});
        self
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    pub(super) fn decree(&self) -> Result<Command> {
        let mut decree = Command::new(programs()?.join("decree"));
        decree.current_dir(self.path());
        Ok(decree)
    }

    pub(super) fn start(&self, options: &[&str]) -> Result<Session> {
        let engine = json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": "jobs"},
            "spec": {
                "consensusGroup": {"name": "jobs"}, "snapshots": {}, "agents": [self.class],
                "upstreams": [{"name": "llm", "url": self.model_url, "record": true}],
            },
        });
        fs::write(self.path().join("engine.json"), engine.to_string())?;
        let mut dev = self.decree()?;
        dev.args(["dev", "--listen=0", "--start-timeout=90", "-f", "engine.json"])
            .args(options)
            .arg("--")
            .args(&self.command);
        Session::of_command(&mut dev, &self.path().join(".decree"), true)?.ready()
    }

    pub(super) fn call_count(&mut self) -> usize {
        for (question, answer) in self.calls.try_iter() {
            let job = question.split('-').next().unwrap_or_default();
            self.answers.entry(job.to_owned()).or_default().push(answer);
        }
        self.answers.values().map(Vec::len).sum()
    }

    pub(super) fn wait_calls(&mut self, count: usize) -> Result<()> {
        until("a call", || Ok((self.call_count() >= count).then_some(())))
    }

    /// Checks that the model has had exactly `count` calls, and that every copy has its answers and no problem.
    pub(super) fn ensure_answers(&mut self, session: &Session, count: usize) -> Result<()> {
        self.wait_calls(count)?;
        until("every copy to have the answers", || {
            for (agent, _) in session.settled()? {
                let state = agent.get("/state")?;
                ensure!(state == json!(self.answers), "{} has {state}, not {:?}", agent.name, self.answers);
                ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
            }
            Ok(Some(()))
        })?;
        ensure!(self.call_count() == count, "expected {count} calls: {:?}", self.answers);
        Ok(())
    }
}

fn serve_model() -> Result<(String, Receiver<(String, String)>)> {
    let server = Server::http("127.0.0.1:0").map_err(|error| anyhow!(error))?;
    let url = format!("http://{}", server.server_addr());
    let (sender, calls) = mpsc::channel();
    std::thread::spawn(move || {
        for mut request in server.incoming_requests() {
            let question = std::io::read_to_string(request.as_reader()).unwrap_or_default();
            let answer = uuid::Uuid::new_v4().to_string();
            drop(sender.send((question, answer.clone())));
            drop(request.respond(Response::from_string(answer)));
        }
    });
    Ok((url, calls))
}

/// Submits a job that calls the model after each of the `delays`, in seconds.
pub(super) fn submit(session: &Session, job: &str, delays: &str) -> Result<()> {
    let (status, body) = session.write("POST", &format!("/jobs/{job}"), job, delays)?;
    ensure!((200..300).contains(&status), "{status} {body}");
    Ok(())
}

pub(super) fn kill(pid: Option<i32>) -> Result<()> {
    Ok(kill_process(pid.and_then(Pid::from_raw).context("find the process")?, Signal::KILL)?)
}

/// Waits until the agent with this `index` runs another application than the one with `pid`.
pub(super) fn wait_replaced(session: &Session, index: usize, pid: Option<i32>) -> Result<()> {
    until("a new application", || {
        Ok(session.agents()?[index].application_pid.filter(|new| Some(*new) != pid))
    })
    .map(drop)
}

pub(super) fn rebuild(session: &Session, index: usize) -> Result<()> {
    let pid = session.agents()?[index].application_pid;
    kill(pid)?;
    wait_replaced(session, index, pid)
}

pub(super) fn wait_output(session: &Session, text: &str) -> Result<()> {
    until(text, || Ok(session.output().contains(text).then_some(())))
}

#[test]
#[ignore = "needs ruff and mypy: cargo verify --full"]
fn the_python_applications_pass_the_linter_and_the_type_checker() -> Result<()> {
    for check in [["ruff", "check"], ["mypy", "--strict"]] {
        let project = Project::python(&check)?;
        run(Command::new(&project.command[0])
            .args(&project.command[1..])
            .arg(".")
            .current_dir(project.path()))?;
    }
    Ok(())
}
