//! The model of the long answers that users stop.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

pub(super) const PATH: &str = "/chats/";
/// Only a call in a model's format is cut.
pub(super) const MODEL_PATH: &str = "/chat/completions";
/// An answer that nobody stops takes a minute.
pub(super) const WORDS: usize = 600;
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

    pub(super) fn counts(&self, question: &str) -> (usize, usize) {
        self.0.lock().get(&prompt(question)).copied().unwrap_or_default()
    }
}
