//! Fuzzes the import of a snapshot's journal rows and of archived Raft entries.
//!
//! Each input creates a database. These formats have their own target, so that they do not slow down `snapshot`.

use decree_sidecar::fuzz;

use crate::samples;
use crate::target::{Format, Target};

/// The `snapshot_import` target.
pub const TARGET: Target = Target {
    name: "snapshot_import",
    formats: &[
        Format { name: "window", check: check_window, seeds: windows },
        Format { name: "outcomes", check: |input| import(&windows()[0], input).is_some(), seeds: outcomes },
        Format { name: "segment", check: fuzz::import_archive_segment, seeds: segments },
    ],
};

fn import(window: &[u8], outcomes: &[u8]) -> Option<Vec<Vec<u8>>> {
    fuzz::import_journal_rows(&samples::json(&samples::values()), window, outcomes)
}

/// Asserts that the journal exports each record up to the snapshot's position, apart from any bytes after its known
/// fields.
fn check_window(input: &[u8]) -> bool {
    let Some(exported) = import(input, &[]) else { return false };
    let (mut imported, _) = fuzz::part_records(input).expect("an imported part consists of records");
    let last = samples::values()["last"]["position"].as_u64().expect("the sample has a position");
    imported.retain(|record| record[..8] <= last.to_be_bytes()[..]);
    assert_eq!(exported.len(), imported.len());
    assert!(imported.iter().zip(&exported).all(|(imported, exported)| imported.starts_with(exported)));
    true
}

fn windows() -> Vec<Vec<u8>> {
    // The hashes differ in one byte, so that a mutation can make them equal.
    let record = |position: u8, flag: &[u8]| {
        [&u64::from(position).to_be_bytes()[..], &[1; 32], &[2; 31], &[position], flag].concat()
    };
    vec![samples::part([record(1, &[]), record(2, &[0]), record(3, &[1])])]
}

fn outcomes() -> Vec<Vec<u8>> {
    vec![numbered(1, samples::apply_results())]
}

fn segments() -> Vec<Vec<u8>> {
    vec![numbered(0, samples::entry_rows())]
}

/// Builds a part in which each row is prefixed with its position or index.
fn numbered(first: u64, rows: Vec<Vec<u8>>) -> Vec<u8> {
    samples::part((first..).zip(rows).map(|(number, row)| [&number.to_be_bytes()[..], &row].concat()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn seeds_decode_and_their_truncations_do_not_panic() {
        super::TARGET.check_seeds(50);
    }
}
