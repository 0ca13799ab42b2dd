//! The ordered key-value store under the journal.

use std::any::Any;
use std::fmt;
use std::ops::{Bound, RangeBounds};

use decree_wire::position::Position;
pub(crate) use fjall::Slice;

use super::error::Error;

/// One of the journal's key spaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Table {
    /// Singleton rows, such as the checkpoint and the settings.
    State,
    /// SHA-256 of an identity → position and fingerprint.
    Identities,
    /// Position → SHA-256 of the identity, for expiring identities in order. If snapshots consist of commands, or the
    /// response was a stopped stream, one more byte has the delivery flags.
    Positions,
    /// Position → result of the command.
    Results,
}

/// The key of a position. Keys sort like positions.
pub(crate) fn key(position: Position) -> [u8; 8] {
    position.0.to_be_bytes()
}

/// Changes that are committed atomically. No row may occur twice.
#[derive(Debug, Default)]
pub(crate) struct Batch(pub(crate) Vec<(Table, Slice, Option<Slice>)>);

impl Batch {
    pub(crate) fn insert(&mut self, table: Table, key: impl Into<Slice>, value: impl Into<Slice>) {
        self.0.push((table, key.into(), Some(value.into())));
    }

    pub(crate) fn remove(&mut self, table: Table, key: impl Into<Slice>) {
        self.0.push((table, key.into(), None));
    }
}

/// Keys and values, in the order of the keys.
pub(crate) type Scan<'a, K = Slice> = Box<dyn DoubleEndedIterator<Item = Result<(K, Slice), Error>> + 'a>;

/// Read access to the tables.
pub(crate) trait Rows: Send + Sync + fmt::Debug {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Slice>, Error>;

    fn range(&self, table: Table, bounds: (Bound<[u8; 8]>, Bound<[u8; 8]>)) -> Scan<'_>;
}

/// The rows of a table whose keys are positions.
pub(crate) fn scan(
    rows: &dyn Rows,
    table: Table,
    positions: impl RangeBounds<Position>,
) -> Scan<'_, Position> {
    let bounds = (positions.start_bound().cloned().map(key), positions.end_bound().cloned().map(key));
    Box::new(rows.range(table, bounds).map(|row| row.and_then(|(key, value)| Ok((position(&key)?, value)))))
}

pub(crate) fn position(key: &[u8]) -> Result<Position, Error> {
    key.try_into().map(|bytes| Position(u64::from_be_bytes(bytes))).map_err(|_| Error::corrupt("a position"))
}

/// A store whose commits survive the process, but not a reboot.
pub(crate) trait Storage: Rows + Any {
    fn commit(&self, batch: Batch) -> Result<(), Error>;

    /// Adds rows in ascending order of their keys, faster than batches do. Only safe in a new store.
    fn ingest(&self, table: Table, rows: &mut dyn Iterator<Item = (Slice, Slice)>) -> Result<(), Error>;

    /// A consistent view, which later commits do not change.
    fn freeze(&self) -> Box<dyn Rows>;
}
