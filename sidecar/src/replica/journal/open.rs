//! Opens the journal, and recovers the state that the previous sidecar process left in it.

use std::fs;
use std::path::{Path, PathBuf};

use decree_wire::settings::Settings;
use serde::de::DeserializeOwned;

use super::intent::IntentFile;
use super::owner::{self, JOURNAL_PREFIX};
use super::store::{Batch, Store};
use super::window::Window;
use super::{
    ATTEMPTS, CHECKPOINT, CONTRADICTIONS, DISPUTE, DOUBTS, ENDED, Error, Journal, LEGACY_INTENT, MISMATCH,
    PACING, REBOOTED, REFUSED_EVENTS, REPLAY_TARGET, RESTORING, REVISIONS, SCHEDULES, SETTINGS,
    SUBSCRIPTIONS, SURVIVOR, TOTALS, format, put,
};
use crate::app::instance::InstanceId;
use crate::protocol::pacing::Pacing;
use crate::protocol::revisions::StoredRevisions;
use crate::protocol::subscriptions::ledger::Ledger;
use crate::replica::core::schedules::ActiveSchedules;
use crate::replica::core::totals::AppliedTotals;
use crate::replica::dispute::doubts::{Doubts, StoredDoubts};
use crate::replica::dispute::{Dispute, StoredDispute};
use crate::replica::schema::{
    Attempts, Checkpoint, Contradiction, DeliveryIntent, DigestMismatch, ReplayTarget,
};
use crate::util::file_lock::FileLock;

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
    pub(crate) dispute: Option<Dispute>,
    pub(crate) doubts: Doubts,
    pub(crate) pacing: Pacing,
    /// A journal from another boot was discarded when this one was created.
    pub(crate) rebooted: bool,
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

    /// Opens this pod's journal for this boot and deletes all others. `listening` is the instance that was running
    /// before this sidecar.
    pub(crate) fn open_directory(
        folder: &Path,
        boot: &str,
        pod: &str,
        listening: Option<&InstanceId>,
    ) -> Result<(Self, Recovered), Error> {
        let io = |error: std::io::Error| Error { attempt: "open", detail: error.to_string() };
        fs::create_dir_all(folder).map_err(io)?;
        let lock = owner::claim(folder, pod).map_err(io)?;
        let file_name = format!("{JOURNAL_PREFIX}{boot}");
        let new = format!("{JOURNAL_PREFIX}{boot}.new");
        let path = folder.join(file_name);
        let new = folder.join(new);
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
                listening.map_or(Ok(()), |instance| put(&mut batch, SURVIVOR, instance))?;
                store.commit(batch)?;
            }
            fs::rename(new, &path).map_err(io)?;
            owner::sync(folder).map_err(io)?;
        }
        for other in others {
            fs::remove_dir_all(other).map_err(io)?;
        }
        format::migrate(&path)?;
        Self::recover(&path, lock)
    }

    fn recover(folder: &Path, lock: FileLock) -> Result<(Self, Recovered), Error> {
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
        let ended = checkpoint
            .as_ref()
            .map_or(0, |checkpoint| checkpoint.ended)
            .max(journal.row(ENDED)?.unwrap_or(0));
        journal.intents.continue_after(ended);
        let open_intent = last_intent.filter(|(number, _)| *number > ended).map(|(_, intent)| intent);
        if let Some(Checkpoint { floor, last: Some(last), .. }) = &checkpoint {
            let identities = journal.identities.get_mut();
            journal.window.segments.get_mut().scan(*floor..=last.position, |row| {
                identities.insert(&row.key, row.position);
                Ok::<_, Error>(())
            })?;
        }
        let recovered = Recovered {
            checkpoint,
            settings: journal.row(SETTINGS)?,
            unreadable_intent: matches!(open_intent, Some(None)),
            intent: journal.migrate_legacy_intent()?.or(open_intent.flatten()),
            attempts: journal.row(ATTEMPTS)?.unwrap_or_default(),
            replay_target: journal.row(REPLAY_TARGET)?,
            mismatch: journal.row(MISMATCH)?,
            contradictions: journal.row(CONTRADICTIONS)?.unwrap_or_default(),
            dispute: journal.row(DISPUTE)?.map(|StoredDispute::V1(dispute)| dispute),
            doubts: journal.row(DOUBTS)?.map(|StoredDoubts::V1(doubts)| doubts).unwrap_or_default(),
            pacing: journal.row(PACING)?.unwrap_or_default(),
            rebooted: journal.row(REBOOTED)?.unwrap_or_default(),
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

    /// Migrates a delivery intent from the legacy row to the intent file.
    fn migrate_legacy_intent(&self) -> Result<Option<DeliveryIntent>, Error> {
        let Some(intent) = self.row(LEGACY_INTENT)? else { return Ok(None) };
        self.intents.write(&intent)?;
        let mut batch = Batch::default();
        batch.remove(LEGACY_INTENT);
        self.commit(batch)?;
        Ok(Some(intent))
    }

    pub(super) fn row<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, Error> {
        let Some(bytes) = self.store.get(key)? else { return Ok(None) };
        serde_json::from_slice(&bytes).map(Some).map_err(|_| Error::corrupt(key))
    }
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
