//! Keeps a member's record of the skipped commands beside its log.
//!
//! Skips are not in the log, and the configuration that lists them is deleted with its engine. A log that outlives both
//! would otherwise be replayed with the skipped commands.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use decree_wire::document::Document;
use decree_wire::document::skips::SkipRecord;
use serde::{Deserialize, Serialize};

const FILE: &str = "skips.json";
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    #[serde(flatten)]
    record: SkipRecord,
}

/// Stores the document's skips in the directory `state`, and adds the stored ones to the document. Only a group that the
/// operator manages is affected, because any other configuration is the user's own file.
pub(super) fn synchronize(state: &Path, document: &mut Document) -> io::Result<()> {
    if document.group.as_ref().is_none_or(|group| group.fixed.is_some()) {
        return Ok(());
    }
    let stored = read(state)?;
    let mut record = document.skip_record();
    record.merge(&stored);
    if !stored.includes(&record) {
        write(state, &record)?;
    }
    document.skips.skipped = record.skipped;
    document.unaffected_by_skips = record.unaffected;
    Ok(())
}

fn read(state: &Path) -> io::Result<SkipRecord> {
    let stored: Stored = match fs::read(state.join(FILE)) {
        Ok(bytes) => serde_json::from_slice(&bytes)?,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(SkipRecord::default()),
        Err(error) => return Err(error),
    };
    if stored.version != VERSION {
        return Err(io::Error::other(format!("{FILE} has the unknown version {}", stored.version)));
    }
    Ok(stored.record)
}

fn write(state: &Path, record: &SkipRecord) -> io::Result<()> {
    fs::create_dir_all(state)?;
    let temporary = state.join(FILE).with_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(&serde_json::to_vec(&Stored { version: VERSION, record: record.clone() })?)?;
    file.sync_all()?;
    fs::rename(temporary, state.join(FILE))?;
    File::open(state)?.sync_all()
}

#[cfg(test)]
mod tests {
    use decree_wire::document::group::Group;
    use decree_wire::document::skips::Place;
    use decree_wire::position::{Incarnation, Position};

    use super::*;

    fn place(position: u64) -> Place {
        Place { log: Incarnation("one".into()), position: Position(position) }
    }

    fn skipping(positions: &[u64]) -> Document {
        let mut document = Document { group: Some(Group::default()), ..Document::default() };
        document.skips.skipped = positions.iter().copied().map(place).collect();
        document
    }

    #[test]
    fn a_configuration_without_the_earlier_skips_gets_them_from_the_volume() {
        let state = tempfile::tempdir().unwrap();
        let mut first = skipping(&[7]);
        first.unaffected_by_skips.insert("audit", &place(7));
        synchronize(state.path(), &mut first).unwrap();
        let mut second = skipping(&[9]);
        synchronize(state.path(), &mut second).unwrap();
        let mut third = skipping(&[]);
        synchronize(state.path(), &mut third).unwrap();
        assert_eq!(third.skips.skipped, [place(9), place(7)]);
        assert!(third.unaffected_by_skips.contains("audit", &place(7)));
    }

    #[test]
    fn nothing_is_stored_without_a_skip_or_a_group() {
        let state = tempfile::tempdir().unwrap();
        synchronize(state.path(), &mut skipping(&[])).unwrap();
        synchronize(state.path(), &mut Document { group: None, ..skipping(&[7]) }).unwrap();
        assert!(!state.path().join(FILE).exists());
    }

    #[test]
    fn an_unreadable_record_is_an_error_and_is_kept() {
        let state = tempfile::tempdir().unwrap();
        for content in ["{", r#"{"version":2}"#] {
            fs::write(state.path().join(FILE), content).unwrap();
            assert!(synchronize(state.path(), &mut skipping(&[7])).is_err());
            assert_eq!(fs::read_to_string(state.path().join(FILE)).unwrap(), content);
        }
    }
}
