//! The agents' client, for whole and for streamed answers.

use std::io::{self, BufRead, BufReader};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::client::{self, Client, Request};
use decree_e2e::util::threads::join;
use serde_json::{Value, json};

use super::model::Model;
use crate::applications::send;
use crate::applications::session::{Session, until};

const TIMEOUT: Duration = Duration::from_secs(180);

/// The model calls a tool for each word, so this message takes three parallel tools and two model calls.
pub(super) const CITIES: &str = "Rome Lima Bern";
/// A no-break space has no word for the model. LangChain4j would refuse an ordinary one as a blank message.
const NO_CITY: &str = "\u{a0}";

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
    let mut lines = open(session, path, id, NO_CITY)?;
    first_token(&mut lines)?;
    let _broken = model.break_streams()?;
    drop(pause);
    ensure_broken(lines)
}

/// Like [`break_stream`], but the model only pauses, and `stop` must end its answer.
pub(super) fn stop_stream(
    session: &Session,
    model: &Model<'_>,
    path: &str,
    id: &str,
    stop: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let _pause = model.pause_streams()?;
    let mut lines = open(session, path, id, NO_CITY)?;
    first_token(&mut lines)?;
    stop()?;
    ensure_broken(lines)
}

/// Checks that `stop` ends a turn whose model has not responded yet.
pub(super) fn stop_before_answer(
    session: &Session,
    model: &Model<'_>,
    path: &str,
    id: &str,
    stop: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let earlier = model.calls()?;
    let pause = model.pause_calls()?;
    let headers = [("content-type", "application/json"), ("idempotency-key", id)];
    let body = json!({"message": NO_CITY}).to_string();
    let url = session.url.as_str();
    let reply = std::thread::scope(|scope| {
        let turn = scope.spawn(|| send(url, "POST", path, &headers, &body));
        let stopped =
            until("the call", || Ok((model.calls()? > earlier).then_some(()))).and_then(|()| stop());
        drop(pause);
        stopped?;
        join(turn)?
    })?;
    ensure!(matches!(reply.status, 410 | 500), "{reply:?}");
    Ok(())
}

fn ensure_broken(lines: impl Iterator<Item = io::Result<String>>) -> Result<()> {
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
