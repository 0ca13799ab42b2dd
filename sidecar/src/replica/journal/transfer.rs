//! Copies the deduplication window and the outcomes between the journal and a snapshot.
//!
//! ```text
//!   window record  = position u64 · fingerprint · identity hash · delivery flags, if recorded
//!   outcome record = position u64 · encoded result
//! ```

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use decree_wire::position::Position;

use super::storage::{Batch, Rows, Table, key, scan};
use super::{
    ATTEMPTS, Error, Journal, RESTORING, SCHEDULES, SETTINGS, TOTALS, identity_hash, put, put_checkpoint,
};
use crate::app::instance::InstanceId;
use crate::replica::schema::{ApplyResult, Attempts, Checkpoint, DeliveryFlags};
use crate::replica::snapshot::Values;
use crate::snapshot::capture::RecordVisitor;
use crate::snapshot::error::Error as SnapshotError;
use crate::snapshot::part::{PartReader, PartWriter};

/// The length of a row in `identities`, which is the start of a window record.
const IDENTITY_ROW: usize = 40;
/// The approximate size of one batch of imported rows.
const BATCH_BYTES: usize = 256 << 10;

/// A consistent view of the journal, which later writes do not change.
#[derive(Debug)]
pub(in super::super) struct FrozenJournal(Box<dyn Rows>);

impl FrozenJournal {
    pub(in super::super) fn window(
        &self,
        range: RangeInclusive<Position>,
        visit: RecordVisitor<'_>,
    ) -> Result<(), SnapshotError> {
        for row in scan(&*self.0, Table::Positions, range) {
            let (position, row) = row?;
            let identity = self.0.get(Table::Identities, identity_hash(&row)?)?;
            let identity = identity.filter(|identity| identity.starts_with(&key(position)));
            visit(position, &[&*identity.ok_or_else(|| Error::corrupt("an identity"))?, &*row].concat())?;
        }
        Ok(())
    }

    /// Writes the results from `from` to `last`, and every earlier skip.
    pub(in super::super) fn outcomes(
        &self,
        from: Position,
        last: Position,
        out: &mut PartWriter,
    ) -> Result<(), SnapshotError> {
        for row in scan(&*self.0, Table::Results, ..=last) {
            let (position, result) = row?;
            if position >= from || ApplyResult::is_permanent(&result) {
                out.record(&[&key(position), &result])?;
            }
        }
        Ok(())
    }

    /// Returns `None` if the command at `position` was not delivered.
    pub(in super::super) fn delivered(&self, position: Position) -> Result<Option<PastDelivery>, Error> {
        let Some(row) = self.0.get(Table::Positions, &key(position))? else { return Ok(None) };
        let flags = row.get(32).copied().map(DeliveryFlags);
        let mut delivery = PastDelivery {
            succeeded: flags.and_then(DeliveryFlags::succeeded),
            is_stopped_stream: flags.is_some_and(DeliveryFlags::is_stopped_stream),
        };
        if delivery.succeeded != Some(true) {
            let result = self.0.get(Table::Results, &key(position))?;
            match result.and_then(|result| ApplyResult::decode(Bytes::copy_from_slice(&result))) {
                Some(ApplyResult::Skipped) => return Ok(None),
                // Without flags, a failure may have been the response to a redelivery.
                Some(result) if result.succeeded() => delivery.succeeded = Some(true),
                Some(_) | None => {}
            }
        }
        Ok(Some(delivery))
    }
}

/// What the journal knows about a command that was delivered.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct PastDelivery {
    /// Whether the status was 2xx, if that is known.
    pub(in super::super) succeeded: Option<bool>,
    pub(in super::super) is_stopped_stream: bool,
}

impl Journal {
    pub(in super::super) fn freeze(&self) -> FrozenJournal {
        FrozenJournal(self.storage.freeze())
    }

