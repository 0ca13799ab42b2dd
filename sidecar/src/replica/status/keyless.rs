//! The commands that ran alone in a class with keys.

use std::collections::BTreeMap;

use decree_wire::key::NoKey;
use decree_wire::position::Position;

/// There is at most one row for each reason and rule.
pub(crate) type KeylessCommands = BTreeMap<NoKey, Occurrences>;

/// The commands that had no key for the same reason, under the same rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Occurrences {
    pub(crate) count: u64,
    pub(crate) latest: Position,
}
