//! The replica's crash-safe journal: the checkpoint, the deduplication window and the results.
//!
//! Each commit is atomic and survives SIGKILL, but not a reboot, so data from another boot is discarded. A delivery
//! starts with an intent in a separate file ([`intent`]) and finishes with a commit to the [`store`]. Its row in
//! the [`window`] is written just before that.
//!
//! A command thus costs three writes and no sync. Commands in a batch or with keys share these writes. The window has
//! its own files, because IDs are kept far longer than results. It also holds the IDs that the sidecar generated: a
//! client can retry with one, and must get 409 if the content differs.
//!
//! An intent without a result means that the sidecar stopped during a delivery, which is then in doubt.
//!
//! Every read verifies a checksum. Damage stops the replica, and the next sidecar process discards the whole journal and
//! rebuilds the application. Findings such as a dispute or a missing write are lost with it. That is safe, because they
//! describe an application instance that never serves again.

use std::sync::Arc;

use decree_wire::command::Fingerprint;
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;

use super::core::identity::IdentityKey;
use super::differences::{Differences, StoredDifferences};
use super::dispute::doubts::{Doubts, StoredDoubts};
use super::dispute::{Dispute, StoredDispute};
use super::schema::{
    ApplyResult, Attempts, Checkpoint, Contradiction, DeliveryIntent, DigestMismatch, ReplayTarget,
};
use crate::protocol::pacing::Pacing;
use crate::protocol::subscriptions::ledger::Ledger;
use crate::util::buffer::BufferPool;
use crate::util::file_lock::FileLock;

pub(crate) mod crash;
mod damage;
mod early;
mod error;
mod format;
pub(crate) mod fuzz;
mod identity_index;
mod intent;
mod migrate;
mod missing_write;
pub(super) mod open;
pub(super) mod owner;
pub(super) mod record;
pub(crate) mod resolve;
mod store;
#[cfg(test)]
mod tests;
pub(super) mod transfer;
mod window;

use crash::CrashPoint;
pub use error::Error;
use identity_index::IdentityIndex;
use intent::IntentFile;
use store::{Batch, Store};
use window::{Window, WindowRow};

const CHECKPOINT: &str = "bookmark";
const SETTINGS: &str = "settings";
/// Deliveries up to this sequence number have finished. The higher of this and the checkpoint's number
/// applies.
const ENDED: &str = "ended";
const ATTEMPTS: &str = "attempts";
const REPLAY_TARGET: &str = "remembered";
const MISMATCH: &str = "differs";
const CONTRADICTIONS: &str = "contradictions";
const DIFFERENCES: &str = "differences";
const DISPUTE: &str = "dispute";
const DOUBTS: &str = "doubts";
const PACING: &str = "pacing";
const REBOOTED: &str = "rebooted";
/// The journal that was discarded was damaged.
const DAMAGED: &str = "damaged";
/// The instance that was already listening when a journal was discarded.
const SURVIVOR: &str = "survivor";
const TOTALS: &str = "totals";
const SCHEDULES: &str = "schedules";
const SUBSCRIPTIONS: &str = "subscriptions";
/// The large part of the subscriptions, which rarely changes.
const REFUSED_EVENTS: &str = "refused-events";
const REVISIONS: &str = "revisions";
const ERASURE: &str = "erasure";
/// The instance that is receiving a snapshot.
const RESTORING: &str = "restoring";

/// The replica's journal.
#[derive(Debug)]
pub(crate) struct Journal {
    store: Store,
    window: Window,
    /// Covers the window up to the checkpoint. Never locked during I/O, because the main thread uses it.
    identities: Mutex<IdentityIndex>,
    intents: IntentFile,
    /// Signals that rows before the checkpoint are about to be overwritten or deleted.
    rewinds: watch::Sender<()>,
    /// Set only in the simulation.
    pub(crate) crash_point: Option<CrashPoint>,
    /// Exclusive lock on the state directory.
    _lock: Arc<FileLock>,
}

/// The part of the journal that belongs to the checks.
pub(super) trait FindingStore: Send + Sync + std::fmt::Debug {
    fn save_contradictions(&self, contradictions: &[Contradiction]) -> Result<(), Error>;

