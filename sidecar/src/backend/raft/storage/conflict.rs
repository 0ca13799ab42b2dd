//! The marker of a store whose committed entries [conflict](crate::backend::raft::recovery::conflict) with a leader's.
//!
//! Such a store may hold the only copy of acknowledged commands. While the marker exists, nothing replaces, purges or
//! deletes it, or a store that was set aside earlier.

use std::fs;
use std::io;
use std::path::Path;

use decree_wire::position::Incarnation;
use serde::{Deserialize, Serialize};

use super::marker;

const NAME: &str = "conflict";

#[derive(Serialize, Deserialize)]
enum StoredMarker {
    V1 { incarnation: Incarnation },
}

pub(crate) fn is_marked(folder: &Path) -> bool {
    marker::path(folder, NAME).exists()
}

pub(crate) fn mark(folder: &Path, incarnation: Incarnation) -> io::Result<()> {
    marker::write(folder, NAME, &StoredMarker::V1 { incarnation })
}

/// Removes the marker if a recovery has continued the group from this store, which is then in a later incarnation.
pub(crate) fn clear_if_recovered(folder: &Path, current: &Incarnation) -> io::Result<()> {
    match marker::read(folder, NAME)? {
        Some(StoredMarker::V1 { incarnation }) if incarnation != *current => {
            fs::remove_file(marker::path(folder, NAME))
        }
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_keeps_its_format_and_lasts_for_its_incarnation() {
        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path();
        fs::create_dir(folder.join(marker::STORE)).unwrap();
        mark(folder, Incarnation("one".into())).unwrap();
        let stored = fs::read_to_string(folder.join("log/conflict")).unwrap();
        assert_eq!(stored, r#"{"V1":{"incarnation":"one"}}"#);
        clear_if_recovered(folder, &Incarnation("one".into())).unwrap();
        assert!(is_marked(folder));
        clear_if_recovered(folder, &Incarnation("two".into())).unwrap();
        assert!(!is_marked(folder));
    }
}
