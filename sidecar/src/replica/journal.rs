//! The replica's crash-safe store: journal, deduplication window, outcomes and checkpoint.
//!
//! Each commit is atomic and reaches the page cache before it returns (`PersistMode::Buffer` ends in
//! write(2)), so it survives SIGKILL. The page cache does not survive a reboot, so data from another boot is
//! discarded. A delivery starts with an intent in a separate file ([`intent`]) and finishes with a commit.

use std::fmt;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use decree_wire::command::{Fingerprint, Identity};
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use fjall::config::PartitioningPolicy;
use fjall::{Database, Keyspace, KeyspaceCreateOptions, OwnedWriteBatch as WriteBatch, PersistMode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

use super::schema::{
    ApplyResult, Attempts, Checkpoint, Contradiction, DeliveryFlags, DeliveryIntent, DigestMismatch,
    ReplayTarget,
};
use super::totals::AppliedTotals;
use crate::app::instance::InstanceId;
use crate::util::file_lock::FileLock;
use crate::util::memtable;

mod backfill;
mod bloom_filter;
mod error;
pub(crate) mod fuzz;
mod intent;
mod owner;
mod prune;
#[cfg(test)]
mod tests;
pub(super) mod transfer;
mod truncate;

use bloom_filter::IdentityFilter;
pub use error::Error;
use intent::{IntentFile, Slot};
use owner::JOURNAL_PREFIX;

fn failed(attempt: &'static str) -> impl Fn(fjall::Error) -> Error {
    move |error| Error { attempt, detail: error.to_string() }
}

/// Block cache size. Small, because the sidecar's whole memory budget is 20 MB.
const CACHE: u64 = 1 << 20;
const MEMTABLE: u64 = 1 << 20;
/// The smallest write-ahead log size that fjall accepts.
const JOURNAL: u64 = 64 << 20;

const CHECKPOINT: &str = "bookmark";
const SETTINGS: &str = "settings";
/// Legacy key for the delivery intent, from before it had its own file.
const LEGACY_INTENT: &str = "begun";
/// Deliveries up to this sequence number have finished. The higher of this and the checkpoint's number
/// applies.
const ENDED: &str = "ended";
const ATTEMPTS: &str = "attempts";
const REMEMBERED: &str = "remembered";
const DIFFERS: &str = "differs";
const CONTRADICTIONS: &str = "contradictions";
const REBOOTED: &str = "rebooted";
/// The instance that was already listening when a journal from another boot was discarded.
const SURVIVOR: &str = "survivor";
/// Written only once the log is at protocol level 3, at which older sidecars halt.
const TOTALS: &str = "totals";
/// The instance that is receiving a snapshot.
const RESTORING: &str = "restoring";

/// The replica's store, backed by fjall.
pub(super) struct Store {
    db: Database,
    /// Singleton rows, such as the checkpoint and the settings.
    state: Keyspace,
    /// SHA-256 of an identity → position and fingerprint.
    identities: Keyspace,
    /// Position → SHA-256 of the identity, for expiring identities in order. If snapshots consist of commands, or
    /// the response was a stopped stream, one more byte has the [`DeliveryFlags`].
    positions: Keyspace,
    /// Position → result of the command.
    fates: Keyspace,
    /// Bloom filters over `identities`.
    seen: IdentityFilter,
    deliveries: IntentFile,
    /// Exclusive lock on the state directory.
    lock: Option<FileLock>,
    /// This process created the journal and has recorded no entry in it.
    pristine: AtomicBool,
}

/// The lookup key of an identity: its SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct IdentityKey([u8; 32]);

impl IdentityKey {
    pub(super) fn of(identity: &Identity) -> Self {
        let mut hash = Sha256::new();
        // The length prefix keeps the boundary between source and id unambiguous.
        hash.update((identity.source.len() as u64).to_be_bytes());
        hash.update(&identity.source);
        hash.update(&identity.id);
        Self(hash.finalize().into())
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Store")
    }
}

/// The state recovered from the previous sidecar process.
#[derive(Debug, Default)]
pub(super) struct Recovered {
    pub(super) bookmark: Option<Checkpoint>,
    pub(super) settings: Option<Settings>,
    pub(super) begun: Option<DeliveryIntent>,
    /// An unfinished delivery has an intent that this build cannot decode.
    pub(super) unreadable_intent: bool,
    pub(super) attempts: Attempts,
    /// The position and digest from before a rebuild.
    pub(super) remembered: Option<ReplayTarget>,
    pub(super) differs: Option<DigestMismatch>,
    pub(super) contradictions: Vec<Contradiction>,
    /// A journal from another boot was discarded when this one was created.
    pub(super) rebooted: bool,
    /// The instance that may hold the commands of that journal.
    pub(super) survivor: Option<InstanceId>,
    pub(super) totals: AppliedTotals,
    /// The instance that received part of a snapshot, if a restore was interrupted.
    pub(super) restoring: Option<InstanceId>,
}

/// The changes from processing one entry, written atomically.
#[derive(Debug)]
pub(super) struct ProcessedEntry<'a> {
    pub(super) position: Position,
    /// The result, or `None` for a control entry.
    pub(super) fate: Option<&'a ApplyResult>,
    /// The result is the response to a second delivery of an idempotent command.
    pub(super) redelivered: bool,
    /// The identity to add to the deduplication window.
    pub(super) identity: Option<(IdentityKey, Fingerprint)>,
    /// New settings that take effect.
    pub(super) settings: Option<&'a Settings>,
    /// The merged totals, if the entry is a totals record.
    pub(super) totals: Option<&'a AppliedTotals>,
    /// The failed attempts, if they changed.
    pub(super) attempts: Option<&'a Attempts>,
    /// Set if the replay produced a different digest at this entry.
    pub(super) differs: Option<DigestMismatch>,
    /// The current limits for the window and the retained outcomes.
    pub(super) bounds: decree_wire::settings::Dedup,
    /// The position from which the next snapshot needs to know what was delivered, even beyond the window.
    pub(super) history_from: Option<Position>,
    /// The application has also applied later commands. Their delivery stays open until the last is recorded, so
    /// this entry need not survive a crash.
    pub(super) mid_batch: bool,
}

