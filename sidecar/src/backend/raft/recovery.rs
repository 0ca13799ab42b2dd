//! The recovery record: a file next to the store that freezes the member or schedules a new incarnation.
//!
//! A scheduled step runs at the next start, before anything else opens the store. It is repeated if it was
//! interrupted.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use decree_wire::position::Incarnation;
use serde::{Deserialize, Serialize};

use super::storage::genesis::Genesis;
use super::storage::log_store::{self, OfflineStore};
use super::types::{Member, MemberId};

pub(crate) mod conflict;
pub(crate) mod fence;
pub mod freeze;
pub mod isolation;
mod leader_check;
pub(crate) mod rejoin;
pub(crate) mod repair;
pub mod restore;
pub(crate) mod startup;

const FILE_NAME: &str = "recovery";
const TEMP_FILE_NAME: &str = "recovery.new";

/// The most recent recovery instruction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RecoveryStep {
    /// Stay frozen in this incarnation.
    Held(Incarnation),
    /// Start this incarnation from the existing log, as the only voter, at the given address.
    Begin(Box<Genesis>, Member),
    /// Start this incarnation with an empty log and a new member ID.
    Renew(Box<Genesis>),
    /// Start the next incarnation from the staged, restored log.
    Restored,
}

/// Reads the recovery record, if there is one.
///
/// # Errors
/// Fails if the file cannot be read or parsed.
pub(crate) fn read_step(folder: &Path) -> io::Result<Option<RecoveryStep>> {
    match fs::read(folder.join(FILE_NAME)) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|error| io::Error::new(ErrorKind::InvalidData, error)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Replaces the recovery record atomically and durably.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn write_step(folder: &Path, step: &RecoveryStep) -> io::Result<()> {
    let temp = folder.join(TEMP_FILE_NAME);
    let mut file = File::create(&temp)?;
    file.write_all(&serde_json::to_vec(step)?)?;
    file.sync_all()?;
    fs::rename(temp, folder.join(FILE_NAME))?;
    sync(folder)
}

/// Removes the recovery record, if there is one.
pub(crate) fn clear_step(folder: &Path) -> io::Result<()> {
    match fs::remove_file(folder.join(FILE_NAME)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync(folder)),
    }
}

/// Carries out the recorded step at startup. Returns whether the member is frozen.
///
/// # Errors
/// Fails if the disk is unusable.
pub(crate) fn run_pending(
    folder: &Path,
    new_id: impl FnOnce() -> MemberId,
) -> Result<bool, log_store::Error> {
    let failed = |error: io::Error| log_store::Error { attempt: "recover", detail: error.to_string() };
    let step = read_step(folder).map_err(failed)?;
    if step != Some(RecoveryStep::Restored) {
        // Discard an incomplete restore. It is fetched again.
        log_store::clear_restored(folder)?;
    }
    let Some(step) = step else { return Ok(false) };
    match step {
        RecoveryStep::Held(incarnation) => {
            // The record may be stale if the store has since moved to another incarnation.
            let stored = OfflineStore::open(&folder.join("log"), new_id)?.genesis()?;
            return Ok(stored.is_some_and(|genesis| genesis.incarnation == incarnation));
        }
        RecoveryStep::Begin(genesis, member) => {
            tracing::warn!(incarnation = %genesis.incarnation, "starting a new group epoch from the existing log");
            OfflineStore::open(&folder.join("log"), new_id)?.begin(&genesis, member)?;
        }
        RecoveryStep::Renew(genesis) => {
            tracing::warn!(incarnation = %genesis.incarnation, "discarding the log to join a new group epoch");
            log_store::renew(folder, &genesis, new_id)?;
        }
        RecoveryStep::Restored => {
            tracing::warn!("starting a new group epoch from the restored log");
            log_store::restore(folder)?;
        }
    }
    clear_step(folder).map_err(failed)?;
    Ok(false)
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}
