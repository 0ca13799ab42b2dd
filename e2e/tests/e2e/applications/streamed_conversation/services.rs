//! A client of `services.cjs`, which has the model and the tool.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use decree_e2e::client::Client;
use serde::Deserialize;
use serde_json::Value;

pub(crate) const SOURCE: &str = include_str!("services.cjs");
/// The number of tokens in a complete answer.
pub(crate) const TOKENS: usize = 5;

pub(crate) struct Services {
    /// The base URL that the application uses.
    pub(crate) url: String,
    client: Client,
    /// Set if the services run on this machine. Killed on drop.
    process: Option<Child>,
}

/// A call that the model or the tool has received.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Call {
    /// `plan`, `tool` or `answer`.
    pub(crate) step: String,
    pub(crate) question: String,
    /// The name of the agent that made the call.
    pub(crate) caller: Option<String>,
    /// The model's tokens so far, or the tool's receipt.
    pub(crate) sent: Vec<String>,
}

impl Services {
    pub(crate) fn start_on_loopback() -> Result<Self> {
        let mut command = Command::new("node");
        let mut process = command.args(["-e", SOURCE, "127.0.0.1", "0"]).stdout(Stdio::piped()).spawn()?;
        let mut line = String::new();
        BufReader::new(process.stdout.take().context("find the output")?).read_line(&mut line)?;
        let address: Value = serde_json::from_str(&line).context("read the services' address")?;
        let url = format!("http://127.0.0.1:{}", address["port"]);
        Ok(Self { client: Client::new(&url), url, process: Some(process) })
    }

    /// Services that already run. The application reaches them at `url`, and the test through `client`.
    pub(crate) fn running(url: &str, client: Client) -> Self {
        Self { url: url.to_owned(), client, process: None }
    }

    pub(crate) fn calls(&self) -> Result<Vec<Call>> {
        Ok(serde_json::from_value(self.client.get_json("/calls")?)?)
    }

    pub(crate) fn calls_for(&self, question: &str) -> Result<Vec<Call>> {
        Ok(self.calls()?.into_iter().filter(|call| call.question == question).collect())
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