impl Store {
    /// Opens this pod's journal for this boot, as if the application had not started yet.
    #[cfg(test)]
    pub(super) fn open(folder: &Path, boot: &str, pod: &str) -> Result<(Self, Recovered), Error> {
        Self::open_beside(folder, boot, pod, None)
    }

    /// Opens this pod's journal for this boot and deletes all others. `listening` is the instance that was running
    /// before this sidecar.
    pub(super) fn open_beside(
        folder: &Path,
        boot: &str,
        pod: &str,
        listening: Option<&InstanceId>,
    ) -> Result<(Self, Recovered), Error> {
        let io = |error: std::io::Error| Error { attempt: "open", detail: error.to_string() };
        fs::create_dir_all(folder).map_err(io)?;
        let lock = owner::claim(folder, pod).map_err(io)?;
        let (own, new) = (format!("{JOURNAL_PREFIX}{boot}"), format!("{JOURNAL_PREFIX}{boot}.new"));
        let (path, new) = (folder.join(own), folder.join(new));
        if new.exists() {
            fs::remove_dir_all(&new).map_err(io)?;
        }
        let others = stale_journals(folder, &path).map_err(io)?;
        let is_new = !path.exists();
        if is_new {
            // Create under a temporary name and rename, so that a half-created store is never opened. Record
            // the reboot before deleting the journals that show it.
            let (store, _) = Self::at(&new)?;
            if !others.is_empty() {
                let mut batch = store.batch();
                store.put(&mut batch, REBOOTED, &true)?;
                listening.map_or(Ok(()), |instance| store.put(&mut batch, SURVIVOR, instance))?;
                commit(batch)?;
            }
            drop(store);
            fs::rename(new, &path).map_err(io)?;
            owner::sync(folder).map_err(io)?;
        }
        for other in others {
            fs::remove_dir_all(other).map_err(io)?;
        }
        let (mut store, begun) = Self::at(&path)?;
        (store.lock, store.pristine) = (Some(lock), is_new.into());
        let bookmark = store.bookmark()?;
        let ended =
            bookmark.as_ref().map_or(0, |bookmark| bookmark.ended).max(store.row(ENDED)?.unwrap_or(0));
        store.deliveries.continue_after(ended);
        let begun = begun.filter(|(number, _)| *number > ended).map(|(_, begun)| begun);
        let unreadable_intent = matches!(begun, Some(None));
        store.start_backfill()?;
        let left = Recovered {
            bookmark,
            settings: store.row(SETTINGS)?,
            begun: store.migrate_legacy_intent()?.or(begun.flatten()),
            unreadable_intent,
            attempts: store.row(ATTEMPTS)?.unwrap_or_default(),
            remembered: store.row(REMEMBERED)?,
            differs: store.row(DIFFERS)?,
            contradictions: store.row(CONTRADICTIONS)?.unwrap_or_default(),
            rebooted: store.row(REBOOTED)?.unwrap_or_default(),
            survivor: store.row(SURVIVOR)?,
            totals: store.row(TOTALS)?.unwrap_or_default(),
            restoring: store.row(RESTORING)?,
        };
        Ok((store, left))
    }

