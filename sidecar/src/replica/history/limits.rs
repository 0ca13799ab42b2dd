//! Limits on the history in memory and on its records.

/// A command is not checked if this many more are applied before its record is read.
pub(super) const MAX_COMMANDS: usize = 1 << 17;
/// Limit on the runs and on the corrections in a record, and on the descriptions in memory.
pub(super) const MAX_ITEMS: usize = 2048;
