//! The marker of a store that has lost acknowledged entries, and the step at startup that sets such a store aside.

use std::io;
use std::path::Path;

use decree_wire::position::Incarnation;
use serde::{Deserialize, Serialize};

use super::genesis::Genesis;
use super::log_store::OfflineStore;
use super::marker::STORE;
use super::{conflict, marker};
use crate::backend::raft::recovery;
use crate::backend::raft::types::LogId;

const NAME: &str = "stale";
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
        let Some(StoredMarker::V1(marker)) = marker::read(folder, NAME)? else { return Ok(None) };
        let applies =
            marker.incarnation == genesis.incarnation && last.is_none_or(|last| last.index() < marker.lost);
        Ok(applies.then_some(marker))
    }

    /// Replaces the marker atomically and durably.
    pub(crate) fn write(self, folder: &Path) -> io::Result<()> {
        marker::write(folder, NAME, &StoredMarker::V1(self))
    }
}

/// Sets the store aside if it is marked as replaceable, so that the member starts with a new ID. `prepare` runs first.
/// If interrupted, the next start repeats both.
pub(crate) fn set_aside(folder: &Path, prepare: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    if !marker::path(folder, NAME).exists() || conflict::is_marked(folder) {
        return Ok(());
    }
    // A recovery may have chosen this log since.
    if recovery::read_step(folder)?.is_some() || !is_replaceable(folder)? {
        return Ok(());
    }
    prepare()?;
    marker::move_store(folder, SET_ASIDE)
}

fn is_replaceable(folder: &Path) -> io::Result<bool> {
    // The store exists, so it needs no new member ID.
    let store = OfflineStore::open(&folder.join(STORE), || 0)?;
    let Some(genesis) = store.genesis()? else { return Ok(false) };
    Ok(Marker::read(folder, &genesis, store.last())?.is_some_and(|marker| marker.is_replaceable))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::ErrorKind;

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
        recovery::write_step(folder, &RecoveryStep::Held(incarnation.clone())).unwrap();
        assert!(stays(marker.clone()));
        fs::remove_file(folder.join("recovery")).unwrap();
        conflict::mark(folder, incarnation).unwrap();
        assert!(stays(marker.clone()));
        fs::remove_file(folder.join("log/conflict")).unwrap();
        assert!(set_aside(folder, || Err(ErrorKind::Other.into())).is_err());

        fs::create_dir_all(folder.join(SET_ASIDE).join("earlier")).unwrap();
        assert!(!stays(marker));
        assert_eq!(OfflineStore::open(&folder.join(SET_ASIDE), || 0).unwrap().id(), 9);
        let stored = fs::read_to_string(folder.join(SET_ASIDE).join("stale")).unwrap();
        assert_eq!(stored, r#"{"V1":{"incarnation":"one","lost":6,"isReplaceable":true}}"#);
    }
}
