//! A running `decree dev`, as the quickstart and the tests drive it.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use serde_json::Value;

#[cfg(test)]
#[path = "test_ports.rs"]
pub(crate) mod test_ports;

const TIMEOUT: Duration = Duration::from_secs(90);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) process: Child,
    /// The base URL for clients.
    pub(crate) url: String,
    state_dir: PathBuf,
    output: Arc<Mutex<String>>,
}

/// An entry of `agents.json`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Agent {
    pub(crate) name: String,
    pub(crate) application: String,
    pub(crate) api: String,
    pub(crate) application_pid: Option<i32>,
    pub(crate) sidecar_pid: Option<i32>,
    /// The `Authorization` header for all routes of the local API.
    #[serde(skip)]
    pub(crate) authorization: String,
}

impl Session {
    /// Runs `decree dev` on a free port. With `echo`, its output is printed.
    pub(crate) fn spawn(decree: &Path, state_dir: &Path, arguments: &[&str], echo: bool) -> Result<Self> {
        let mut command = Command::new(decree);
        command.args(["dev", "--listen=0", "--state-dir"]).arg(state_dir).args(arguments);
        Self::of_command(&mut command, state_dir, echo)
    }

    /// Runs a command that becomes `decree dev` with this state directory.
    pub(crate) fn of_command(command: &mut Command, state_dir: &Path, echo: bool) -> Result<Self> {
        #[cfg(test)]
        test_ports::with_test_ports(command);
        let (reader, writer) = std::io::pipe()?;
        let process = command.stdout(writer.try_clone()?).stderr(writer).spawn().context("cannot run decree");
        // The reader sees the end only once `command` has closed its copies.
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let process = process?;
        let lines = BufReader::new(reader).lines();
        let output = Arc::default();
        let session =
            Self { process, url: String::new(), state_dir: state_dir.into(), output: Arc::clone(&output) };
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                if echo {
                    println!("{line}");
                }
                output.lock().push_str(&(line + "\n"));
            }
        });
        Ok(session)
    }

    /// Like [`Self::spawn`], and waits until it is ready.
    pub(crate) fn start(decree: &Path, state_dir: &Path, arguments: &[&str], echo: bool) -> Result<Self> {
        Self::spawn(decree, state_dir, arguments, echo)?.ready()
    }

    pub(crate) fn ready(mut self) -> Result<Self> {
        let started = until("decree dev to be ready", || {
            let output = self.output();
            let url = output.split_once("ready on ").and_then(|(_, rest)| rest.split(' ').next());
            self.url = url.unwrap_or_default().to_owned();
            Ok((url.is_some() || self.process.try_wait()?.is_some()).then_some(()))
        });
        if started.is_err() || self.url.is_empty() {
            // Its last lines may still be in the pipe.
            std::thread::sleep(POLL_INTERVAL * 10);
            bail!("decree dev did not become ready:\n{}", self.output());
        }
        Ok(self)
    }

    pub(crate) fn output(&self) -> String {
        self.output.lock().clone()
    }

    pub(crate) fn agents(&self) -> Result<Vec<Agent>> {
        let mut agents: Vec<Agent> =
            serde_json::from_slice(&std::fs::read(self.state_dir.join("agents.json"))?)?;
        for agent in &mut agents {
            // An earlier release has no token by default.
            let token =
                std::fs::read_to_string(self.state_dir.join(&agent.name).join("config/local-api-token"));
            agent.authorization = format!("Bearer {}", token.unwrap_or_default());
        }
        Ok(agents)
    }

    /// The base URL for the clients of one of several classes.
    #[allow(dead_code)] // Only the tests use it.
    pub(crate) fn front(&self, class: &str) -> Result<String> {
        let output = self.output();
        let (_, rest) = output.split_once(&format!("class {class} on ")).context("no such class")?;
        Ok(rest.lines().next().unwrap_or_default().to_owned())
    }

    /// The process ID of a program that `--run-upstream` started.
    #[allow(dead_code)] // Only the tests use it.
    pub(crate) fn upstream_pid(&self, name: &str) -> Result<i32> {
        let all: Vec<Value> = serde_json::from_slice(&std::fs::read(self.state_dir.join("upstreams.json"))?)?;
        let upstream = all.iter().find(|upstream| upstream["name"] == name).context("no such upstream")?;
        Ok(serde_json::from_value(upstream["pid"].clone())?)
    }

    /// Sends a write until it gets a response from the application. The ID makes the retries safe.
    pub(crate) fn write(&self, method: &str, path: &str, id: &str, body: &str) -> Result<(u16, String)> {
        until(&format!("a response to {method} {path}"), || {
            let request = ureq::http::Request::builder().method(method).uri(format!("{}{path}", self.url));
            let mut response = client().run(request.header("Idempotency-Key", id).body(body)?)?;
            let status = response.status().as_u16();
            let body = response.body_mut().read_to_string()?;
            anyhow::ensure!(status < 500, "{status} {body}");
            Ok(Some((status, body)))
        })
    }

    /// Waits until all agents are ready at the same position, and returns them with their replicas' status.
    pub(crate) fn settled(&self) -> Result<Vec<(Agent, Value)>> {
        until("all agents to reach the same position", || {
            let mut all = Vec::new();
            for agent in self.agents()? {
                client().post(format!("http://{}/v1/barrier", agent.api)).send_empty()?;
                let status = agent.status()?;
                anyhow::ensure!(status["ready"] == true, "{}: {}", agent.name, status["unready"]);
                all.push((agent, status["replica"].clone()));
            }
            Ok(all.windows(2).all(|pair| pair[0].1["position"] == pair[1].1["position"]).then_some(all))
        })
    }

    /// Does what Ctrl-C does, and returns whether the exit was clean.
    pub(crate) fn interrupt(&mut self) -> Result<bool> {
        if self.process.try_wait()?.is_none() {
            kill_process(Pid::from_child(&self.process), Signal::INT)?;
        }
        until("decree dev to exit", || Ok(self.process.try_wait()?.map(|status| status.success())))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if self.interrupt().is_err() {
            let _ = self.process.kill();
        }
    }
}

impl Agent {
    pub(crate) fn status(&self) -> Result<Value> {
        get(&format!("http://{}/v1/status", self.api))
    }

    /// Reads JSON from the application itself.
    pub(crate) fn get(&self, path: &str) -> Result<Value> {
        get(&format!("http://{}{path}", self.application))
    }

    /// Sends SIGKILL to the sidecar and the application.
    pub(crate) fn kill(&self) -> Result<()> {
        for pid in [self.sidecar_pid, self.application_pid] {
            kill_process(pid.and_then(Pid::from_raw).context("the agent is not running")?, Signal::KILL)?;
        }
        Ok(())
    }
}

fn get(url: &str) -> Result<Value> {
    Ok(client().get(url).call()?.body_mut().read_json()?)
}

pub(crate) fn client() -> ureq::Agent {
    let config = ureq::Agent::config_builder().proxy(None).http_status_as_error(false);
    config.timeout_global(Some(REQUEST_TIMEOUT)).build().into()
}

/// Calls `poll` until it returns a value. Errors are retried too.
pub(crate) fn until<T>(what: &str, mut poll: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match poll() {
            Ok(Some(value)) => return Ok(value),
            Ok(None) if Instant::now() > deadline => bail!("timed out waiting for {what}"),
            Err(error) if Instant::now() > deadline => bail!("timed out waiting for {what}: {error:#}"),
            Ok(None) | Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}
