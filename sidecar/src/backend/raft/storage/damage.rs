//! The marker of a store with proven damage, and the step that sets such a store aside without opening it.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{conflict, marker};
use crate::backend::raft::recovery;

const NAME: &str = "damaged";
/// The directory of the last damaged store that was set aside.
pub(crate) const SET_ASIDE: &str = "log.damaged";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// Some entries cannot be read. The member still votes and stores new entries.
    Usable,
    /// Raft cannot run without the damaged part.
    Unusable,
    /// A leader has confirmed its leadership with a quorum of other members.
    Replaceable,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marker {
    pub(crate) stage: Stage,
    /// The error that proved the damage.
    pub(crate) cause: String,
}

#[derive(Serialize, Deserialize)]
enum StoredMarker {
    V1(Marker),
}

impl Marker {
    pub(crate) fn read(folder: &Path) -> io::Result<Option<Self>> {
        Ok(marker::read(folder, NAME)?.map(|StoredMarker::V1(marker)| marker))
    }

    pub(crate) fn write(self, folder: &Path) -> io::Result<()> {
        marker::write(folder, NAME, &StoredMarker::V1(self))
    }
}

/// Acts on the marker at startup. Returns its cause if the store is still there, and must not be opened.
pub(crate) fn run_pending(
    folder: &Path,
    prepare: impl FnOnce() -> io::Result<()>,
) -> io::Result<Option<String>> {
    let Some(marker) = Marker::read(folder)? else { return Ok(None) };
    match marker.stage {
        Stage::Usable => Ok(None),
        Stage::Unusable => Ok(Some(marker.cause)),
        // The leader's confirmation is outdated, and a recovery may have chosen this log.
        Stage::Replaceable if conflict::is_marked(folder) || recovery::read_step(folder)?.is_some() => {
            Marker { stage: Stage::Usable, ..marker }.write(folder).map(|()| None)
        }
        Stage::Replaceable => set_aside(folder, prepare).map(|()| None),
    }
}

/// Runs `prepare`, and sets the store aside. The caller must have confirmed that a leader has a quorum of other members.
pub(crate) fn set_aside(folder: &Path, prepare: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    if conflict::is_marked(folder) {
        return Err(io::Error::other("it conflicts with the group's log, so it must be kept"));
    }
    prepare()?;
    // The record is about this store, and must not be carried out on the next one.
    recovery::clear_step(folder)?;
    marker::move_store(folder, SET_ASIDE)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use decree_wire::position::Incarnation;

    use super::*;
    use crate::backend::raft::recovery::RecoveryStep;

    #[test]
    fn only_a_confirmed_marker_sets_a_store_aside_and_never_one_that_is_still_needed() {
        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path();
        let store = folder.join(marker::STORE);
        fs::create_dir(&store).unwrap();
        let start = |stage| {
            Marker { stage, cause: "a bit".into() }.write(folder).unwrap();
            (run_pending(folder, || Ok(())).unwrap(), store.exists())
        };
        assert_eq!(start(Stage::Usable), (None, true));
        assert_eq!(start(Stage::Unusable), (Some("a bit".into()), true));

        let incarnation = Incarnation("one".into());
        recovery::write_step(folder, &RecoveryStep::Held(incarnation.clone())).unwrap();
        assert_eq!(start(Stage::Replaceable), (None, true));
        assert_eq!(Marker::read(folder).unwrap().unwrap().stage, Stage::Usable);
        recovery::clear_step(folder).unwrap();

        conflict::mark(folder, incarnation).unwrap();
        assert_eq!(start(Stage::Replaceable), (None, true));
        assert!(set_aside(folder, || Ok(())).is_err() && store.exists());
        fs::remove_file(store.join("conflict")).unwrap();

        assert_eq!(start(Stage::Replaceable), (None, false));
        let stored = fs::read_to_string(folder.join(SET_ASIDE).join(NAME)).unwrap();
        assert_eq!(stored, r#"{"V1":{"stage":"Replaceable","cause":"a bit"}}"#);
    }
}