    fn save_differences(&self, differences: &Differences) -> Result<(), Error>;

    /// Sets or clears the record of a replay that produced a different digest.
    fn save_mismatch(&self, mismatch: Option<DigestMismatch>) -> Result<(), Error>;

    fn save_dispute(&self, dispute: Option<&Dispute>) -> Result<(), Error>;

    fn save_doubts(&self, doubts: &Doubts) -> Result<(), Error>;

    fn save_pacing(&self, pacing: &Pacing) -> Result<(), Error>;
}

/// Adds the rows of a ledger, whose entries before `unwritten` the journal already has.
fn put_subscriptions(batch: &mut Batch, ledger: &Ledger, unwritten: Position) -> Result<(), Error> {
    let (progress, refused) = ledger.split();
    if refused.values().any(|events| events.changed_at >= unwritten) {
        put(batch, REFUSED_EVENTS, &refused)?;
    }
    put(batch, SUBSCRIPTIONS, &progress)
}

impl FindingStore for Journal {
    fn save_contradictions(&self, contradictions: &[Contradiction]) -> Result<(), Error> {
        self.write(|batch| put(batch, CONTRADICTIONS, &contradictions))
    }

    fn save_differences(&self, differences: &Differences) -> Result<(), Error> {
        let stored =
            (*differences != Differences::default()).then(|| StoredDifferences::V1(differences.clone()));
        self.write(|batch| put_or_remove(batch, DIFFERENCES, stored.as_ref()))
    }

    fn save_mismatch(&self, mismatch: Option<DigestMismatch>) -> Result<(), Error> {
        self.write(|batch| put_or_remove(batch, MISMATCH, mismatch.as_ref()))
    }

    fn save_dispute(&self, dispute: Option<&Dispute>) -> Result<(), Error> {
        let stored = dispute.cloned().map(StoredDispute::V1);
        self.write(|batch| put_or_remove(batch, DISPUTE, stored.as_ref()))
    }

    fn save_doubts(&self, doubts: &Doubts) -> Result<(), Error> {
        let stored = (*doubts != Doubts::default()).then(|| StoredDoubts::V1(doubts.clone()));
        self.write(|batch| put_or_remove(batch, DOUBTS, stored.as_ref()))
    }

    fn save_pacing(&self, pacing: &Pacing) -> Result<(), Error> {
        self.write(|batch| put(batch, PACING, pacing))
    }
}

