//! Tests how many copies of entries the store has, in memory and on disk.

use bytes::Bytes;
use openraft::storage::RaftLogStorageExt;

use super::*;
use crate::backend::raft::types::{CommittedLeaderId, Proposal};

const MIB: usize = 1 << 20;

fn entry(term: u64, index: u64, bytes: usize) -> Entry {
    let record = Bytes::from(vec![(term + index) as u8; bytes]);
    let log_id = LogId::new(CommittedLeaderId::new(term), index);
    Entry { log_id, payload: EntryPayload::Normal(Proposal { log_time: 7, record }) }
}

fn record(entry: &Entry) -> &Bytes {
    let EntryPayload::Normal(proposal) = &entry.payload else { panic!("not a proposal") };
    &proposal.record
}

fn open(folder: &Path) -> Store {
    Store::open(folder, Histogram::new([1.0]), || 1).unwrap()
}

#[tokio::test]
async fn all_readers_of_a_large_entry_share_one_buffer() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(folder.path());
    for index in 0..12 {
        store.blocking_append([entry(1, index, 2 * MIB)]).await.unwrap();
        let buffered = store.shared.rows().unwrap().buffered_bytes();
        assert!(buffered <= schema::LARGE_BUFFER_BYTES + 3 * MIB as u64, "{buffered} bytes in memtables");
    }
    // The first entry is in a table by now, and the last one may still be in a memtable.
    for index in [0, 11] {
        let reads = futures::future::try_join_all((0..20).map(|_| store.read(index..12, MIB))).await.unwrap();
        assert!(reads[0] == [entry(1, index, 2 * MIB)]);
        assert!(reads.iter().all(|read| record(&read[0]).as_ptr() == record(&reads[0][0]).as_ptr()));
        drop(reads);
        assert!(store.shared.state().large.get(index).is_none(), "the store itself keeps nothing");
    }
}

#[tokio::test]
async fn a_truncated_large_entry_that_is_still_in_use_is_not_read_again() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(folder.path());
    store.blocking_append([entry(1, 0, 10), entry(1, 1, 2 * MIB)]).await.unwrap();
    let _in_use = store.read(1..2, 0).await.unwrap();
    store.truncate_after(Some(entry(1, 0, 0).log_id)).await.unwrap();
    store.blocking_append([entry(2, 1, 10), entry(2, 2, 2 * MIB)]).await.unwrap();
    assert!(store.read(1..2, 0).await.unwrap() == [entry(2, 1, 10)]);
}

#[tokio::test]
async fn a_mix_of_small_and_large_entries_is_read_in_order_and_within_the_limit() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(folder.path());
    let size = |index| if [0, 1, 5, 60, 61, 99].contains(&index) { 700 << 10 } else { 100 };
    let entries: Vec<_> = (0..100).map(|index| entry(1, index, size(index))).collect();
    store.blocking_append(entries.clone()).await.unwrap();
    let mut read = Vec::new();
    while read.len() < entries.len() {
        let batch = store.read(read.len() as u64..100, MIB).await.unwrap();
        assert!((1..=MIB).contains(&batch.iter().map(cache::size).sum::<usize>()));
        read.extend(batch);
    }
    assert!(read == entries);
}

fn has_bytes(path: &Path, bytes: &[u8]) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| has_bytes(&entry.path(), bytes)),
        Err(_) => memchr::memmem::find(&fs::read(path).unwrap_or_default(), bytes).is_some(),
    }
}

/// The writer thread closes the store after its last handle is dropped.
fn close(store: Store) {
    let mark = fs::File::open(store.shared.path.join("mark")).unwrap();
    drop(store);
    mark.lock().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewrite_removes_only_the_purged_entries_while_appends_continue() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(folder.path());

    store.adopt(Genesis::fixed(decree_wire::position::Incarnation("one".into()))).await.unwrap();
    let vote = Vote::new(1, 1);
    store.save_vote(&vote).await.unwrap();
    let entries: Vec<_> =
        (0..200).map(|index| entry(1, index, if index % 10 == 9 { 300_000 } else { 99 })).collect();
    store.blocking_append(entries[..100].to_vec()).await.unwrap();
    store.set_applied(Some(entries[90].log_id), None, Vec::new());
    store.purge(entries[40].log_id).await.unwrap();
    assert!(has_bytes(folder.path(), record(&entries[40])));

    assert!(store.rewrite(|_| Err(io::ErrorKind::StorageFull.into())).await.is_err());
    assert_eq!((store.erased(), store.failed().borrow().is_some()), (0, false));
    let mut appender = store.clone();
    let appending = async {
        for entry in &entries[100..] {
            appender.blocking_append([entry.clone()]).await.unwrap();
        }
    };
    tokio::join!(store.rewrite(|_| Ok(())), appending).0.unwrap();
    drop(appender);
    assert!(!has_bytes(folder.path(), record(&entries[40])));

    let path = store.shared.path.clone();
    // As if the process was killed before the first rename, between the two, and after the second.
    for (renamed, leftover) in [("store", "store.new"), ("store.new", "store.old"), ("store", "store.old")] {
        assert!(store.read(0..200, usize::MAX).await.unwrap() == entries[41..]);
        assert_eq!((store.erased(), store.read_vote().await.unwrap()), (41, Some(vote)));
        close(store);
        fs::rename(path.join("store"), path.join(renamed)).unwrap();
        fs::create_dir(path.join(leftover)).unwrap();
        store = open(folder.path());
        assert!(!path.join(leftover).exists());
    }
    assert!(store.read(0..200, usize::MAX).await.unwrap() == entries[41..]);
}
