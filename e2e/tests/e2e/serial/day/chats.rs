//! Long answers that users stop, beside the payments.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use decree_e2e::client::Request;
use decree_e2e::util::wait;
use parking_lot::Mutex;

use super::clients::Clients;
use super::engine::TIMEOUT;
use crate::serial::server::EVENT_STREAM;

pub(super) const PATH: &str = "/chats/";
/// Only a call in a model's format is cut.
pub(super) const MODEL_PATH: &str = "/chat/completions";
const TURNS: usize = 20;
/// An answer that nobody stops takes a minute.
const WORDS: usize = 600;
const WORD_INTERVAL: Duration = Duration::from_millis(100);

/// For each prompt, the number of calls, and of the words that the model has begun to send.
#[derive(Default)]
pub(super) struct Model(Mutex<BTreeMap<String, (usize, usize)>>);

pub(super) fn prompt(question: &str) -> String {
    serde_json::json!({"messages": [question]}).to_string()
}

impl Model {
    pub(super) fn answer(&self, prompt: &str, send: &dyn Fn(&str)) {
        self.0.lock().entry(prompt.to_owned()).or_default().0 += 1;
        for word in 0..WORDS {
            send(&word.to_string());
            self.0.lock().entry(prompt.to_owned()).or_default().1 += 1;
            std::thread::sleep(WORD_INTERVAL);
        }
    }

    fn counts(&self, question: &str) -> (usize, usize) {
        self.0.lock().get(&prompt(question)).copied().unwrap_or_default()
    }
}

/// Each turn is stopped after another number of words, and its retry gets the same words from any pod.
pub(super) fn stop_turns(clients: &Clients, model: &Model) -> Result<()> {
    for number in 0..TURNS {
        let question = format!("question-{number}");
        let mut turn = Request::post_token(&format!("{PATH}{number}"), &question);
        turn.headers.push(("accept", EVENT_STREAM.to_owned()));
        let stop = Request::post_token(&format!("{PATH}{number}/stop"), &format!("stop-{number}"));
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
