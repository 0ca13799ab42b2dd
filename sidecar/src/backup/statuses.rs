//! Collects the statuses that an export's history records hold.

use std::collections::{BTreeMap, BTreeSet};

use decree_wire::entry::Entry;
use decree_wire::position::Position;

use crate::protocol::note::{Content, HistoryRecord, Note};

/// The status with which each class first responded to each command. Its size grows with the changes of status.
#[derive(Debug, Default)]
pub struct RecordedStatuses(BTreeMap<String, ClassStatuses>);

#[derive(Debug, Default)]
struct ClassStatuses {
    /// By its first position, the position after each run and its status. Runs do not overlap.
    runs: BTreeMap<Position, (Position, u16)>,
    corrections: BTreeMap<Position, u16>,
    /// The attempts that were aborted, by command and status. Two of them make the abort the outcome.
    aborts: BTreeMap<(Position, u16), BTreeSet<String>>,
}

impl RecordedStatuses {
    /// Adds the entry, if it is a history record or reports an aborted response.
    pub fn observe(&mut self, entry: &Entry) {
        if let Some(note) = Note::of_any_class(&entry.body) {
            self.add(note);
        }
    }

    pub(crate) fn add(&mut self, Note { class, content, .. }: Note) {
        let class = self.0.entry(class).or_default();
        match content {
            Content::History(record) => class.add(&record),
            Content::Aborted { position, status, attempt } if class.get(position).is_none() => {
                class.aborts.entry((position, status)).or_default().insert(attempt);
            }
            _ => {}
        }
    }

    /// Whether `class` aborted its response to the command at `position`, after sending the recorded status.
    pub fn is_aborted(&self, class: &str, position: Position) -> bool {
        let attempts =
            self.0.get(class).and_then(|class| class.aborts.get(&(position, class.get(position)?)));
        attempts.is_some_and(|attempts| attempts.len() > 1)
    }

    /// The recorded status of the command at `position`, if `class` has one that may be compared.
    pub fn get(&self, class: &str, position: Position) -> Option<u16> {
        self.0.get(class)?.get(position)
    }
}

impl ClassStatuses {
    fn add(&mut self, record: &HistoryRecord) {
        for (first, end, status) in record.runs().filter(|(.., status)| *status != 0) {
            self.fill(first, end, status);
        }
        for (position, status) in record.corrections.iter().filter(|(_, status)| *status != 0) {
            let known = self.corrections.entry(*position).or_insert(*status);
            // If clients saw both results, the success counts.
            if !(200..400).contains(&*known) {
                *known = *status;
            }
        }
    }

    /// Sets the status of the positions that have none yet, because the first record counts.
    fn fill(&mut self, first: Position, end: Position, status: u16) {
        let before = self.runs.range(..=first).next_back();
        let mut next = before.map_or(first, |(_, (end, _))| first.max(*end));
        while next < end {
            let known = self.runs.range(next..end).next();
            let (stop, resume) = known.map_or((end, end), |(first, (end, _))| (*first, *end));
            if next < stop {
                self.runs.insert(next, (stop, status));
            }
            next = resume;
        }
    }

    fn get(&self, position: Position) -> Option<u16> {
        let run = self.runs.range(..=position).next_back().filter(|(_, (end, _))| position < *end);
        self.corrections.get(&position).or(run.map(|(_, (_, status))| status)).copied()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_first_record_counts_unless_it_is_corrected() {
        let mut class = ClassStatuses::default();
        for record in [
            json!({"statuses": [[2, 200], [3, 0], [4, 500], [6, 0]], "last": 6}),
            json!({"statuses": [[1, 201]], "last": 4}),
            json!({"corrections": [[5, 204], [5, 409]]}),
        ] {
            class.add(&serde_json::from_value(record).unwrap());
        }
        let statuses: Vec<_> = (0..8).map(|position| class.get(Position(position)).unwrap_or(0)).collect();
        assert_eq!(statuses, [0, 201, 200, 201, 500, 204, 0, 0]);
    }

    #[test]
    fn an_early_status_says_nothing_about_other_commands() {
        let mut class = ClassStatuses::default();
        class.add(&serde_json::from_value(json!({"corrections": [[2, 201], [3, 0]]})).unwrap());
        assert_eq!([1, 2, 3].map(|position| class.get(Position(position))), [None, Some(201), None]);
    }
}
