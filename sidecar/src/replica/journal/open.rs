//! Opens the journal, and recovers the state that the previous sidecar process left in it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use decree_wire::position::Position;
use decree_wire::settings::Settings;
use serde::de::DeserializeOwned;

use super::intent::IntentFile;
use super::migrate::migrate;
use super::owner::{self, JOURNAL_PREFIX};
use super::store::{Batch, Store};
use super::window::Window;
use super::{
    ATTEMPTS, CHECKPOINT, CONTRADICTIONS, DAMAGED, DIFFERENCES, DISPUTE, DOUBTS, ENDED, ERASURE, Error,
    Journal, MISMATCH, PACING, REBOOTED, REFUSED_EVENTS, REPLAY_TARGET, RESTORING, REVISIONS, SCHEDULES,
    SETTINGS, SUBSCRIPTIONS, SURVIVOR, TOTALS, format, put,
};
use crate::app::instance::InstanceId;
use crate::protocol::pacing::Pacing;
use crate::protocol::revisions::StoredRevisions;
use crate::protocol::subscriptions::ledger::Ledger;
use crate::replica::core::schedules::ActiveSchedules;
use crate::replica::core::totals::AppliedTotals;
use crate::replica::differences::{Differences, StoredDifferences};
use crate::replica::dispute::doubts::{Doubts, StoredDoubts};
use crate::replica::dispute::{Dispute, StoredDispute};
use crate::replica::schema::{
    Attempts, Checkpoint, Contradiction, DeliveryIntent, DigestMismatch, ReplayTarget,
};
use crate::util::file_lock::FileLock;

/// The name of a damaged journal until its successor exists. It then counts as that of another boot.
const DAMAGED_JOURNAL: &str = "journal-damaged";

/// The state recovered from the previous sidecar process.
#[derive(Debug)]
pub(crate) struct Recovered {
    pub(crate) checkpoint: Option<Checkpoint>,
    pub(crate) settings: Option<Settings>,
    /// A delivery that did not finish.
    pub(crate) intent: Option<DeliveryIntent>,
    /// An unfinished delivery has an intent that this build cannot decode.
    pub(crate) unreadable_intent: bool,
    pub(crate) attempts: Attempts,
    pub(crate) replay_target: Option<ReplayTarget>,
    pub(crate) mismatch: Option<DigestMismatch>,
    pub(crate) contradictions: Vec<Contradiction>,
    pub(crate) differences: Differences,
    pub(crate) dispute: Option<Dispute>,
    pub(crate) doubts: Doubts,
    pub(crate) pacing: Pacing,
    /// A journal was discarded when this one was created.
    pub(crate) rebooted: bool,
    /// That journal was damaged. Otherwise it was from another boot.
    pub(crate) damaged: bool,
    /// The instance that may hold the commands of that journal.
    pub(crate) survivor: Option<InstanceId>,
    pub(crate) totals: AppliedTotals,
    pub(crate) schedules: ActiveSchedules,
    pub(crate) subscriptions: Ledger,
    pub(crate) revisions: Option<StoredRevisions>,
    /// The instance that received part of a snapshot, if a restore was interrupted.
    pub(crate) restoring: Option<InstanceId>,
}

impl Journal {
    /// Opens this pod's journal for this boot, as if the application had not started yet.
    #[cfg(test)]
    pub(crate) fn open(folder: &Path, boot: &str, pod: &str) -> Result<(Self, Recovered), Error> {
        Self::open_directory(folder, boot, pod, None)
    }

    /// Opens this pod's journal for this boot and deletes all others. A damaged one is replaced by an empty one.
    /// `listening` is the instance that was running before this sidecar.
    pub(crate) fn open_directory(
        folder: &Path,
        boot: &str,
        pod: &str,
        listening: Option<&InstanceId>,
    ) -> Result<(Self, Recovered), Error> {
        fs::create_dir_all(folder).map_err(Error::during("open"))?;
        let lock = Arc::new(owner::claim(folder, pod).map_err(Error::during("open"))?);
        let name = format!("{JOURNAL_PREFIX}{boot}");
        let path = folder.join(&name);
        let open = || {
            create_if_missing(folder, &name, listening)?;
            owner::label(&path, pod);
            migrate(&path)?;
            Self::recover(&path, Arc::clone(&lock))
        };
        match open() {
            Err(error) if error.is_damage() => {
                tracing::error!(%error, "the journal is damaged; discarding it and rebuilding the application");
                // Deleting it first would make the application look empty after a crash.
                fs::rename(&path, folder.join(DAMAGED_JOURNAL)).map_err(Error::during("open"))?;
                open()
            }
            opened => opened,
        }
    }

