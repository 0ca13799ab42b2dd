//! Log epochs, and the mapping between Raft indexes and positions across them.
//!
//! Recovering from a lost quorum starts a new epoch. Raft indexes stay contiguous, but positions jump ahead
//! so that none is reused.
//!
//! ```text
//!   index      0 ········ 70 71 ········ 90 91 ···            a log that was recovered twice
//!   position   0 ········ 70 65700 ··· 65719 131300 ···       first, second and current epoch
//! ```

use serde::{Deserialize, Serialize};

use crate::position::{Incarnation, Position};

/// Gap between the last known position and the first position of a new epoch, to cover positions that were
/// assigned but never observed. Small compared with the deduplication window, which is measured in positions.
pub const MARGIN: u64 = 65_536;

/// Gap used instead of [`MARGIN`] when no entries survive, so that there is no deduplication window to
/// preserve. Larger than anything a group could order while no operator observes it. About 8,000 such gaps
/// fit below 2^53, the limit for exact integers in JSON parsers.
pub const WIDE_MARGIN: u64 = 1 << 40;

/// A previous epoch of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ancestor {
    /// Epoch ID.
    pub incarnation: Incarnation,
    /// Position of Raft index 0 in that epoch.
    pub base: Position,
    /// Last position of that epoch that the current log retains, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fork: Option<Position>,
}

impl Ancestor {
    /// Last Raft index of this epoch that the current log retains.
    fn end(&self) -> Option<u64> {
        Some(self.fork?.0.saturating_sub(self.base.0))
    }
}

/// Converts a Raft index to a position. `ancestors` is ordered oldest first.
pub fn position(base: Position, ancestors: &[Ancestor], index: u64) -> Position {
    let epoch = ancestors.iter().find(|ancestor| ancestor.end().is_some_and(|end| index <= end));
    Position(epoch.map_or(base, |epoch| epoch.base).0.saturating_add(index))
}

/// Converts a position to a Raft index. A position in a gap maps to the next assigned index.
pub fn index(base: Position, ancestors: &[Ancestor], position: Position) -> u64 {
    let mut first = 0;
    for (ancestor, end) in ancestors.iter().filter_map(|ancestor| Some((ancestor, ancestor.end()?))) {
        if ancestor.fork.is_some_and(|fork| position <= fork) {
            return position.0.saturating_sub(ancestor.base.0).max(first);
        }
        first = end + 1;
    }
    position.0.saturating_sub(base.0).max(first)
}

/// Returns the epoch in which `position` was assigned: `current` or an ancestor.
pub fn epoch_at<'a>(
    current: &'a Incarnation,
    ancestors: &'a [Ancestor],
    position: Position,
) -> &'a Incarnation {
    let contains = |ancestor: &&Ancestor| ancestor.fork.is_some_and(|fork| position <= fork);
    ancestors.iter().find(contains).map_or(current, |ancestor| &ancestor.incarnation)
}

/// Returns the last Raft index and position inherited from previous epochs, if any. A log that ends at both
/// is the log that the current epoch started from.
pub fn last(ancestors: &[Ancestor]) -> Option<(u64, Position)> {
    ancestors.iter().filter_map(|ancestor| Some((ancestor.end()?, ancestor.fork?))).max()
}

/// Returns the first Raft index after all inherited entries.
pub fn first(ancestors: &[Ancestor]) -> u64 {
    last(ancestors).map_or(0, |(end, _)| end + 1)
}

/// Returns the position after which a new epoch may assign positions, given that all up to `known` may be in
/// use.
pub fn add_margin(known: Position, ancestors: &[Ancestor]) -> Position {
    let margin = if last(ancestors).is_some() { MARGIN } else { WIDE_MARGIN };
    Position(known.0.saturating_add(margin))
}