    /// Migrates a delivery intent from the legacy row to the intent file.
    fn migrate_legacy_intent(&self) -> Result<Option<DeliveryIntent>, Error> {
        let Some(begun) = self.row(LEGACY_INTENT)? else { return Ok(None) };
        self.deliveries.begin(&begun)?;
        let mut batch = self.batch();
        batch.remove(&self.state, LEGACY_INTENT);
        commit(batch)?;
        Ok(Some(begun))
    }

    fn at(path: &Path) -> Result<(Self, Option<Slot>), Error> {
        let db = Database::builder(path)
            .cache_size(CACHE)
            .max_journaling_size(JOURNAL)
            .worker_threads(1)
            .open()
            .map_err(failed("open"))?;
        // Most reads are point lookups. Partitioning lets them load one block of the index and filter instead
        // of all.
        let pieces = || PartitioningPolicy::all(true);
        let options = || {
            KeyspaceCreateOptions::default()
                .max_memtable_size(MEMTABLE)
                .filter_block_partitioning_policy(pieces())
                .index_block_partitioning_policy(pieces())
        };
        let keyspace = |name: &str| db.keyspace(name, options).map_err(failed("open"));
        let (deliveries, begun) = IntentFile::open(path)?;
        let store = Self {
            state: keyspace("state")?,
            identities: keyspace("identities")?,
            positions: keyspace("positions")?,
            fates: keyspace("fates")?,
            seen: IdentityFilter::default(),
            deliveries,
            lock: None,
            pristine: AtomicBool::new(false),
            db,
        };
        Ok((store, begun))
    }

    /// Writes the intent for a delivery that is about to start.
    pub(super) fn begin(&self, begun: &DeliveryIntent) -> Result<(), Error> {
        self.deliveries.begin(begun)
    }

    /// Records that a delivery finished without the application processing it.
    pub(super) fn not_processed(&self, attempts: &Attempts) -> Result<(), Error> {
        let mut batch = self.batch();
        self.put(&mut batch, ENDED, &self.deliveries.number())?;
        self.put(&mut batch, ATTEMPTS, attempts)?;
        commit(batch)
    }

    /// Saves the failed attempts. An open delivery intent stays open.
    pub(super) fn note_attempts(&self, attempts: &Attempts) -> Result<(), Error> {
        let mut batch = self.batch();
        self.put(&mut batch, ATTEMPTS, attempts)?;
        commit(batch)
    }

    /// Atomically resets the checkpoint for a new application instance. Per-entry rows stay: the replay reads
    /// only those before its position, and rewrites each one.
    pub(super) fn forget(&self, remembered: Option<&ReplayTarget>, attempts: &Attempts) -> Result<(), Error> {
        let mut batch = self.batch();
        for row in [CHECKPOINT, SETTINGS, TOTALS, RESTORING, SURVIVOR, CONTRADICTIONS] {
            batch.remove(&self.state, row);
        }
        self.put(&mut batch, ENDED, &self.deliveries.number())?;
        self.put_remembered(&mut batch, remembered)?;
        self.put(&mut batch, ATTEMPTS, attempts)?;
        commit(batch)
    }

    /// Sets or clears the position and digest that the replay must reproduce.
    pub(super) fn remember(&self, remembered: Option<&ReplayTarget>) -> Result<(), Error> {
        let mut batch = self.batch();
        self.put_remembered(&mut batch, remembered)?;
        commit(batch)
    }

