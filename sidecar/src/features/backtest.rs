//! Writes each command's outcome to a file for `decree replay`, because the journal keeps only the latest ones.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use decree_wire::command::Command;
use decree_wire::document::backtest::{ABORTED_BODY, Backtest, CommandOutcome, WholeOutcome};
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::settings::{ClassSettings, DigestOf};
use decree_wire::{digest_ignore, json_order};
use sha2::{Digest, Sha256};

use super::calls::CallBudget;
use crate::app::Outcome;
use crate::replica::ports::observer::Observer;
use crate::replica::{Applied, Error, Wiring};
use crate::util::readable;

/// How much of a command's body a report shows.
const EXCERPT_BYTES: usize = 200;
/// A larger body is replaced by its hash.
const MAX_BODY_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct OutcomeFile {
    backtest: Backtest,
    budget: Arc<CallBudget>,
    /// The command whose whole response `decree explain` wants, until that is written.
    whole: Option<Position>,
    file: Option<File>,
    /// A rebuild applies the entries up to here again. Their first outcomes count.
    last: Option<Position>,
}

impl OutcomeFile {
    pub(crate) fn new(backtest: Backtest, budget: Arc<CallBudget>, whole: Option<Position>) -> Self {
        Self { backtest, budget, whole, file: None, last: None }
    }

    /// Replaces the other observers. A backtest emits nothing, so its events would pile up until they stop the replica.
    pub(crate) fn attach(self, wiring: &mut Wiring) {
        wiring.observers = vec![Box::new(self)];
    }
}

impl Observer for OutcomeFile {
    fn delivering(&mut self) {
        if self.file.is_none() {
            // The first write tries again, and reports the error.
            self.file = File::create(&self.backtest.file).ok();
        }
    }

    fn applied(&mut self, applied: &Applied, _is_live: bool) -> Result<(), Error> {
        let backtest = &self.backtest;
        let entry = &applied.entry;
        let position = applied.entry.position();
        let failed = |error: io::Error| Error {
            attempt: "write",
            detail: format!("{}: {error}", backtest.file.display()),
        };
        if self.whole == Some(position) {
            write_whole(&backtest.file, applied.exchange().map(|(_, outcome)| outcome)).map_err(failed)?;
            self.whole = None;
        }
        let Body::Command(command) = entry.body() else { return Ok(()) };
        // An outcome after a refused call says nothing about the program.
        if Some(position) <= self.last || self.budget.is_exceeded() || command.is_subscription_record() {
            return Ok(());
        }
        self.last = Some(position);
        let mut line = CommandOutcome::new(position, command);
        if let Some(text) = readable::excerpt(command, EXCERPT_BYTES) {
            line.payload = text;
        }
        if let Some((_, outcome)) = applied.exchange() {
            (line.status, line.body) = compared(command, outcome, [&entry.settings.class, &backtest.class]);
        }
        let mut append = || -> io::Result<()> {
            let file = self.file.take().map_or_else(|| File::create(&backtest.file), Ok)?;
            let mut bytes = serde_json::to_vec(&line)?;
            bytes.push(b'\n');
            self.file.insert(file).write_all(&bytes)
        };
        append().map_err(failed)
    }
}

fn write_whole(outcomes: &Path, outcome: Option<&Outcome>) -> io::Result<()> {
    let whole = outcome.map(|outcome| WholeOutcome {
        status: outcome.status,
        body: outcome.body.to_vec(),
        headers: outcome.headers.iter().map(|(name, value)| (name.clone(), value.to_vec())).collect(),
        omitted_bytes: outcome.omitted.map(|omitted| omitted.bytes),
    });
    let temporary = outcomes.with_extension("new");
    fs::write(&temporary, serde_json::to_vec(&whole)?)?;
    fs::rename(temporary, WholeOutcome::file(outcomes))
}

/// The status and the body, as far as the digest covers them under both `settings`.
fn compared(command: &Command, outcome: &Outcome, settings: [&ClassSettings; 2]) -> (Option<u16>, String) {
    let coverage = settings.map(|class| class.treatment(command).digest);
    if coverage.contains(&DigestOf::None) {
        return (None, String::new());
    }
    let ignored = settings.map(|class| class.ignored_fields(command)).concat();
    let hashed = |bytes: u64, hash: &[u8]| format!("({bytes} bytes, SHA-256 {})", hex::encode(hash));
    let uncommented = outcome.without_comments();
    let outcome = uncommented.as_ref().unwrap_or(outcome);
    let body = match &outcome.omitted {
        _ if outcome.is_aborted() => ABORTED_BODY.into(),
        _ if coverage.contains(&DigestOf::Status) || outcome.is_stopped_stream() => String::new(),
        // The hash of such a body includes the ignored fields.
        Some(_) if !ignored.is_empty() => String::new(),
        Some(omitted) => hashed(omitted.bytes, &omitted.sha256),
        None => {
            let body = digest_ignore::remove(&outcome.body, &ignored);
            match std::str::from_utf8(&body) {
                Ok(text) if text.len() <= MAX_BODY_BYTES => text.to_owned(),
                _ => {
                    let body = json_order::sorted(&body).unwrap_or_else(|| body.to_vec());
                    hashed(body.len() as u64, &Sha256::digest(&body))
                }
            }
        }
    };
    (Some(outcome.status), body)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(body: String, digest: DigestOf) -> (Option<u16>, String) {
        let outcome = Outcome { status: 200, headers: Vec::new(), body: body.into(), omitted: None };
        let with_digest = ClassSettings { digest, ..ClassSettings::default() };
        compared(&Command::default(), &outcome, [&ClassSettings::default(), &with_digest])
    }

    #[test]
    fn only_what_both_digests_cover_is_kept() {
        assert_eq!(compare("a".into(), DigestOf::Outcome), (Some(200), "a".into()));
        assert_eq!(compare("a".into(), DigestOf::Status), (Some(200), String::new()));
        assert_eq!(compare("a".into(), DigestOf::None), (None, String::new()));
    }

    #[test]
    fn large_bodies_stay_comparable_by_their_hashes() {
        let [(_, one), (_, other)] =
            ["1", "2"].map(|end| compare("x".repeat(MAX_BODY_BYTES) + end, DigestOf::Outcome));
        assert!(one != other && one.starts_with("(65537 bytes, SHA-256 "), "{one}");
    }
}
