//! Fuzzing entry points for the replica's rows. `crate::fuzz` describes what they return.

use std::fmt::Debug;
use std::fs;

use decree_wire::position::Position;

use super::Journal;
use super::intent::{self, IntentFile};
use super::store::{self, Store};
use crate::replica::schema::{ApplyResult, Checkpoint};
use crate::replica::values::Values;
use crate::snapshot::fuzz::TempParts;

/// Decodes a checkpoint.
pub fn checkpoint(bytes: &[u8]) -> Option<(impl Debug + PartialEq + use<>, Vec<u8>)> {
    let checkpoint = Checkpoint::decode(bytes)?;
    let encoded = checkpoint.encode().expect("encode the checkpoint");
    Some((checkpoint, encoded))
}

/// Decodes the result of a command.
pub fn apply_result(bytes: &[u8]) -> Option<(impl Debug + PartialEq + use<>, Vec<u8>)> {
    let result = ApplyResult::decode(bytes.to_vec().into())?;
    let encoded = result.encode();
    Some((result, encoded))
}

/// Decodes the latest delivery intent in an intent file.
pub fn intent_slot(file: &[u8]) -> Option<(impl Debug + PartialEq + use<>, Vec<u8>)> {
    let folder = tempfile::tempdir().expect("create a temporary directory");
    let path = folder.path().join(intent::NAME);
    let open = |content: &[u8]| {
        fs::write(&path, content).expect("write the intent file");
        IntentFile::open(folder.path()).ok()
    };
    let intent = open(file)?.1?.1?;
    open(&[]).expect("open an empty file").0.write(&intent).expect("encode the intent");
    Some((intent, fs::read(&path).expect("read the intent file")))
}

/// Opens a file of state rows and results. Returns its content afterward, or `None` if it is refused.
pub fn open_journal_rows(file: &[u8]) -> Option<Vec<u8>> {
    let folder = tempfile::tempdir().expect("create a temporary directory");
    let path = folder.path().join(store::NAME);
    fs::write(&path, file).expect("write the file");
    let rows = Store::open(folder.path()).ok()?.rows.into_inner();
    for (_, location) in rows.results(Position(0)..=Position(u64::MAX)) {
        rows.read(location).expect("read an indexed result");
    }
    Some(fs::read(&path).expect("read the file"))
}

/// Decodes the replica's values in a snapshot.
pub fn snapshot_values(bytes: &[u8]) -> Option<(impl Debug + PartialEq + use<>, Vec<u8>)> {
    let values = Values::read(bytes).ok()?;
    let encoded = serde_json::to_vec(&values).expect("encode the values");
    Some((values, encoded))
}

/// Imports the uncompressed parts of a snapshot into a new journal, and returns the window records that the journal
/// then exports. Returns `None` if any step fails.
pub fn import_journal_rows(values: &[u8], window: &[u8], outcomes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let values = Values::read(values).ok()?;
    let parts = TempParts::new();
    let (journal, _) =
        Journal::open_directory(parts.folder.path(), "boot", "pod", None).expect("create the journal");
    // The second import finds the rows of the first, as in a rebuild.
    for _ in 0..2 {
        let window = std::iter::once(Ok(parts.with_content("window", window)));
        journal.import(&values, window, parts.with_content("outcomes", outcomes)).ok()?;
    }
    let journal = journal.freeze();
    let mut records = Vec::new();
    let mut collect = |position, record: &[u8]| {
        journal.delivered(position)?;
        records.push(record.to_vec());
        Ok(())
    };
    journal.window(Position(0)..=Position(u64::MAX), &mut collect).ok()?;
    Some(records)
}