    fn put_remembered(&self, batch: &mut WriteBatch, remembered: Option<&ReplayTarget>) -> Result<(), Error> {
        match remembered {
            Some(remembered) => self.put(batch, REMEMBERED, remembered),
            None => {
                batch.remove(&self.state, REMEMBERED);
                Ok(())
            }
        }
    }

    pub(super) fn save_contradictions(&self, contradictions: &[Contradiction]) -> Result<(), Error> {
        let mut batch = self.batch();
        self.put(&mut batch, CONTRADICTIONS, &contradictions)?;
        commit(batch)
    }

    /// Records that a replay produced a different digest.
    pub(super) fn save_mismatch(&self, mismatch: DigestMismatch) -> Result<(), Error> {
        let mut batch = self.batch();
        self.put(&mut batch, DIFFERS, &mismatch)?;
        commit(batch)
    }

    /// Clears the record of a replay that produced a different digest.
    pub(super) fn clear_mismatch(&self) -> Result<(), Error> {
        let mut batch = self.batch();
        batch.remove(&self.state, DIFFERS);
        commit(batch)
    }

    /// Saves the initial checkpoint and the log's first settings, which apply from its start.
    pub(super) fn first(&self, bookmark: &Checkpoint, settings: &Settings) -> Result<(), Error> {
        let mut batch = self.batch();
        self.put_bookmark(&mut batch, bookmark)?;
        self.put(&mut batch, SETTINGS, settings)?;
        commit(batch)
    }

    /// Saves only the checkpoint.
    pub(super) fn note(&self, bookmark: &Checkpoint) -> Result<(), Error> {
        let mut batch = self.batch();
        self.put_bookmark(&mut batch, bookmark)?;
        commit(batch)
    }

    /// Records a processed entry and expires rows beyond the limits. `bookmark` must already be past the
    /// entry, and is updated with what expired.
    pub(super) fn record(&self, dealt: &ProcessedEntry<'_>, bookmark: &mut Checkpoint) -> Result<(), Error> {
        let mut batch = self.db.batch().durability((!dealt.mid_batch).then_some(PersistMode::Buffer));
        let key = dealt.position.0.to_be_bytes();
        self.pristine.store(false, Ordering::Relaxed);
        if let Some(fate) = dealt.fate {
            let bytes = fate.encode();
            bookmark.kept.count += 1;
            bookmark.kept.bytes += bytes.len() as u64;
            batch.insert(&self.fates, key, bytes);
            if !dealt.mid_batch {
                bookmark.ended = self.deliveries.number();
            }
        }
        if let Some(attempts) = dealt.attempts {
            self.put(&mut batch, ATTEMPTS, attempts)?;
        }
        if let Some((IdentityKey(hash), fingerprint)) = dealt.identity {
            self.seen.note(&hash, dealt.position);
            batch.insert(&self.identities, hash, [&key[..], &fingerprint.0].concat());
            let flags = dealt.fate.map(|result| DeliveryFlags::of(result, dealt.redelivered));
            let flags = flags.filter(|flags| dealt.history_from.is_some() || flags.is_stopped_stream());
            batch.insert(&self.positions, key, [&hash[..], flags.map(|flags| flags.0).as_slice()].concat());
        }
        if let Some(settings) = dealt.settings {
            self.put(&mut batch, SETTINGS, settings)?;
        }
        if let Some(totals) = dealt.totals {
            self.put(&mut batch, TOTALS, totals)?;
        }
        if let Some(differs) = dealt.differs {
            self.put(&mut batch, DIFFERS, &differs)?;
        }
        let floor = Position(dealt.position.0.saturating_sub(dealt.bounds.window));
        bookmark.floor = bookmark.floor.max(floor);
        self.seen.forget_before(bookmark.floor);
        self.catch_up()?;
        let before = (bookmark.swept, bookmark.kept);
        self.sweep_identities(&mut batch, bookmark, dealt)?;
        self.sweep_fates(&mut batch, bookmark, dealt)?;
        // Rows ahead of the checkpoint are harmless, as in a replay. Deleted ones are not.
        if !dealt.mid_batch || before != (bookmark.swept, bookmark.kept) {
            self.put_bookmark(&mut batch, bookmark)?;
        }
        let all = [&self.state, &self.identities, &self.positions, &self.fates];
        all.into_iter().try_for_each(|rows| memtable::wait(&self.db, rows)).map_err(failed("write"))?;
        commit(batch)?;
        all.into_iter().try_for_each(|rows| memtable::bound(rows, MEMTABLE)).map_err(failed("write"))
    }

