//! Collects the flags that a run advises, and ends it with one command line that has them all.

use std::sync::{Mutex, PoisonError};

/// Advice has its flags on a line of their own, which begins like this.
pub(super) const ADVICE_PREFIX: &str = "  --";
const MAX_FLAGS: usize = 64;
/// These are meant for one run, so they are repeated only if they are advised again.
const ONE_TIME: [&str; 4] = ["--reset", "--replay", "--skip", "--accept-replay"];
/// A new value of these replaces the old one.
const SINGLE_VALUED: [&str; 3] = ["--deterministic", "--state-check", "--start-timeout"];

/// A flag's name, and its value if it has one.
type Flag = Vec<String>;

static ADVISED: Mutex<Vec<Flag>> = Mutex::new(Vec::new());

/// Remembers the flags in a line that `decree dev` prints, if it advises any.
pub(super) fn collect(line: &str) {
    if !line.starts_with(ADVICE_PREFIX) {
        return;
    }
    let mut advised = ADVISED.lock().unwrap_or_else(PoisonError::into_inner);
    for flag in group(shlex::split(line).unwrap_or_default()) {
        if advised.len() < MAX_FLAGS && !advised.contains(&flag) {
            advised.push(flag);
        }
    }
}

/// The command line of a run, with the flags that it has chosen itself.
#[derive(Debug)]
pub(super) struct CommandLine {
    /// What follows `decree dev`, up to the application's command.
    pub(super) flags: Vec<String>,
    command: Vec<String>,
}

impl CommandLine {
    /// `words` are this process's arguments, of which the last `command_length` are the application's.
    pub(super) fn new(mut words: Vec<String>, command_length: usize, chosen: &[String]) -> Self {
        let command = words.split_off(words.len().saturating_sub(command_length));
        words.pop_if(|last| last == "--");
        let own = words.into_iter().skip(1).skip_while(|word| word != "dev").skip(1);
        Self { flags: chosen.iter().cloned().chain(own).collect(), command }
    }

    /// `None` if nothing new was advised.
    pub(super) fn corrected(&self) -> Option<String> {
        self.with(ADVISED.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    fn with(&self, mut advised: Vec<Flag>) -> Option<String> {
        let mut flags = group(self.flags.clone());
        flags.retain(|flag| !ONE_TIME.contains(&flag[0].as_str()));
        advised.retain(|flag| !flags.contains(flag));
        advised.sort_by_key(|flag| ONE_TIME.contains(&flag[0].as_str()));
        advised.first().filter(|flag| !ONE_TIME.contains(&flag[0].as_str()))?;
        flags.retain(|old| {
            !SINGLE_VALUED.contains(&old[0].as_str()) || advised.iter().all(|new| new[0] != old[0])
        });
        if advised.iter().any(|flag| flag[0] == "--deterministic") {
            flags.retain(|flag| flag[0] != "--no-hook");
        }
        let mut words = [vec![vec!["decree".into(), "dev".into()]], flags, advised].concat().concat();
        if !self.command.is_empty() {
            words.push("--".into());
            words.extend(self.command.iter().cloned());
        }
        join(&words)
    }
}

/// Quotes words for a shell.
pub(super) fn join(words: &[String]) -> Option<String> {
    shlex::try_join(words.iter().map(String::as_str)).ok()
}

fn group(words: Vec<String>) -> Vec<Flag> {
    let mut flags: Vec<Flag> = Vec::new();
    for word in words {
        let assignment = word.split_once('=').filter(|_| word.starts_with("--"));
        match (assignment, flags.last_mut()) {
            (Some((name, value)), _) => flags.push(vec![name.into(), value.into()]),
            (None, Some(last)) if !word.starts_with('-') || word == "-" => last.push(word),
            (None, _) => flags.push(vec![word]),
        }
    }
    flags
}

#[cfg(test)]
mod tests {
    use super::*;

    fn corrected(run: &str, advice: &str) -> Option<String> {
        let chosen = ["--replicate".into(), "POST /".into()];
        let line = CommandLine::new(shlex::split(run).unwrap(), 2, &chosen);
        line.with(group(shlex::split(advice).unwrap()))
    }

    #[test]
    fn advice_is_merged_into_the_flags_of_the_run() {
        let run = "/bin/decree dev --reset --deterministic=node --store-header Cookie -- python 'my app.py'";
        assert_eq!(
            corrected(run, "--reset --deterministic python --replicate 'GET /login'").unwrap(),
            "decree dev --replicate 'POST /' --store-header Cookie --deterministic python --replicate 'GET /login' \
             --reset -- python 'my app.py'"
        );
        assert_eq!(corrected(run, "--store-header Cookie --reset"), None);
        assert_eq!(
            corrected("decree dev node dev", "--first-pod").unwrap(),
            "decree dev --replicate 'POST /' --first-pod -- node dev"
        );
    }

    #[test]
    fn flags_that_conflict_with_a_reset_are_not_repeated() {
        assert_eq!(
            corrected("decree dev --skip 7 --replay --accept-replay=9 node app", "--first-pod --reset")
                .unwrap(),
            "decree dev --replicate 'POST /' --first-pod --reset -- node app"
        );
    }
}
