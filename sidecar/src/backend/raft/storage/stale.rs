//! The marker of a store that has lost acknowledged entries, and the step at startup that sets such a store aside.
//!
//! The marker is a file inside the store, so it moves with the store. Older releases ignore it.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use decree_wire::position::Incarnation;
use serde::{Deserialize, Serialize};

use super::genesis::Genesis;
use super::log_store::OfflineStore;
use crate::backend::raft::recovery;
use crate::backend::raft::types::LogId;

const STORE: &str = "log";
const MARKER: &str = "log/stale";
const TEMP_MARKER: &str = "log/stale.new";
/// The directory of the last store that was set aside.
pub(crate) const SET_ASIDE: &str = "log.stale";

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Marker {
    pub(crate) incarnation: Incarnation,
    /// The index of an acknowledged entry that the store lacks.
    pub(crate) lost: u64,
    /// A leader has confirmed its leadership with a quorum of other members.
    pub(crate) is_replaceable: bool,
}

#[derive(Serialize, Deserialize)]
enum StoredMarker {
    V1(Marker),
}

impl Marker {
    /// Reads the marker in a member's directory. It is void if a recovery or an older release has continued the log.
    pub(crate) fn read(folder: &Path, genesis: &Genesis, last: Option<LogId>) -> io::Result<Option<Self>> {
        let StoredMarker::V1(marker) = match fs::read(folder.join(MARKER)) {
            Ok(bytes) => serde_json::from_slice::<StoredMarker>(&bytes)?,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let applies =
            marker.incarnation == genesis.incarnation && last.is_none_or(|last| last.index() < marker.lost);
        Ok(applies.then_some(marker))
    }

    /// Replaces the marker atomically and durably.
    pub(crate) fn write(self, folder: &Path) -> io::Result<()> {
        let mut file = File::create(folder.join(TEMP_MARKER))?;
        file.write_all(&serde_json::to_vec(&StoredMarker::V1(self))?)?;
        file.sync_all()?;
        fs::rename(folder.join(TEMP_MARKER), folder.join(MARKER))?;
        File::open(folder.join(STORE))?.sync_all()
    }
}

/// Sets the store aside if it is marked as replaceable, so that the member starts with a new ID. `prepare` runs first.
/// If interrupted, the next start repeats both.
pub(crate) fn set_aside(folder: &Path, prepare: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    // A recovery may have chosen this log since.
    if !folder.join(MARKER).exists() || recovery::read_step(folder)?.is_some() || !is_replaceable(folder)? {
        return Ok(());
    }
    prepare()?;
    let target = folder.join(SET_ASIDE);
    if target.exists() {
        fs::remove_dir_all(&target)?;
    }
    fs::rename(folder.join(STORE), &target)?;
    tracing::warn!(path = %target.display(), "set the stale log aside, to join the group as a new member");
    File::open(folder)?.sync_all()
}

fn is_replaceable(folder: &Path) -> io::Result<bool> {
    // The store exists, so it needs no new member ID.
    let store = OfflineStore::open(&folder.join(STORE), || 0)?;
    let Some(genesis) = store.genesis()? else { return Ok(false) };
    Ok(Marker::read(folder, &genesis, store.last())?.is_some_and(|marker| marker.is_replaceable))
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::backend::raft::recovery::RecoveryStep;
    use crate::backend::raft::storage::log_store;
    use crate::backend::raft::types::{CommittedLeaderId, Entry};

    #[test]
    fn a_store_is_set_aside_only_by_a_confirmed_marker_that_still_applies() {
        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path();
        let incarnation = Incarnation("one".into());
        log_store::renew(folder, &Genesis::fixed(incarnation.clone()), || 9).unwrap();
        let last = Entry { log_id: LogId::new(CommittedLeaderId::new(1), 5), payload: EntryPayload::Blank };
        OfflineStore::open(&folder.join(STORE), || 0).unwrap().append([last]).unwrap();
        let stays = |marker: Marker| {
            marker.write(folder).unwrap();
            set_aside(folder, || Ok(())).unwrap();
            folder.join(STORE).exists()
        };
        let marker = Marker { incarnation: incarnation.clone(), lost: 6, is_replaceable: true };
        assert!(stays(Marker { is_replaceable: false, ..marker.clone() }));
        assert!(stays(Marker { lost: 5, ..marker.clone() }));
        assert!(stays(Marker { incarnation: Incarnation("earlier".into()), ..marker.clone() }));
        recovery::write_step(folder, &RecoveryStep::Held(incarnation)).unwrap();
        assert!(stays(marker.clone()));
        fs::remove_file(folder.join("recovery")).unwrap();
        assert!(set_aside(folder, || Err(ErrorKind::Other.into())).is_err());

        fs::create_dir_all(folder.join(SET_ASIDE).join("earlier")).unwrap();
        assert!(!stays(marker));
        assert_eq!(OfflineStore::open(&folder.join(SET_ASIDE), || 0).unwrap().id(), 9);
        let stored = fs::read_to_string(folder.join(SET_ASIDE).join("stale")).unwrap();
        assert_eq!(stored, r#"{"V1":{"incarnation":"one","lost":6,"isReplaceable":true}}"#);
    }
}
