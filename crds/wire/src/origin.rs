//! What an imported engine inherits from the engines that ordered its earlier entries.
//!
//! ```text
//!   position   0 ······· 700 701 ······ 100000 ··· 100012 100013 ···
//!              imported      └────────── gap ───────────┘ this engine's commands
//! ```
//!
//! An imported engine must make the same decisions as the original, although it has another log. Random seeds derive
//! from the first log's incarnation, and command IDs are scoped by the first engine's name. Replicas therefore carry
//! both, and the skips, forward from the imported settings into their journals and snapshots.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::ancestor::Ancestor;
use crate::position::{EngineName, Position};

/// The origin of imported entries. The sidecars add it to the imported settings, and later settings keep it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Origin {
    /// The first engine of this history. It stays the default source of commands, so that retries are deduplicated.
    pub engine: EngineName,
    /// The epochs in which the imported entries were ordered, oldest first. Seeds and entropy derive from them.
    pub epochs: Vec<Ancestor>,
    /// For each import, the positions from the end of the export until the import was complete, oldest first. A command
    /// there is void, and the deduplication window does not count them.
    pub gaps: Vec<Range<Position>>,
    /// The imported commands that were skipped.
    pub skipped: Vec<Position>,
    /// A replay may differ from the imported history up to this position.
    pub accepted_replay: Option<Position>,
}

impl Origin {
    /// The origin of a history that began in `engine`, before anything was imported.
    pub fn new(engine: EngineName) -> Self {
        Self { engine, epochs: Vec::new(), gaps: Vec::new(), skipped: Vec::new(), accepted_replay: None }
    }

    /// Adds the gap of an import. It replaces whatever lay after the end of the export.
    pub fn add_gap(&mut self, gap: Range<Position>) {
        self.skipped.retain(|position| *position < gap.start);
        self.accepted_replay = self.accepted_replay.map(|accepted| accepted.min(gap.start));
        self.gaps.retain(|earlier| earlier.start < gap.start);
        for earlier in &mut self.gaps {
            earlier.end = earlier.end.min(gap.start);
        }
        self.gaps.push(gap);
    }

    /// Returns whether `position` lies in a gap.
    pub fn is_in_gap(&self, position: Position) -> bool {
        self.gaps.iter().any(|gap| gap.contains(&position))
    }

    /// The position `count` positions before `position`, not counting the gaps.
    pub(crate) fn count_back(&self, position: Position, count: u64) -> Position {
        let mut start = position.0.saturating_sub(count);
        for gap in self.gaps.iter().rev() {
            let end = gap.end.min(position).0;
            if start < end {
                start = start.saturating_sub(end.saturating_sub(gap.start.0));
            }
        }
        Position(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(gaps: &[Range<u64>]) -> Origin {
        let mut origin = Origin::new(EngineName { namespace: "n".into(), name: "e".into() });
        for gap in gaps {
            origin.add_gap(Position(gap.start)..Position(gap.end));
        }
        origin
    }

    #[test]
    fn counting_back_passes_the_same_number_of_positions_outside_the_gaps() {
        let origin = origin(&[10..100, 105..200]);
        for (position, count) in (0..230).flat_map(|position| (1..40).map(move |count| (position, count))) {
            let start = origin.count_back(Position(position), count).0;
            let counted = (start..position).filter(|at| !origin.is_in_gap(Position(*at))).count() as u64;
            assert!(counted == count || counted < count && start == 0, "{count} before {position}: {start}");
        }
    }

    #[test]
    fn an_export_that_ends_before_an_earlier_gap_drops_it() {
        let gaps = |origin: Origin| origin.gaps.iter().map(|gap| gap.start.0..gap.end.0).collect::<Vec<_>>();
        assert_eq!(gaps(origin(&[10..100, 105..200, 50..300])), [10..50, 50..300]);
    }
}
