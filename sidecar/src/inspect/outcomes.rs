//! Collects the history records that follow commands, and derives each class's outcome from them.

use std::collections::BTreeMap;

use decree_wire::entry::Entry;
use decree_wire::position::Position;

use super::decide::Verdict;
use super::query::{Error, RowOutcome};
use super::scan::Scan;
use super::story::CommandResult;
use crate::backup::RecordedStatuses;
use crate::protocol::note::{Content, Note};

#[derive(Default)]
pub(super) struct Outcomes {
    pub(super) statuses: RecordedStatuses,
    /// For each class, the last command whose record is still to come.
    awaited: BTreeMap<String, Position>,
    /// For each class, the digests by position and number of skips. `None` where they differ.
    digests: BTreeMap<String, BTreeMap<(Position, usize), Option<u32>>>,
}

impl Outcomes {
    pub(super) fn await_record(&mut self, verdict: &Verdict, position: Position) {
        if verdict.result == CommandResult::Ordered {
            self.awaited.insert(verdict.class.clone(), position);
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.awaited.is_empty()
    }

    pub(super) fn observe(&mut self, entry: &Entry) {
        let Some(note) = Note::of_any_class(&entry.body) else { return };
        if let Content::History(record) = &note.content {
            self.awaited.retain(|class, last| {
                *class != note.class || record.first().is_none() || record.last < *last
            });
            if let Some(digest) = record.digest {
                let digests = self.digests.entry(note.class.clone()).or_default();
                digests
                    .entry((record.last, record.skips))
                    .or_insert(Some(digest))
                    .take_if(|first| *first != digest);
            }
        }
        self.statuses.add(note);
    }

    /// The first position from `position` on at which the class compared digests, if they differed.
    pub(super) fn dispute(&self, class: &str, position: Position) -> Option<Position> {
        let ((at, _), digest) = self.digests.get(class)?.range((position, 0)..).next()?;
        digest.is_none().then_some(*at)
    }

    /// `is_cut` says that the scan ended before the log did.
    pub(super) fn resolve(
        &self,
        scan: &Scan<'_>,
        verdict: Verdict,
        position: Position,
        is_cut: bool,
    ) -> Result<RowOutcome, Error> {
        let Verdict { class, result, mut is_first } = verdict;
        if result != CommandResult::Ordered {
            return Ok(RowOutcome { class, result, status: None, aborted: false });
        }
        // A record's runs also span the duplicates between its commands, so a status alone proves no delivery.
        let mut status = self.statuses.get(&class, position);
        if (status.is_none() || !is_first) && scan.facts.class.as_ref() == Some(&class) {
            let own_status = scan.source.status(position)?;
            status = status.or(own_status);
            is_first |= own_status.is_some();
        }
        let result = match status {
            Some(_) if is_first => CommandResult::Applied,
            Some(_) => CommandResult::Unverified,
            None if is_cut && self.awaited.contains_key(&class) => CommandResult::Unknown,
            None => CommandResult::Ordered,
        };
        let aborted = self.statuses.is_aborted(&class, position);
        Ok(RowOutcome { class, result, status, aborted })
    }
}
