//! Copies the deduplication window and the outcomes between the journal and a snapshot.
//!
//! ```text
//!   window record  = position u64 · fingerprint · identity hash · delivery flags, if recorded
//!   outcome record = position u64 · encoded result
//! ```

use std::collections::HashSet;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use decree_wire::position::Position;
use fjall::{Keyspace, OwnedWriteBatch as WriteBatch, Readable, Snapshot};

use super::{ATTEMPTS, Error, MEMTABLE, RESTORING, SETTINGS, Store, TOTALS};
use super::{commit, corrupt, failed, identity_hash, position};
use crate::app::instance::InstanceId;
use crate::replica::schema::{ApplyResult, Attempts, Checkpoint, DeliveryFlags};
use crate::replica::snapshot::Values;
use crate::snapshot::capture::RecordVisitor;
use crate::snapshot::error::Error as SnapshotError;
use crate::snapshot::part::{PartReader, PartWriter};
use crate::util::memtable;

/// The length of a row in `identities`, which is the start of a window record.
const IDENTITY_ROW: usize = 40;
/// The approximate size of one batch of imported rows.
const BATCH_BYTES: usize = 256 << 10;

/// A consistent view of the journal, which later writes do not change.
pub(in super::super) struct FrozenJournal {
    view: Snapshot,
    identities: Keyspace,
    positions: Keyspace,
    fates: Keyspace,
}

impl fmt::Debug for FrozenJournal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FrozenJournal")
    }
}

