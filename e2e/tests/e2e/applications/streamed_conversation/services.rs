//! A client of `services.cjs`, which has the model and the MCP server.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use decree_e2e::client::Client;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use serde::Deserialize;
use serde_json::Value;

pub(crate) const SOURCE: &str = include_str!("services.cjs");
/// The number of tokens in a complete answer.
pub(crate) const TOKENS: usize = 5;
/// The tools that each turn runs in parallel.
pub(crate) const TOOLS: [&str; 2] = ["refund", "email"];

/// The `node_modules` of the services and of `agent.cjs`.
pub(crate) fn node_modules() -> Result<PathBuf> {
    Parts::locate()?.ensure_mcp_sdk(&Progress::new())
}

pub(crate) struct Services {
    /// The base URL that the application uses.
    pub(crate) url: String,
    client: Client,
    /// Set if the services run on this machine. Killed on drop.
    process: Option<Child>,
}

/// A call that the model or a tool has received.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Call {
    /// `plan`, `tool`, `answer` or `notice`.
    pub(crate) step: String,
    pub(crate) question: String,
    /// The name of the agent that made the call.
    pub(crate) caller: Option<String>,
    /// The model's tokens so far, or the tool's receipt.
    pub(crate) sent: Vec<String>,
}

/// A session of the MCP server.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct McpSession {
    /// The name of the agent that opened it.
    pub(crate) owner: String,
    /// The agents that have sent its ID.
    pub(crate) callers: Vec<String>,
    /// The number of `tools/list` requests.
    pub(crate) listings: usize,
    /// Whether its GET stream is open.
    pub(crate) is_listening: bool,
}

impl Services {
    pub(crate) fn start_on_loopback() -> Result<Self> {
        let mut command = Command::new("node");
        command.env("NODE_PATH", node_modules()?);
        let mut process = command.args(["-e", SOURCE, "127.0.0.1", "0"]).stdout(Stdio::piped()).spawn()?;
        let mut line = String::new();
        BufReader::new(process.stdout.take().context("find the output")?).read_line(&mut line)?;
        let address: Value = serde_json::from_str(&line).context("read the services' address")?;
        let url = format!("http://127.0.0.1:{}", address["port"]);
        Ok(Self { client: Client::new(&url), url, process: Some(process) })
    }

    /// Services that already run at `url`.
    pub(crate) fn running(url: &str) -> Self {
        Self { url: url.to_owned(), client: Client::new(url), process: None }
    }

    pub(crate) fn calls(&self) -> Result<Vec<Call>> {
        Ok(serde_json::from_value(self.client.get_json("/calls")?)?)
    }

    pub(crate) fn calls_for(&self, question: &str) -> Result<Vec<Call>> {
        Ok(self.calls()?.into_iter().filter(|call| call.question == question).collect())
    }

    pub(crate) fn sessions(&self) -> Result<Vec<McpSession>> {
        Ok(serde_json::from_value(self.client.get_json("/sessions")?)?)
    }

    /// Lets the model finish an answer that it holds.
    pub(crate) fn release(&self, question: &str) -> Result<()> {
        self.client.get_json(&format!("/release/{question}")).map(drop)
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            drop(process.kill());
            drop(process.wait());
        }
    }
}