impl Journal {
    /// Fails if any read has found damage.
    pub(super) fn check_damage(&self) -> Result<(), Error> {
        self.store.rows.read().damage.check()?;
        self.window.segments.read().damage.check()
    }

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
        self.rewinds.send_replace(());
        *self.identities.lock() = IdentityIndex::default();
        self.write(|batch| {
            for row in [
                CHECKPOINT,
                SETTINGS,
                TOTALS,
                SCHEDULES,
                SUBSCRIPTIONS,
                REFUSED_EVENTS,
                RESTORING,
                SURVIVOR,
                CONTRADICTIONS,
                DIFFERENCES,
                DISPUTE,
                DOUBTS,
                PACING,
                ERASURE,
            ] {
                batch.remove(row);
            }
            self.remove_markers(batch, Position(u64::MAX));
            put(batch, ENDED, &self.intents.number())?;
            put_or_remove(batch, REPLAY_TARGET, target)?;
            put(batch, ATTEMPTS, attempts)
        })
    }

    /// Sets or clears the position and digest that the replay must reproduce.
    pub(super) fn save_replay_target(&self, target: Option<&ReplayTarget>) -> Result<(), Error> {
        self.write(|batch| put_or_remove(batch, REPLAY_TARGET, target))
    }

    /// Saves the initial checkpoint and the log's first settings, which apply from its start.
    pub(super) fn save_start(&self, checkpoint: &Checkpoint, settings: &Settings) -> Result<(), Error> {
        self.write(|batch| {
            put_checkpoint(batch, checkpoint)?;
            put(batch, SETTINGS, settings)
        })
    }

    pub(super) fn save_revisions(
        &self,
        revisions: &crate::protocol::revisions::StoredRevisions,
    ) -> Result<(), Error> {
        self.write(|batch| put(batch, REVISIONS, revisions))
    }

    pub(super) fn save_checkpoint(&self, checkpoint: &Checkpoint) -> Result<(), Error> {
        self.write(|batch| put_checkpoint(batch, checkpoint))
    }

    /// Deletes every identity and result after `fork`, or all of them, so that resubmitted commands are treated as new.
    /// If interrupted, it runs again before any entry is processed, because the checkpoint is still past the fork.
    pub(super) fn truncate_after(&self, fork: Option<Position>) -> Result<(), Error> {
        let from = fork.map_or(Position(0), Position::next);
        self.rewinds.send_replace(());
        self.window.truncate(from)?;
        self.write(|batch| {
            let rows = self.store.rows.read();
            for (position, _) in rows.results(from..=Position(u64::MAX)) {
                batch.remove(position);
            }
            Ok(())
        })
    }

    /// Whether this identity may be in the journal. Checks memory only.
    pub(super) fn may_contain(&self, key: &IdentityKey) -> bool {
        self.identities.lock().may_contain(key)
    }

    /// Looks up the last command with this identity before `end`. May return one from before the floor.
    pub(super) fn identity(
        &self,
        key: &IdentityKey,
        end: Position,
    ) -> Result<Option<(Position, Fingerprint)>, Error> {
        let candidates = self.identities.lock().candidates(key);
        for position in candidates.into_iter().rev().filter(|position| *position < end) {
            if let Some(row) = self.window.get(position)?.filter(|row| row.key == *key) {
                return Ok(Some((position, row.fingerprint)));
            }
        }
        Ok(None)
    }

    /// Reads large rows into the buffers of this pool from now on.
    pub(super) fn read_into(&self, buffers: BufferPool) {
        self.store.rows.write().buffers = buffers;
    }

    /// The result of the command at `position`, if it is retained.
    pub(super) fn result(&self, position: Position) -> Result<Option<ApplyResult>, Error> {
        let Some(bytes) = self.store.get(position)? else { return Ok(None) };
        ApplyResult::decode(bytes).map(Some).ok_or_else(|| Error::corrupt("a command result"))
    }

    /// Whether the command at `position` was applied or skipped. Covers the whole window, even after its
    /// result has expired.
    pub(super) fn is_in_window(&self, position: Position) -> Result<bool, Error> {
        Ok(self.window.get(position)?.is_some())
    }

    /// The status of the response at `position`, if the window has it.
    pub(super) fn status(&self, position: Position) -> Result<Option<u16>, Error> {
        Ok(self.window.get(position)?.and_then(|row| row.response).map(|response| response.status()))
    }

    fn add_to_window(&self, rows: &[WindowRow]) -> Result<(), Error> {
        self.window.write(rows)?;
        let mut identities = self.identities.lock();
        for row in rows {
            identities.insert(&row.key, row.position);
        }
        Ok(())
    }

    fn commit(&self, batch: Batch) -> Result<(), Error> {
        match &self.crash_point {
            Some(crash_point) => crash_point.around(|| self.store.commit(batch)),
            None => self.store.commit(batch),
        }
    }

    fn write(&self, fill: impl FnOnce(&mut Batch) -> Result<(), Error>) -> Result<(), Error> {
        let mut batch = Batch::default();
        fill(&mut batch)?;
        self.commit(batch)
    }
}

fn put(batch: &mut Batch, key: &str, row: &impl Serialize) -> Result<(), Error> {
    let bytes = serde_json::to_vec(row).map_err(Error::during("write"))?;
    batch.insert(key, &bytes);
    Ok(())
}

fn put_or_remove(batch: &mut Batch, key: &str, row: Option<&impl Serialize>) -> Result<(), Error> {
    match row {
        Some(row) => put(batch, key, row)?,
        None => batch.remove(key),
    }
    Ok(())
}

fn put_checkpoint(batch: &mut Batch, checkpoint: &Checkpoint) -> Result<(), Error> {
    let bytes = checkpoint.encode().map_err(|detail| Error { attempt: "write", detail })?;
    batch.insert(CHECKPOINT, &bytes);
    Ok(())
}
