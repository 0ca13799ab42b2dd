//! A client of `agent.cjs`.

use std::io::{BufRead, BufReader, Lines};
use std::time::Duration;

use anyhow::{Context, Result};
use decree_e2e::client::{self, Client, Request};
use serde_json::Value;
use ureq::BodyReader;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(240);

/// A response that is read as it arrives. It has an event for each token, and then one with the whole turn.
pub(super) struct Answer {
    lines: Lines<BufReader<BodyReader<'static>>>,
}

impl Answer {
    /// Sends a question once, and returns at the response's headers.
    pub(super) fn request(base: &str, path: &str, question: &str) -> Result<Self> {
        let request = client::http(base, TIMEOUT).post(format!("{base}{path}"));
        let request = request.header("idempotency-key", question).header("prefer", "wait=200");
        let mut response = request.send(question)?;
        let status = response.status();
        anyhow::ensure!(status == 200, "{question}: {status} {}", response.body_mut().read_to_string()?);
        Ok(Self { lines: BufReader::new(response.into_body().into_reader()).lines() })
    }

    pub(super) fn next_event(&mut self) -> Result<Option<Value>> {
        for line in &mut self.lines {
            if let Some(data) = line?.strip_prefix("data: ") {
                return Ok(Some(serde_json::from_str(data)?));
            }
        }
        Ok(None)
    }

    /// Reads the rest of the response, and returns its events.
    pub(super) fn finish(mut self) -> Result<Vec<Value>> {
        std::iter::from_fn(|| self.next_event().transpose()).collect()
    }
}

/// Sends a question until it has an outcome, and returns the turn and its command's position.
pub(super) fn ask(base: &str, path: &str, question: &str) -> Result<(Value, u64)> {
    let reply = Client::new(base).send_acknowledged(&Request::post_token(path, question), TIMEOUT)?;
    let last = reply.body.lines().rev().find_map(|line| line.strip_prefix("data: "));
    let turn = serde_json::from_str(last.with_context(|| format!("find the turn in {reply:?}"))?)?;
    Ok((turn, reply.position()?))
}