impl FrozenJournal {
    pub(in super::super) fn window(
        &self,
        range: RangeInclusive<Position>,
        visit: RecordVisitor<'_>,
    ) -> Result<(), SnapshotError> {
        for row in
            self.view.range(&self.positions, range.start().0.to_be_bytes()..=range.end().0.to_be_bytes())
        {
            let (key, value) = row.into_inner().map_err(failed("read"))?;
            let identity = self.view.get(&self.identities, identity_hash(&value)?).map_err(failed("read"))?;
            let identity = identity.filter(|identity| identity.starts_with(&key));
            let record = [&*identity.ok_or_else(|| corrupt("an identity"))?, &*value].concat();
            visit(position(&key)?, &record)?;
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
        for row in self.view.range(&self.fates, ..=last.0.to_be_bytes()) {
            let (key, fate) = row.into_inner().map_err(failed("read"))?;
            if position(&key)? >= from || ApplyResult::lasts(&fate) {
                out.record(&[&key, &fate])?;
            }
        }
        Ok(())
    }

    /// Returns `None` if the command at `position` was not delivered.
    pub(in super::super) fn delivered(&self, position: Position) -> Result<Option<PastDelivery>, Error> {
        let key = position.0.to_be_bytes();
        let Some(row) = self.view.get(&self.positions, key).map_err(failed("read"))? else { return Ok(None) };
        let flags = row.get(32).copied().map(DeliveryFlags);
        let mut delivery = PastDelivery {
            succeeded: flags.and_then(DeliveryFlags::succeeded),
            is_stopped_stream: flags.is_some_and(DeliveryFlags::is_stopped_stream),
        };
        if delivery.succeeded != Some(true) {
            let result = self.view.get(&self.fates, key).map_err(failed("read"))?;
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

impl Store {
    pub(in super::super) fn freeze(&self) -> FrozenJournal {
        let (identities, positions, fates) =
            (self.identities.clone(), self.positions.clone(), self.fates.clone());
        FrozenJournal { view: self.db.snapshot(), identities, positions, fates }
    }

    /// Records that `instance` holds part of a snapshot. Its state is unknown if the restore is interrupted.
    pub(in super::super) fn begin_restore(&self, instance: &InstanceId) -> Result<(), Error> {
        let mut batch = self.batch();
        self.put(&mut batch, RESTORING, instance)?;
        commit(batch)
    }

    /// Atomically adopts a snapshot whose rows have been imported.
    pub(in super::super) fn finish_restore(
        &self,
        checkpoint: &mut Checkpoint,
        values: &Values,
        attempts: &Attempts,
    ) -> Result<(), Error> {
        checkpoint.ended = self.deliveries.number();
        let mut batch = self.batch();
        self.put_bookmark(&mut batch, checkpoint)?;
        self.put(&mut batch, SETTINGS, &values.settings)?;
        self.put(&mut batch, TOTALS, &values.totals)?;
        self.put(&mut batch, ATTEMPTS, attempts)?;
        batch.remove(&self.state, RESTORING);
        commit(batch)
    }

    /// Imports a snapshot's rows. They are invisible until [`Store::finish_restore`]. Blocks.
    pub(in super::super) fn import(
        &self,
        values: &Values,
        window: impl Iterator<Item = std::io::Result<PartReader>>,
        mut outcomes: PartReader,
    ) -> Result<(), SnapshotError> {
        let pristine = self.pristine.swap(false, Ordering::Relaxed);
        let mut writer = RowWriter { store: self, batch: self.batch(), bytes: 0 };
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
            let (key, fate) = record.split_at_checked(8).ok_or_else(|| corrupt("an outcome"))?;
            writer.batch.insert(&self.fates, key, fate);
            writer.added(record.len())?;
        }
        Ok(writer.flush()?)
    }

    /// Deletes the rows of an earlier application instance that the snapshot's replica had already expired.
    fn remove_expired(&self, values: &Values, writer: &mut RowWriter<'_>) -> Result<(), Error> {
        for row in self.positions.range(..values.floor.0.to_be_bytes()) {
            let (key, value) = row.into_inner().map_err(failed("read"))?;
            let (at, hash) = (position(&key)?, identity_hash(&value)?);
            if self.place(hash)?.is_some_and(|(of, _)| of == at) {
                writer.batch.remove(&self.identities, *hash);
            }
            writer.batch.remove(&self.positions, key);
            writer.added(IDENTITY_ROW)?;
        }
        for row in self.fates.range(..values.kept.from.0.to_be_bytes()) {
            let (key, fate) = row.into_inner().map_err(failed("read"))?;
            if !ApplyResult::lasts(&fate) {
                writer.batch.remove(&self.fates, key);
                writer.added(IDENTITY_ROW)?;
            }
        }
        writer.flush()
    }

    /// Hash prefixes of the identities that an earlier instance recorded after `position`. One of them may have
    /// recurred there, which overwrote the row that the snapshot needs.
    fn identities_after(&self, position: Position) -> Result<HashSet<u64>, Error> {
        let rows = self.positions.range(position.next().0.to_be_bytes()..);
        rows.map(|row| Ok(prefix(identity_hash(&row.value().map_err(failed("read"))?)?))).collect()
    }

    /// Writes tables directly, which is several times faster than batches. Only safe in a new journal: after a
    /// restart, older rows from the write-ahead log would hide these.
    fn ingest(&self, mut records: Vec<WindowRecord>) -> Result<(), Error> {
        records.iter().for_each(|record| self.seen.note(&record.hash, record.position()));
        // Identities go first, because a row in `positions` is taken to mean that both exist.
        records.sort_unstable_by_key(|record| record.hash);
        ensure_ascending(records.iter().map(|record| &record.hash), "an identity")?;
        let mut identities = self.identities.start_ingestion().map_err(failed("write"))?;
        records
            .iter()
            .try_for_each(|record| identities.write(record.hash, record.identity))
            .map_err(failed("write"))?;
        identities.finish().map_err(failed("write"))?;
        records.sort_unstable_by_key(WindowRecord::position);
        ensure_ascending(records.iter().map(WindowRecord::position), "a position")?;
        let mut positions = self.positions.start_ingestion().map_err(failed("write"))?;
        let write =
            |record: &WindowRecord| positions.write(record.position().0.to_be_bytes(), record.position_row());
        records.iter().try_for_each(write).map_err(failed("write"))?;
        positions.finish().map_err(failed("write"))
    }

    fn insert(
        &self,
        record: &WindowRecord,
        recurred: &HashSet<u64>,
        writer: &mut RowWriter<'_>,
    ) -> Result<(), Error> {
        let (key, row) = (record.position().0.to_be_bytes(), record.position_row());
        let is_present = self.positions.get(key).map_err(failed("read"))?.is_some_and(|own| *own == *row);
        if is_present && !recurred.contains(&prefix(&record.hash)) {
            return Ok(());
        }
        self.seen.note(&record.hash, record.position());
        writer.batch.insert(&self.identities, record.hash, record.identity);
        writer.batch.insert(&self.positions, key, row);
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
        let (identity, rest) = bytes.split_first_chunk().ok_or_else(|| corrupt("an identity"))?;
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
    store: &'a Store,
    batch: WriteBatch,
    bytes: usize,
}

impl RowWriter<'_> {
    fn added(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes;
        if self.bytes >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), Error> {
        let Store { db, identities, positions, fates, .. } = self.store;
        let all = [identities, positions, fates];
        all.into_iter().try_for_each(|rows| memtable::wait(db, rows)).map_err(failed("write"))?;
        self.bytes = 0;
        commit(std::mem::replace(&mut self.batch, self.store.batch()))?;
        all.into_iter().try_for_each(|rows| memtable::bound(rows, MEMTABLE)).map_err(failed("write"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_identity_or_position_is_an_error() {
        let record = |position: u64, hash: u8| {
            WindowRecord::parse(&[&position.to_be_bytes()[..], &[0; 32], &[hash; 32]].concat()).unwrap()
        };
        for (repeated, what) in [(record(3, 1), "an identity"), (record(1, 3), "a position")] {
            let folder = tempfile::tempdir().unwrap();
            let (store, _) = Store::open(folder.path(), "boot", "pod").unwrap();
            let error = store.ingest(vec![record(1, 1), record(2, 2), repeated]).unwrap_err();
            assert_eq!(error.detail, format!("the snapshot lists {what} twice"));
        }
    }
}