    /// Records that `instance` holds part of a snapshot. Its state is unknown if the restore is interrupted.
    pub(in super::super) fn begin_restore(&self, instance: &InstanceId) -> Result<(), Error> {
        self.write(|batch| put(batch, RESTORING, instance))
    }

    /// Atomically adopts a snapshot whose rows have been imported.
    pub(in super::super) fn finish_restore(
        &self,
        checkpoint: &mut Checkpoint,
        values: &Values,
        attempts: &Attempts,
    ) -> Result<(), Error> {
        checkpoint.ended = self.intents.number();
        self.write(|batch| {
            batch.remove(Table::State, RESTORING);
            put_checkpoint(batch, checkpoint)?;
            put(batch, SETTINGS, &values.settings)?;
            put(batch, TOTALS, &values.totals)?;
            put(batch, SCHEDULES, &values.schedules)?;
            put(batch, ATTEMPTS, attempts)
        })
    }

    /// Imports a snapshot's rows. They are invisible until [`Journal::finish_restore`]. Blocks.
    pub(in super::super) fn import(
        &self,
        values: &Values,
        window: impl Iterator<Item = std::io::Result<PartReader>>,
        mut outcomes: PartReader,
    ) -> Result<(), SnapshotError> {
        let pristine = self.pristine.swap(false, Ordering::Relaxed);
        let mut writer = RowWriter { journal: self, batch: Batch::default(), bytes: 0 };
        self.remove_expired(values, &mut writer)?;
        let recurred = self.identities_after(values.last.position)?;
        for segment in window {
            let (mut segment, mut records) = (segment?, Vec::new());
            while let Some(bytes) = segment.record()? {
                let record = WindowRecord::parse(&bytes)?;
                records.extend((record.position() >= values.floor).then_some(record));
            }
            match pristine {
                true => self.ingest(records)?,
                false => records.iter().try_for_each(|record| self.insert(record, &recurred, &mut writer))?,
            }
        }
        while let Some(record) = outcomes.record()? {
            let (key, result) = record.split_at_checked(8).ok_or_else(|| Error::corrupt("an outcome"))?;
            writer.batch.insert(Table::Results, key, result);
            writer.added(record.len())?;
        }
        Ok(writer.flush()?)
    }

    /// Deletes the rows of an earlier application instance that the snapshot's replica had already expired.
    fn remove_expired(&self, values: &Values, writer: &mut RowWriter<'_>) -> Result<(), Error> {
        for row in self.scan(Table::Positions, ..values.floor) {
            let (position, row) = row?;
            self.remove_from_window(&mut writer.batch, position, &row)?;
            writer.added(IDENTITY_ROW)?;
        }
        for row in self.scan(Table::Results, ..values.kept.from) {
            let (position, result) = row?;
            if !ApplyResult::is_permanent(&result) {
                writer.batch.remove(Table::Results, key(position));
                writer.added(IDENTITY_ROW)?;
            }
        }
        writer.flush()
    }

    /// Hash prefixes of the identities that an earlier instance recorded after `position`. One of them may have
    /// recurred there, which overwrote the row that the snapshot needs.
    fn identities_after(&self, position: Position) -> Result<HashSet<u64>, Error> {
        self.scan(Table::Positions, position.next()..)
            .map(|row| Ok(prefix(identity_hash(&row?.1)?)))
            .collect()
    }

    /// Several times faster than batches, but only safe in a new journal.
    fn ingest(&self, mut records: Vec<WindowRecord>) -> Result<(), Error> {
        records.iter().for_each(|record| self.filter.insert(&record.hash, record.position()));
        // Identities go first, because a row in `positions` is taken to mean that both exist.
        records.sort_unstable_by_key(|record| record.hash);
        ensure_ascending(records.iter().map(|record| &record.hash), "an identity")?;
        let mut rows = records.iter().map(|record| (record.hash.into(), record.identity.into()));
        self.storage.ingest(Table::Identities, &mut rows)?;
        records.sort_unstable_by_key(WindowRecord::position);
        ensure_ascending(records.iter().map(WindowRecord::position), "a position")?;
        let mut rows =
            records.iter().map(|record| (key(record.position()).into(), record.position_row().into()));
        self.storage.ingest(Table::Positions, &mut rows)
    }

