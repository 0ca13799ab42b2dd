//! The agents' client, for whole and for streamed answers.

use std::io::{self, BufRead, BufReader};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::client::{self, Client, Request};
use serde_json::{Value, json};

use super::model::Model;
use crate::applications::session::{Session, until};

const TIMEOUT: Duration = Duration::from_secs(180);

/// The model calls a tool for each word, so this message takes three parallel tools and two model calls.
pub(super) const CITIES: &str = "Rome Lima Bern";

/// Sends a message until it is acknowledged, and returns the answer. `path` may be that of a streaming route.
pub(super) fn ask(url: &str, path: &str, id: &str, message: &str) -> Result<String> {
    let request = Request {
        method: "POST",
        path: path.to_owned(),
        id: Some(id.to_owned()),
        headers: vec![("content-type", "application/json".to_owned())],
        body: json!({"message": message}).to_string(),
    };
    let reply = Client::with_timeout(url, TIMEOUT).send_acknowledged(&request, TIMEOUT)?;
    let answer: String = if path.ends_with("/stream") {
        reply.body.lines().filter_map(token).collect()
    } else {
        serde_json::from_value(reply.json()?["answer"].take())?
    };
    ensure!(answer.starts_with("Booked as"), "{reply:?}");
    Ok(answer)
}

/// Like [`ask`] for a streaming route, but the model finishes its answer only once the first token has arrived here.
pub(super) fn stream(session: &Session, model: &Model<'_>, path: &str, id: &str) -> Result<String> {
    let earlier = model.answers()?.len();
    let pause = model.pause_streams()?;
    let mut lines = open(session, path, id, CITIES)?;
    let mut answer = first_token(&mut lines)?;
    ensure!(model.answers()?.len() == earlier, "the model finished before its first token arrived");
    drop(pause);
    for line in lines {
        answer.extend(token(&line?));
    }
    let sent = model.answers()?.into_iter().nth(earlier).context("the model has not finished")?;
    ensure!(answer == sent, "the model sent {sent:?}, but the client received {answer:?}");
    Ok(answer)
}

/// Breaks the model's answer once its first token has arrived here, and checks that the client can tell. It takes one
/// model call and no tool.
pub(super) fn break_stream(session: &Session, model: &Model<'_>, path: &str, id: &str) -> Result<()> {
    let pause = model.pause_streams()?;
    // A no-break space has no word for the model. LangChain4j would refuse an ordinary one as a blank message.
    let mut lines = open(session, path, id, "\u{a0}")?;
    first_token(&mut lines)?;
    let _broken = model.break_streams()?;
    drop(pause);
    for line in lines {
        match line {
            Ok(line) if line.contains(r#""type":"error""#) => return Ok(()),
            Ok(line) => ensure!(token(&line).is_none(), "a token arrived after the break: {line}"),
            Err(error) if error.to_string().contains("timeout") => bail!("the response did not end: {error}"),
            Err(_) => return Ok(()),
        }
    }
    bail!("the broken answer ended like a complete one")
}

/// Sends a message to a streaming route, and returns the response's lines.
fn open(
    session: &Session,
    path: &str,
    id: &str,
    message: &str,
) -> Result<impl Iterator<Item = io::Result<String>> + use<>> {
    let http = client::http(&session.url, TIMEOUT);
    let response = until("a ready agent", || {
        let request = http.post(format!("{}{path}", session.url)).header("Idempotency-Key", id);
        let response = request.header("Prefer", "wait=120").send_json(json!({"message": message}))?;
        Ok((response.status() != 503).then_some(response))
    })?;
    ensure!(response.status() == 200, "{response:?}");
    Ok(BufReader::new(response.into_body().into_reader()).lines())
}

fn first_token(lines: &mut impl Iterator<Item = io::Result<String>>) -> Result<String> {
    for line in lines {
        if let Some(token) = token(&line.context("wait for the first token")?) {
            return Ok(token);
        }
    }
    bail!("the stream has no token")
}

/// The text in a line of an event stream, if it has any.
fn token(line: &str) -> Option<String> {
    let event: Value = serde_json::from_str(line.strip_prefix("data: ")?).ok()?;
    event["delta"].as_str().map(str::to_owned)
}