/// Computes the ancestors of a new epoch that inherits a member's log.
///
/// That log belongs to epoch `source`, one of `epochs`, and ends at Raft index `last` inclusive. If `last` is
/// `None`, nothing is inherited.
pub fn forked(epochs: &[Ancestor], source: &Incarnation, last: Option<u64>) -> Vec<Ancestor> {
    let mut first = 0;
    let mut past_source = false;
    let mut forked = Vec::new();
    for epoch in epochs {
        let is_source = epoch.incarnation == *source;
        let end = if is_source { last } else { epoch.end().zip(last).map(|(end, last)| end.min(last)) };
        let end = end.filter(|end| !past_source && *end >= first);
        first = end.map_or(first, |end| end + 1);
        past_source |= is_source;
        let fork = end.map(|end| Position(epoch.base.0.saturating_add(end)));
        forked.push(Ancestor { fork, ..epoch.clone() });
    }
    forked
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epoch(name: &str, base: u64, fork: Option<u64>) -> Ancestor {
        Ancestor { incarnation: Incarnation(name.into()), base: Position(base), fork: fork.map(Position) }
    }

    fn epochs() -> [Ancestor; 3] {
        [epoch("a", 0, Some(70)), epoch("lost", 500, None), epoch("b", 65_629, Some(65_719))]
    }

    #[test]
    fn indexes_and_positions_convert_both_ways_across_epochs() {
        let base = Position(131_209);
        let epochs = epochs();
        for (raft_index, expected) in
            [(0, 0), (70, 70), (71, 65_700), (90, 65_719), (91, 131_300), (99, 131_308)]
        {
            assert_eq!(position(base, &epochs, raft_index), Position(expected), "{raft_index}");
            assert_eq!(index(base, &epochs, Position(expected)), raft_index, "{expected}");
        }
        for (in_gap, next) in [(71, 71), (700, 71), (65_699, 71), (65_720, 91), (131_299, 91)] {
            assert_eq!(index(base, &epochs, Position(in_gap)), next, "{in_gap}");
        }
        let current = Incarnation("own".into());
        for (at, name) in [(0, "a"), (70, "a"), (71, "b"), (65_719, "b"), (65_720, "own")] {
            assert_eq!(epoch_at(&current, &epochs, Position(at)).0, name, "{at}");
        }
    }

    #[test]
    fn positions_grow_with_indexes() {
        let base = Position(131_209);
        let epochs = epochs();
        let all: Vec<_> = (0..200).map(|index| position(base, &epochs, index)).collect();
        assert!(all.windows(2).all(|pair| pair[0] < pair[1]));
        let without = (position(Position(7), &[], 3), index(Position(7), &[], Position(2)));
        assert_eq!(without, (Position(10), 0));
    }

    #[test]
    fn a_fork_drops_the_entries_after_its_last_index() {
        let all = [epoch("a", 0, Some(70)), epoch("b", 65_629, Some(65_719)), epoch("c", 131_209, None)];
        let forks = |source: &str, last| {
            let forked = forked(&all, &Incarnation(source.into()), last);
            forked.into_iter().map(|epoch| epoch.fork.map(|fork| fork.0)).collect::<Vec<_>>()
        };
        assert_eq!(forks("c", Some(95)), [Some(70), Some(65_719), Some(131_304)]);
        assert_eq!(forks("c", Some(80)), [Some(70), Some(65_709), None], "a lagging learner");
        assert_eq!(forks("c", Some(10)), [Some(10), None, None]);
        assert_eq!(
            forks("b", Some(99)),
            [Some(70), Some(65_728), None],
            "a log with entries that the earlier recovery dropped"
        );
        assert_eq!(forks("a", Some(75)), [Some(75), None, None]);
        assert_eq!(forks("c", None), [None, None, None]);
        for (source, last, at) in [("c", 95, 131_304), ("c", 80, 65_709), ("c", 10, 10), ("b", 99, 65_728)] {
            let forked = forked(&all, &Incarnation(source.into()), Some(last));
            assert_eq!(super::last(&forked), Some((last, Position(at))), "{source} {last}");
        }
        assert_eq!(super::last(&forked(&all, &Incarnation("c".into()), None)), None);
    }
}
