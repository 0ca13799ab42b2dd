//! Fuzzes what a sidecar reads from its own volume: the replica's rows, delivery intents and the Raft store.

use std::fs::File;
use std::io::Read;

use decree_sidecar::app::instance::InstanceId;
use decree_sidecar::fuzz;
use fjall::{Database, KeyspaceCreateOptions, PersistMode};
use xxhash_rust::xxh3::xxh3_64;

use crate::round_trip::same_value;
use crate::samples;
use crate::target::{Format, Target};

/// The `store_row` target.
pub const TARGET: Target = Target {
    name: "store_row",
    formats: &[
        Format { name: "checkpoint", check: |input| same_value(input, fuzz::checkpoint), seeds: checkpoints },
        Format {
            name: "result",
            check: |input| same_value(input, fuzz::apply_result),
            seeds: samples::apply_results,
        },
        Format {
            name: "slot",
            check: |input| same_value(input, fuzz::intent_slot),
            seeds: || vec![slot(&intent())],
        },
        Format {
            name: "intent",
            check: |input| same_value(&slot(input), fuzz::intent_slot),
            seeds: || vec![intent()],
        },
        Format {
            name: "entry",
            check: |input| same_value(input, fuzz::raft_entry),
            seeds: samples::entry_rows,
        },
        Format { name: "journal", check: check_journal, seeds: || vec![journal()] },
        Format { name: "frames", check: check_frames, seeds: || vec![frame(&changes()).repeat(2)] },
        Format { name: "changes", check: |input| check_frames(&frame(input)), seeds: || vec![changes()] },
    ],
};

/// Asserts that a repair only truncates, and that a second one changes nothing.
fn check_journal(input: &[u8]) -> bool {
    let Some(repaired) = fuzz::repair_raft_journal(input) else { return false };
    assert!(input.starts_with(&repaired), "the repair changed the journal's content");
    assert_eq!(fuzz::repair_raft_journal(&repaired), Some(repaired));
    true
}

/// Asserts that opening the replica's rows only truncates them.
fn check_frames(input: &[u8]) -> bool {
    fuzz::open_journal_rows(input).inspect(|opened| assert!(input.starts_with(opened))).is_some()
}

fn frame(changes: &[u8]) -> Vec<u8> {
    let length = changes.len() as u32;
    [&length.to_be_bytes()[..], &(!length).to_be_bytes(), &xxh3_64(changes).to_be_bytes(), changes].concat()
}

/// Inserts two results and deletes one.
fn changes() -> Vec<u8> {
    let change = |key: u128, value: &[u8]| {
        [&key.to_be_bytes()[..], &(value.len() as u32).to_be_bytes(), value].concat()
    };
    [change(1, b"one"), change(2, b"two"), change(1, b"")].concat()
}

fn instance() -> InstanceId {
    InstanceId { boot: "boot".into(), listeners: [7, 300].into() }
}

fn checkpoints() -> Vec<Vec<u8>> {
    let checkpoint = [
        &b"\x01\x01i\x01\x09"[..],
        &[b'm'; 32],
        b"\x01\x04\x06",
        &[b'h'; 32],
        b"\x01\x08\x01d\x05\x04\x0a\x0b\x0c\x01\x01b\x02\x07\xac\x02\x01\x00\x0d",
    ];
    vec![checkpoint.concat()]
}

fn intent() -> Vec<u8> {
    let position = 9u64;
    let attempt = 2u32;
    let idempotent = true;
    postcard::to_stdvec(&(position, attempt, instance(), idempotent)).expect("encode the intent")
}

/// Prepends a slot header with a valid checksum, so that mutations reach the intent's decoder.
fn slot(intent: &[u8]) -> Vec<u8> {
    let checked = [&(intent.len() as u32).to_be_bytes()[..], &1u64.to_be_bytes(), intent].concat();
    [&xxh3_64(&checked).to_be_bytes()[..], &checked].concat()
}

/// A journal that fjall wrote, without its preallocated zeros.
fn journal() -> Vec<u8> {
    let write = || -> fjall::Result<Vec<u8>> {
        let folder = tempfile::tempdir()?;
        let db = Database::builder(folder.path()).worker_threads(1).open()?;
        let rows = db.keyspace("rows", KeyspaceCreateOptions::default)?;
        rows.insert("key", "value")?;
        rows.remove("key")?;
        rows.clear()?;
        db.persist(PersistMode::Buffer)?;
        let mut journal = Vec::new();
        File::open(folder.path().join("0.jnl"))?.take(4096).read_to_end(&mut journal)?;
        Ok(journal)
    };
    let mut journal = write().expect("write a journal");
    while journal.pop_if(|byte| *byte == 0).is_some() {}
    assert!(!journal.is_empty(), "fjall wrote no batch");
    journal
}

#[cfg(test)]
mod tests {
    #[test]
    fn seeds_decode_and_their_truncations_do_not_panic() {
        super::TARGET.check_seeds(1);
    }
}
