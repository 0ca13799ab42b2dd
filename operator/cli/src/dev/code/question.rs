//! Asks what to do with a log whose commands other code would have to replay.

use std::io::{IsTerminal, Write};

use anyhow::{Context, Result, bail, ensure};
use tokio::sync::oneshot;

use crate::dev::options::OnCodeChange;
use crate::util::output;

const CHOICES: &str = "  reset    Delete the log, and start with an empty state
  replay   Apply its commands again with this code, and accept what changes
Put \"always\" in front to remember the answer. Ctrl-C changes nothing.";

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) choice: OnCodeChange,
    pub(super) is_remembered: bool,
}

/// `problem` is a sentence that says what has changed.
pub(super) async fn ask(problem: &str) -> Result<Answer> {
    ensure!(
        std::io::stdin().is_terminal() && std::io::stderr().is_terminal(),
        "{problem} Run decree dev again with --reset to delete the log, or with --replay to apply it with this code. \
         --on-code-change remembers either."
    );
    output::note(&format!("decree: {problem}\n{CHOICES}"));
    loop {
        write!(std::io::stderr(), "reset or replay? ")?;
        let line = read_line().await?;
        if line.is_empty() {
            bail!("there was no answer. Run decree dev again with --reset or --replay.");
        }
        if let Some(answer) = parse(&line) {
            return Ok(answer);
        }
    }
}

/// The runtime would wait for one of its own threads at a Ctrl-C.
async fn read_line() -> Result<String> {
    let (sender, receiver) = oneshot::channel();
    std::thread::spawn(move || {
        let mut line = String::new();
        let _ = sender.send(std::io::stdin().read_line(&mut line).map(|_| line));
    });
    receiver.await?.context("cannot read the answer")
}

fn parse(line: &str) -> Option<Answer> {
    let line = line.trim().to_lowercase();
    let remembered = line.strip_prefix("always ");
    let choice = match remembered.unwrap_or(&line).trim() {
        "reset" => OnCodeChange::Reset,
        "replay" => OnCodeChange::Replay,
        _ => return None,
    };
    Some(Answer { choice, is_remembered: remembered.is_some() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_word_is_an_answer() {
        assert_eq!(parse("Reset\n"), Some(Answer { choice: OnCodeChange::Reset, is_remembered: false }));
        assert_eq!(
            parse("always  replay"),
            Some(Answer { choice: OnCodeChange::Replay, is_remembered: true })
        );
        for line in ["\n", "r", "y", "always"] {
            assert_eq!(parse(line), None, "{line}");
        }
    }
}
