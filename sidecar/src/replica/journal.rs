//! The replica's crash-safe journal: the checkpoint, the deduplication window and the results.
//!
//! Each commit is atomic and survives SIGKILL, but not a reboot, so data from another boot is discarded. A delivery
//! starts with an intent in a separate file ([`intent`]) and finishes with a commit.

use std::ops::RangeBounds;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use decree_wire::command::Fingerprint;
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use serde::Serialize;

use super::core::identity::IdentityKey;
use super::schema::{
    ApplyResult, Attempts, Checkpoint, Contradiction, DeliveryIntent, DigestMismatch, ReplayTarget,
};
use crate::util::file_lock::FileLock;

mod bloom_filter;
mod disk;
mod error;
pub(crate) mod fuzz;
mod intent;
pub(super) mod open;
mod owner;
pub(super) mod record;
pub(crate) mod storage;
#[cfg(test)]
mod tests;
pub(super) mod transfer;

use bloom_filter::IdentityFilter;
pub use error::Error;
use intent::IntentFile;
use storage::{Batch, Scan, Storage, Table, key};

const CHECKPOINT: &str = "bookmark";
const SETTINGS: &str = "settings";
/// Legacy key for the delivery intent, from before it had its own file.
const LEGACY_INTENT: &str = "begun";
/// Deliveries up to this sequence number have finished. The higher of this and the checkpoint's number
/// applies.
const ENDED: &str = "ended";
const ATTEMPTS: &str = "attempts";
const REPLAY_TARGET: &str = "remembered";
const MISMATCH: &str = "differs";
const CONTRADICTIONS: &str = "contradictions";
const REBOOTED: &str = "rebooted";
/// The instance that was already listening when a journal from another boot was discarded.
const SURVIVOR: &str = "survivor";
/// Written only once the log is at protocol level 3, at which older sidecars halt.
const TOTALS: &str = "totals";
/// Empty until the log is at protocol level 9, at which older sidecars halt.
const SCHEDULES: &str = "schedules";
/// The instance that is receiving a snapshot.
const RESTORING: &str = "restoring";

/// Identities added to the filter per recorded entry. Adding all at once would take seconds.
const BACKFILL_ROWS: usize = 64;
/// Rows deleted per table in one batch of a truncation.
const TRUNCATE_ROWS: usize = 4096;

/// The replica's journal.
#[derive(Debug)]
pub(crate) struct Journal {
    storage: Box<dyn Storage>,
    /// Bloom filters over the identities.
    filter: IdentityFilter,
    intents: IntentFile,
    /// Exclusive lock on the state directory.
    _lock: Option<FileLock>,
    /// This process created the journal and has recorded no entry in it.
    pristine: AtomicBool,
}

impl Journal {
    /// Writes the intent for a delivery that is about to start.
    pub(super) fn begin_delivery(&self, intent: &DeliveryIntent) -> Result<(), Error> {
        self.intents.write(intent)
    }

    /// Records that a delivery finished without the application processing it.
    pub(super) fn abort_delivery(&self, attempts: &Attempts) -> Result<(), Error> {
        self.write(|batch| {
            put(batch, ENDED, &self.intents.number())?;
            put(batch, ATTEMPTS, attempts)
        })
    }

    /// Saves the failed attempts. An open delivery intent stays open.
    pub(super) fn save_attempts(&self, attempts: &Attempts) -> Result<(), Error> {
        self.write(|batch| put(batch, ATTEMPTS, attempts))
    }

    /// Atomically resets the checkpoint for a new application instance. Per-entry rows stay: the replay reads
    /// only those before its position, and rewrites each one.
    pub(super) fn reset(&self, target: Option<&ReplayTarget>, attempts: &Attempts) -> Result<(), Error> {
        self.write(|batch| {
            for row in [CHECKPOINT, SETTINGS, TOTALS, SCHEDULES, RESTORING, SURVIVOR, CONTRADICTIONS] {
                batch.remove(Table::State, row);
            }
            put(batch, ENDED, &self.intents.number())?;
            put_or_remove(batch, REPLAY_TARGET, target)?;
            put(batch, ATTEMPTS, attempts)
        })
    }

    /// Sets or clears the position and digest that the replay must reproduce.
    pub(super) fn save_replay_target(&self, target: Option<&ReplayTarget>) -> Result<(), Error> {
        self.write(|batch| put_or_remove(batch, REPLAY_TARGET, target))
    }

    pub(super) fn save_contradictions(&self, contradictions: &[Contradiction]) -> Result<(), Error> {
        self.write(|batch| put(batch, CONTRADICTIONS, &contradictions))
    }

    /// Sets or clears the record of a replay that produced a different digest.
    pub(super) fn save_mismatch(&self, mismatch: Option<DigestMismatch>) -> Result<(), Error> {
        self.write(|batch| put_or_remove(batch, MISMATCH, mismatch.as_ref()))
    }

    /// Saves the initial checkpoint and the log's first settings, which apply from its start.
    pub(super) fn save_start(&self, checkpoint: &Checkpoint, settings: &Settings) -> Result<(), Error> {
        self.write(|batch| {
            put_checkpoint(batch, checkpoint)?;
            put(batch, SETTINGS, settings)
        })
    }