    fn recover(folder: &Path, lock: Arc<FileLock>) -> Result<(Self, Recovered), Error> {
        let (intents, last_intent) = IntentFile::open(folder)?;
        let mut journal = Self {
            store: Store::open(folder)?,
            window: Window::open(folder)?,
            identities: Default::default(),
            intents,
            rewinds: Default::default(),
            crash_point: None,
            _lock: lock,
        };
        let checkpoint = journal.store.get(CHECKPOINT)?;
        let decode = |bytes: &[u8]| Checkpoint::decode(bytes).ok_or_else(|| Error::corrupt(CHECKPOINT));
        let checkpoint = checkpoint.as_deref().map(decode).transpose()?;
        let erasure = journal.row(ERASURE)?;
        let checkpoint = checkpoint.map(|checkpoint| Checkpoint { erasure, ..checkpoint });
        let ended = checkpoint
            .as_ref()
            .map_or(0, |checkpoint| checkpoint.ended)
            .max(journal.row(ENDED)?.unwrap_or(0));
        journal.intents.continue_after(ended);
        let open_intent = last_intent.filter(|(number, _)| *number > ended).map(|(_, intent)| intent);
        let indexed =
            checkpoint.as_ref().and_then(|checkpoint| Some(checkpoint.floor..=checkpoint.position()?));
        let identities = journal.identities.get_mut();
        // Also verifies the rows outside the window, so that damage which stopped the previous process is found again.
        journal.window.segments.get_mut().scan(Position(0)..=Position(u64::MAX), |row| {
            if indexed.as_ref().is_some_and(|indexed| indexed.contains(&row.position)) {
                identities.insert(&row.key, row.position);
            }
            Ok::<_, Error>(())
        })?;
        let recovered = Recovered {
            checkpoint,
            settings: journal.row(SETTINGS)?,
            unreadable_intent: matches!(open_intent, Some(None)),
            intent: open_intent.flatten(),
            attempts: journal.row(ATTEMPTS)?.unwrap_or_default(),
            replay_target: journal.row(REPLAY_TARGET)?,
            mismatch: journal.row(MISMATCH)?,
            contradictions: journal.row(CONTRADICTIONS)?.unwrap_or_default(),
            differences: journal.row(DIFFERENCES)?.map(|StoredDifferences::V1(all)| all).unwrap_or_default(),
            dispute: journal.row(DISPUTE)?.map(|StoredDispute::V1(dispute)| dispute),
            doubts: journal.row(DOUBTS)?.map(|StoredDoubts::V1(doubts)| doubts).unwrap_or_default(),
            pacing: journal.row(PACING)?.unwrap_or_default(),
            rebooted: journal.row(REBOOTED)?.unwrap_or_default(),
            damaged: journal.row(DAMAGED)?.unwrap_or_default(),
            survivor: journal.row(SURVIVOR)?,
            totals: journal.row(TOTALS)?.unwrap_or_default(),
            schedules: journal.row(SCHEDULES)?.unwrap_or_default(),
            subscriptions: Ledger::join(
                journal.row(SUBSCRIPTIONS)?.unwrap_or_default(),
                journal.row(REFUSED_EVENTS)?.unwrap_or_default(),
            ),
            revisions: journal.row(REVISIONS)?,
            restoring: journal.row(RESTORING)?,
        };
        Ok((journal, recovered))
    }

    pub(super) fn row<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, Error> {
        let Some(bytes) = self.store.get(key)? else { return Ok(None) };
        serde_json::from_slice(&bytes).map(Some).map_err(|_| Error::corrupt(key))
    }
}

/// Creates the journal called `name` unless it exists, and deletes all others.
fn create_if_missing(folder: &Path, name: &str, listening: Option<&InstanceId>) -> Result<(), Error> {
    let io = |error: std::io::Error| Error { attempt: "open", detail: error.to_string() };
    let path = folder.join(name);
    let new = folder.join(format!("{name}.new"));
    if new.exists() {
        fs::remove_dir_all(&new).map_err(io)?;
    }
    let others = stale_journals(folder, &path).map_err(io)?;
    if !path.exists() {
        // Create under a temporary name and rename, so that a half-created journal is never opened. Record
        // the reboot before deleting the journals that show it.
        let store = format::create(&new)?;
        if !others.is_empty() {
            let mut batch = Batch::default();
            put(&mut batch, REBOOTED, &true)?;
            put(&mut batch, DAMAGED, &others.contains(&folder.join(DAMAGED_JOURNAL)))?;
            listening.map_or(Ok(()), |instance| put(&mut batch, SURVIVOR, instance))?;
            store.commit(batch)?;
        }
        fs::rename(new, &path).map_err(io)?;
        owner::sync(folder).map_err(io)?;
    }
    others.iter().try_for_each(fs::remove_dir_all).map_err(io)
}

/// Lists the journals of other boots.
fn stale_journals(folder: &Path, current: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut others = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(JOURNAL_PREFIX) && entry.path() != current {
            others.push(entry.path());
        }
    }
    Ok(others)
}