    fn insert(
        &self,
        record: &WindowRecord,
        recurred: &HashSet<u64>,
        writer: &mut RowWriter<'_>,
    ) -> Result<(), Error> {
        // A row can outlive its filter, which is dropped as soon as the window has passed it.
        self.filter.insert(&record.hash, record.position());
        let (key, row) = (key(record.position()), record.position_row());
        let is_present = self.storage.get(Table::Positions, &key)?.is_some_and(|own| *own == *row);
        if is_present && !recurred.contains(&prefix(&record.hash)) {
            return Ok(());
        }
        writer.batch.insert(Table::Identities, record.hash, record.identity);
        writer.batch.insert(Table::Positions, key, row);
        writer.added(4 * IDENTITY_ROW)
    }
}

/// Fails if the sorted `keys` contain a duplicate, on which fjall's ingestion would panic.
fn ensure_ascending<K: Ord>(keys: impl Iterator<Item = K>, what: &str) -> Result<(), Error> {
    match keys.is_sorted_by(|a, b| a < b) {
        true => Ok(()),
        false => Err(Error { attempt: "write", detail: format!("the snapshot lists {what} twice") }),
    }
}

fn prefix(hash: &[u8; 32]) -> u64 {
    hash.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

struct WindowRecord {
    identity: [u8; IDENTITY_ROW],
    hash: [u8; 32],
    flag: Option<u8>,
}

impl WindowRecord {
    fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let (identity, rest) = bytes.split_first_chunk().ok_or_else(|| Error::corrupt("an identity"))?;
        Ok(Self { identity: *identity, hash: *identity_hash(rest)?, flag: rest.get(32).copied() })
    }

    fn position(&self) -> Position {
        Position(self.identity.first_chunk().copied().map_or(0, u64::from_be_bytes))
    }

    fn position_row(&self) -> Vec<u8> {
        [&self.hash[..], self.flag.as_slice()].concat()
    }
}

/// Commits rows in batches of bounded size.
struct RowWriter<'a> {
    journal: &'a Journal,
    batch: Batch,
    bytes: usize,
}

impl RowWriter<'_> {
    fn added(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes;
        if self.bytes >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), Error> {
        self.bytes = 0;
        self.journal.storage.commit(std::mem::take(&mut self.batch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::core::identity::IdentityKey;

    #[test]
    fn an_imported_identity_is_found_although_an_earlier_instance_has_left_its_rows() {
        let folder = tempfile::tempdir().unwrap();
        let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
        let record = WindowRecord::parse(&[&5_u64.to_be_bytes()[..], &[0; 32], &[7; 32]].concat()).unwrap();
        for _ in 0..2 {
            let mut writer = RowWriter { journal: &journal, batch: Batch::default(), bytes: 0 };
            journal.insert(&record, &HashSet::new(), &mut writer).unwrap();
            writer.flush().unwrap();
            assert_eq!(journal.identity(&IdentityKey([7; 32])).unwrap().map(|(at, _)| at), Some(Position(5)));
            journal.filter.forget_before(Position(6));
        }
    }

    #[test]
    fn a_repeated_identity_or_position_is_an_error() {
        let record = |position: u64, hash: u8| {
            WindowRecord::parse(&[&position.to_be_bytes()[..], &[0; 32], &[hash; 32]].concat()).unwrap()
        };
        for (repeated, what) in [(record(3, 1), "an identity"), (record(1, 3), "a position")] {
            let folder = tempfile::tempdir().unwrap();
            let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
            let error = journal.ingest(vec![record(1, 1), record(2, 2), repeated]).unwrap_err();
            assert_eq!(error.detail, format!("the snapshot lists {what} twice"));
        }
    }
}