    pub(super) fn save_checkpoint(&self, checkpoint: &Checkpoint) -> Result<(), Error> {
        self.write(|batch| put_checkpoint(batch, checkpoint))
    }

    /// Deletes every identity and result after `fork`, or all of them, so that resubmitted commands are treated as new.
    /// If interrupted, it runs again before any entry is processed, because the checkpoint is still past the fork.
    pub(super) fn truncate_after(&self, fork: Option<Position>) -> Result<(), Error> {
        let from = fork.map_or(Position(0), Position::next);
        loop {
            let mut batch = Batch::default();
            for row in self.scan(Table::Positions, from..).take(TRUNCATE_ROWS) {
                let (position, row) = row?;
                self.remove_from_window(&mut batch, position, &row)?;
            }
            for row in self.scan(Table::Results, from..).take(TRUNCATE_ROWS) {
                batch.remove(Table::Results, key(row?.0));
            }
            if batch.0.is_empty() {
                return Ok(());
            }
            self.storage.commit(batch)?;
        }
    }

    /// Whether this identity may be in the journal. Checks memory only.
    pub(super) fn may_contain(&self, IdentityKey(hash): &IdentityKey) -> bool {
        self.filter.may_contain(hash)
    }

    /// Looks up a command by identity. May return one from before the floor.
    pub(super) fn identity(&self, key: &IdentityKey) -> Result<Option<(Position, Fingerprint)>, Error> {
        if self.may_contain(key) { self.identity_row(&key.0) } else { Ok(None) }
    }

    /// The result of the command at `position`, if it is retained.
    pub(super) fn result(&self, position: Position) -> Result<Option<ApplyResult>, Error> {
        let Some(bytes) = self.storage.get(Table::Results, &key(position))? else { return Ok(None) };
        let result = ApplyResult::decode(Bytes::copy_from_slice(&bytes));
        result.map(Some).ok_or_else(|| Error::corrupt("a command result"))
    }

    /// Whether the command at `position` was applied or skipped. Covers the whole window, even after its
    /// result has expired.
    pub(super) fn is_in_window(&self, position: Position) -> Result<bool, Error> {
        Ok(self.storage.get(Table::Positions, &key(position))?.is_some())
    }

    fn identity_row(&self, hash: &[u8]) -> Result<Option<(Position, Fingerprint)>, Error> {
        let Some(bytes) = self.storage.get(Table::Identities, hash)? else { return Ok(None) };
        let (at, fingerprint) = bytes.split_at_checked(8).ok_or_else(|| Error::corrupt("an identity"))?;
        let fingerprint = fingerprint.try_into().map_err(|_| Error::corrupt("an identity"))?;
        Ok(Some((storage::position(at)?, Fingerprint(fingerprint))))
    }

    /// Deletes the `row` of `position`, and its identity unless that has recurred since.
    fn remove_from_window(&self, batch: &mut Batch, position: Position, row: &[u8]) -> Result<(), Error> {
        let hash = identity_hash(row)?;
        if self.identity_row(hash)?.is_some_and(|(newest, _)| newest == position) {
            batch.remove(Table::Identities, *hash);
        }
        batch.remove(Table::Positions, key(position));
        Ok(())
    }

    /// Adds a few of the previous process's identities to the filter.
    fn backfill(&self) -> Result<(), Error> {
        let Some(missing) = self.filter.missing() else { return Ok(()) };
        let mut rows = self.scan(Table::Positions, missing.clone());
        for row in rows.by_ref().take(BACKFILL_ROWS) {
            let (position, row) = row?;
            self.filter.insert(identity_hash(&row)?, position);
        }
        self.filter.set_missing(rows.next().transpose()?.map(|(position, _)| position..missing.end));
        Ok(())
    }

    fn scan(&self, table: Table, positions: impl RangeBounds<Position>) -> Scan<'_, Position> {
        storage::scan(&*self.storage, table, positions)
    }

    fn write(&self, fill: impl FnOnce(&mut Batch) -> Result<(), Error>) -> Result<(), Error> {
        let mut batch = Batch::default();
        fill(&mut batch)?;
        self.storage.commit(batch)
    }
}

fn put(batch: &mut Batch, key: &str, row: &impl Serialize) -> Result<(), Error> {
    let bytes =
        serde_json::to_vec(row).map_err(|error| Error { attempt: "write", detail: error.to_string() })?;
    batch.insert(Table::State, key, bytes);
    Ok(())
}

fn put_or_remove(batch: &mut Batch, key: &str, row: Option<&impl Serialize>) -> Result<(), Error> {
    match row {
        Some(row) => put(batch, key, row)?,
        None => batch.remove(Table::State, key),
    }
    Ok(())
}

fn put_checkpoint(batch: &mut Batch, checkpoint: &Checkpoint) -> Result<(), Error> {
    let bytes = checkpoint.encode().map_err(|detail| Error { attempt: "write", detail })?;
    batch.insert(Table::State, CHECKPOINT, bytes);
    Ok(())
}

/// The identity's hash in a row of [`Table::Positions`].
fn identity_hash(row: &[u8]) -> Result<&[u8; 32], Error> {
    row.first_chunk().ok_or_else(|| Error::corrupt("an identity"))
}
