//! Counts the entries of recorded calls in the deduplication window, which grows by their number. No I/O.
//!
//! A streamed answer can take an entry for each token, and would otherwise push identities out of the window within
//! minutes. The entries are counted in a few segments, so the window can be a little longer than it has to be.
//! The notes that reads cause count in the same way.

use std::sync::Arc;

use decree_wire::position::Position;
use decree_wire::settings::Settings;
use serde::{Deserialize, Serialize};

/// The number of segments that cover a window.
const SEGMENTS: u64 = 16;

/// Checkpoints and snapshots store this, so the fields are a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Segment {
    first: Position,
    last: Position,
    count: u64,
}

/// Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CallEntries {
    /// The oldest first.
    earlier: Arc<Vec<Segment>>,
    newest: Option<Segment>,
}

impl CallEntries {
    pub(crate) fn is_empty(&self) -> bool {
        self.newest.is_none()
    }

    pub(crate) fn count(&self) -> u64 {
        self.earlier.iter().chain(&self.newest).map(|segment| segment.count).sum()
    }

    /// Takes the entry at `position`, and returns the start of the window after it.
    pub(crate) fn advance(&mut self, position: Position, is_call: bool, settings: &Settings) -> Position {
        if is_call {
            self.add(position, settings.dedup.window / SEGMENTS);
        }
        while let Some(oldest) = self.earlier.first().or(self.newest.as_ref())
            && settings.window_start(position, self.count() - oldest.count) > oldest.last
        {
            match self.earlier.is_empty() {
                true => self.newest = None,
                false => _ = Arc::make_mut(&mut self.earlier).remove(0),
            }
        }
        settings.window_start(position, self.count())
    }

    /// A segment has at most `length` other entries.
    fn add(&mut self, position: Position, length: u64) {
        match &mut self.newest {
            Some(newest) if position.0.saturating_sub(newest.first.0 + newest.count) <= length => {
                newest.last = position;
                newest.count += 1;
            }
            newest => {
                let full = newest.replace(Segment { first: position, last: position, count: 1 });
                Arc::make_mut(&mut self.earlier).extend(full);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_holds_its_number_of_other_entries_and_few_more() {
        let mut settings = Settings::default();
        settings.dedup.window = 160;
        let mut entries = CallEntries::default();
        let mut others = Vec::new();
        for position in (0..60_000).map(Position) {
            let is_call = position.0 < 50_000 && position.0 % (position.0 / 500 + 1) != 0;
            let start = entries.advance(position, is_call, &settings);
            let held = others.len() - others.partition_point(|other| *other < start);
            assert!((others.len().min(159)..=172).contains(&held), "{held} at {position}");
            assert!(entries.earlier.len() <= 17);
            others.extend((!is_call).then_some(position));
        }
        assert!(entries.is_empty());
    }
}