    /// Whether this identity may be in the store. Checks memory only.
    pub(super) fn may_hold(&self, IdentityKey(hash): &IdentityKey) -> bool {
        self.seen.may_hold(hash)
    }

    /// Looks up a command by identity. May return one from before the floor.
    pub(super) fn identity(&self, name: &IdentityKey) -> Result<Option<(Position, Fingerprint)>, Error> {
        if self.may_hold(name) { self.place(&name.0) } else { Ok(None) }
    }

    /// The result of the command at `position`, if it is retained.
    pub(super) fn fate(&self, position: Position) -> Result<Option<ApplyResult>, Error> {
        let bytes = self.fates.get(position.0.to_be_bytes()).map_err(failed("read"))?;
        let Some(bytes) = bytes else { return Ok(None) };
        ApplyResult::decode(Bytes::copy_from_slice(&bytes))
            .map(Some)
            .ok_or_else(|| corrupt("a command result"))
    }

    /// Whether the command at `position` was applied or skipped. Covers the whole window, even after its
    /// result has expired.
    pub(super) fn took(&self, position: Position) -> Result<bool, Error> {
        self.positions.contains_key(position.0.to_be_bytes()).map_err(failed("read"))
    }

    fn place(&self, hash: &[u8]) -> Result<Option<(Position, Fingerprint)>, Error> {
        let Some(bytes) = self.identities.get(hash).map_err(failed("read"))? else { return Ok(None) };
        let (at, fingerprint) = bytes.split_at_checked(8).ok_or_else(|| corrupt("an identity"))?;
        let fingerprint = fingerprint.try_into().map_err(|_| corrupt("an identity"))?;
        Ok(Some((position(at)?, Fingerprint(fingerprint))))
    }

    fn bookmark(&self) -> Result<Option<Checkpoint>, Error> {
        let Some(bytes) = self.state.get(CHECKPOINT).map_err(failed("read"))? else { return Ok(None) };
        Checkpoint::decode(&bytes).map(Some).ok_or_else(|| corrupt(CHECKPOINT))
    }

    fn put_bookmark(&self, batch: &mut WriteBatch, bookmark: &Checkpoint) -> Result<(), Error> {
        let bytes = bookmark.encode().map_err(|detail| Error { attempt: "write", detail })?;
        batch.insert(&self.state, CHECKPOINT, bytes);
        Ok(())
    }

    fn row<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, Error> {
        let Some(bytes) = self.state.get(key).map_err(failed("read"))? else { return Ok(None) };
        serde_json::from_slice(&bytes).map(Some).map_err(|_| corrupt(key))
    }

    fn put<T: Serialize>(&self, batch: &mut WriteBatch, key: &str, row: &T) -> Result<(), Error> {
        let bytes = serde_json::to_vec(row).map_err(|e| Error { attempt: "write", detail: e.to_string() })?;
        batch.insert(&self.state, key, bytes);
        Ok(())
    }

    fn batch(&self) -> WriteBatch {
        self.db.batch().durability(Some(PersistMode::Buffer))
    }
}

/// Lists the journals of other boots.
fn stale_journals(folder: &Path, own: &Path) -> std::io::Result<Vec<std::path::PathBuf>> {
    let mut others = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(JOURNAL_PREFIX) && entry.path() != own {
            others.push(entry.path());
        }
    }
    Ok(others)
}

fn commit(batch: WriteBatch) -> Result<(), Error> {
    batch.commit().map_err(failed("write"))
}

fn corrupt(what: &str) -> Error {
    Error { attempt: "read", detail: format!("{what} cannot be decoded") }
}

/// The identity's hash in a row of `positions`.
fn identity_hash(row: &[u8]) -> Result<&[u8; 32], Error> {
    row.first_chunk().ok_or_else(|| corrupt("an identity"))
}

fn position(key: &[u8]) -> Result<Position, Error> {
    key.try_into().map(|bytes| Position(u64::from_be_bytes(bytes))).map_err(|_| corrupt("a position"))
}
