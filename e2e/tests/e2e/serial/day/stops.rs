//! Users who stop long answers, beside the payments.

use anyhow::{Result, anyhow, ensure};
use decree_e2e::client::Request;
use decree_e2e::util::wait;

use super::chats::{Model, PATH, WORDS};
use super::clients::Clients;
use super::engine::TIMEOUT;
use crate::serial::server::EVENT_STREAM;

const TURNS: usize = 20;

/// Each turn is stopped after another number of words, and its retry gets the same words from any pod.
pub(super) fn stop_turns(clients: &Clients, model: &Model) -> Result<()> {
    for number in 0..TURNS {
        let question = format!("question-{number}");
        // A Stop cancels every command of its key, so no account may have that name.
        let mut turn = Request::post_token(&format!("{PATH}user-{number}"), &question);
        turn.headers.push(("accept", EVENT_STREAM.to_owned()));
        let stop = Request::post_token(&format!("{PATH}user-{number}/stop"), &format!("stop-{number}"));
        let answer = std::thread::scope(|scope| {
            let answer = scope.spawn(|| clients.post(&turn));
            wait::until("the model's words", TIMEOUT, || {
                Ok((model.counts(&question).1 > number + 1).then_some(()))
            })?;
            clients.post(&stop)?;
            answer.join().map_err(|_| anyhow!("the client panicked"))?
        })?;
        let words: Vec<_> = answer.body.lines().filter_map(|line| line.strip_prefix("data: ")).collect();
        let is_start = words.iter().zip(0..).all(|(word, index): (_, usize)| *word == index.to_string());
        ensure!(is_start && words.len() < WORDS, "{question} got {words:?}");
        ensure!(clients.post(&turn)?.body == answer.body, "the retry of {question} got another answer");
        ensure!(model.counts(&question).0 == 1, "{question} was asked again");
    }
    Ok(())
}
