//! Copies the deduplication window and the outcomes between the journal and a snapshot.
//!
//! ```text
//!   window record  = position u64 · fingerprint · identity hash [· delivery flags [· version u8 · response fingerprint]]
//!   outcome record = position u64 · encoded result
//! ```

use std::ops::RangeInclusive;

use decree_wire::command::Fingerprint;
use decree_wire::comparison::ResponseFingerprint;
use decree_wire::position::Position;
use tokio::sync::watch;

use super::store::{Batch, Rows};
use super::window::{CHUNK_SLOTS, Segments, WindowRow};
use super::{
    ATTEMPTS, ERASURE, Error, Journal, RESTORING, SCHEDULES, SETTINGS, TOTALS, put, put_checkpoint,
    put_subscriptions,
};
use crate::app::instance::InstanceId;
use crate::replica::core::identity::IdentityKey;
use crate::replica::schema::{ApplyResult, Attempts, Checkpoint, DeliveryFlags};
use crate::replica::values::Values;
use crate::snapshot::capture::RecordVisitor;
use crate::snapshot::error::Error as SnapshotError;
use crate::snapshot::part::{PartReader, PartWriter};

/// A view of the journal up to its checkpoint, which later entries do not change. Reads of the window fail once the
/// replica has started over.
#[derive(Debug)]
pub(in super::super) struct FrozenJournal {
    rows: Rows,
    window: Segments,
    rewinds: watch::Receiver<()>,
}

impl FrozenJournal {
    /// Call this after a read of the window, whose rows a replay overwrites in place.
    fn ensure_unchanged(&self) -> Result<(), Error> {
        match self.rewinds.has_changed() {
            Ok(false) => Ok(()),
            Ok(true) | Err(_) => Err(Error::during("read")("the replica started over during the snapshot")),
        }
    }

    pub(in super::super) fn window(
        &self,
        range: RangeInclusive<Position>,
        visit: RecordVisitor<'_>,
    ) -> Result<(), SnapshotError> {
        let mut record = Vec::new();
        self.window.scan(range, |row| {
            record.clear();
            record.extend(row.position.0.to_be_bytes());
            row.encode(&mut record);
            visit(row.position, &record)
        })?;
        Ok(self.ensure_unchanged()?)
    }

    /// Writes the results from `from` to `last`, and every earlier skip.
    pub(in super::super) fn outcomes(
        &self,
        from: Position,
        last: Position,
        out: &mut PartWriter,
    ) -> Result<(), SnapshotError> {
        for (position, location) in self.rows.results(Position(0)..=last) {
            if position >= from || ApplyResult::is_permanent(location.first_byte) {
                out.record(&[&position.0.to_be_bytes(), &self.rows.read(location)?])?;
            }
        }
        Ok(())
    }

    /// Returns `None` if the command at `position` was not delivered.
    pub(in super::super) fn delivered(&self, position: Position) -> Result<Option<PastDelivery>, Error> {
        let row = self.window.get(position)?;
        self.ensure_unchanged()?;
        let Some(WindowRow { flags, response, .. }) = row else { return Ok(None) };
        let mut delivery = PastDelivery {
            succeeded: flags.and_then(DeliveryFlags::succeeded),
            is_incomplete: flags.is_some_and(DeliveryFlags::is_incomplete),
            response,
        };
        if delivery.succeeded != Some(true) {
            match self.rows.get(position)?.and_then(ApplyResult::decode) {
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
    pub(in super::super) is_incomplete: bool,
    /// What the digest covered of the response, if anything and if that is known.
    pub(in super::super) response: Option<ResponseFingerprint>,
}

impl Journal {
    pub(in super::super) fn freeze(&self) -> FrozenJournal {
        FrozenJournal {
            rewinds: self.rewinds.subscribe(),
            rows: self.store.rows.read().clone(),
            window: self.window.segments.read().clone(),
        }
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
            batch.remove(RESTORING);
            put_checkpoint(batch, checkpoint)?;
            put(batch, SETTINGS, &values.settings)?;
            put(batch, TOTALS, &values.totals)?;
            put(batch, SCHEDULES, &values.schedules)?;
            put_subscriptions(batch, &values.subscriptions, Position(0))?;
            if let Some(erasure) = &values.erasure {
                put(batch, ERASURE, erasure)?;
                batch.erase_garbage();
            }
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
        // An earlier application instance may have left rows that the snapshot's replica had already expired.
        self.window.expire_before(values.floor)?;
        let mut batch = Batch::default();
        for (position, location) in self.store.rows.read().results(Position(0)..=values.kept.from) {
            if position < values.kept.from && !ApplyResult::is_permanent(location.first_byte) {
                batch.remove(position);
            }
        }
        for segment in window {
            self.import_segment(segment?, values.floor..=values.last.position)?;
        }
        while let Some(record) = outcomes.record()? {
            let (position, result) = split_position(&record)?;
            batch.insert(position, result);
            batch.take_if_full().map_or(Ok(()), |full| self.commit(full))?;
        }
        Ok(self.commit(batch)?)
    }

    fn import_segment(
        &self,
        mut segment: PartReader,
        range: RangeInclusive<Position>,
    ) -> Result<(), SnapshotError> {
        let mut rows = Vec::new();
        let mut previous = None;
        while let Some(record) = segment.record()? {
            let (position, row) = split_position(&record)?;
            if previous.replace(position) >= Some(position) {
                return Err(SnapshotError::failed("the snapshot's deduplication window is out of order"));
            }
            let row = WindowRow::decode(position, row).ok_or_else(|| Error::corrupt("an identity"))?;
            rows.extend(range.contains(&position).then_some(row));
            if rows.len() == CHUNK_SLOTS as usize {
                self.add_to_window(&rows)?;
                rows.clear();
            }
        }
        Ok(self.add_to_window(&rows)?)
    }
}

fn split_position(record: &[u8]) -> Result<(Position, &[u8]), Error> {
    let (position, rest) = record.split_first_chunk().ok_or_else(|| Error::corrupt("a position"))?;
    Ok((Position(u64::from_be_bytes(*position)), rest))
}

/// Decodes a record of a snapshot's deduplication window.
pub(crate) fn decode_window_record(record: &[u8]) -> Result<(Position, IdentityKey, Fingerprint), Error> {
    let (position, row) = split_position(record)?;
    let row = WindowRow::decode(position, row).ok_or_else(|| Error::corrupt("an identity"))?;
    Ok((position, row.key, row.fingerprint))
}
