//! The Raft log store keeps acknowledged writes, and reports an error if any are lost.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use bytes::Bytes;
use decree_sidecar::backend::raft::codec::Kind;
use decree_sidecar::backend::raft::metrics::MemberMetrics;
use decree_sidecar::backend::raft::storage::genesis::Genesis;
use decree_sidecar::backend::raft::storage::log_store::{Error, Store};
use decree_sidecar::backend::raft::storage::state_machine::{SnapshotBound, StateMachine};
use decree_sidecar::backend::raft::types::{
    CommittedLeaderId, Entry, Flushed, LogId, Proposal, TypeConfig, Vote,
};
use decree_wire::group::Durability;
use decree_wire::position::{Incarnation, Position};
use futures::StreamExt;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use openraft::{EntryPayload, RaftLogReader, StorageError};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::watch;

use crate::wait::Deadline;

struct Builder;

impl StoreBuilder<TypeConfig, Store, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, Store, StateMachine), StorageError<TypeConfig>> {
        let folder = tempfile::tempdir().unwrap();
        let store = open(folder.path()).unwrap();
        let machine = StateMachine::new(store.clone(), SnapshotBound::default());
        Ok((folder, store, machine))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_passes_openrafts_storage_suite() {
    Suite::test_all(Builder).await.unwrap();
}

fn open(folder: &Path) -> Result<Store, Error> {
    Store::open(folder, MemberMetrics::default().synced, || 7)
}

/// Retries while the dropped store's writer thread still holds the lock.
async fn reopen(folder: &Path) -> Result<Store, Error> {
    let deadline = Deadline::start();
    loop {
        match open(folder) {
            Err(error) if error.to_string().contains("ock") => deadline.tick(&error.to_string()).await,
            other => return other,
        }
    }
}

fn genesis() -> Genesis {
    Genesis { base: Position(100), ..Genesis::fixed(Incarnation("i".into())) }
}

fn id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term), index)
}

fn entry(term: u64, index: u64, size: usize) -> Entry {
    let record = Bytes::from(vec![b'x'; size]);
    let log_time = i64::try_from(index).unwrap();
    Entry { log_id: id(term, index), payload: EntryPayload::Normal(Proposal { log_time, record }) }
}

async fn append(store: &mut Store, entries: impl IntoIterator<Item = Entry> + Send) {
    let (flushed, on_disk) = TypeConfig::oneshot();
    let entries: Vec<_> = entries.into_iter().collect();
    store.append(entries, Flushed::signal(flushed)).await.unwrap();
    on_disk.await.unwrap().unwrap();
}

async fn terms(store: &mut Store) -> Vec<(u64, u64)> {
    let entries = store.try_get_log_entries(..).await.unwrap();
    entries.iter().map(|entry| (entry.log_id.committed_leader_id().term, entry.log_id.index())).collect()
}

#[tokio::test]
async fn entries_vote_and_commit_index_survive_a_reopen() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(folder.path()).unwrap();
    let vote = Vote::new(3, 7);
    store.adopt(genesis()).await.unwrap();
    store.save_vote(&vote).await.unwrap();
    append(&mut store, (0..10).map(|index| entry(1, index, 10))).await;
    store.truncate_after(Some(id(1, 5))).await.unwrap();
    append(&mut store, (6..9).map(|index| entry(2, index, 10))).await;
    store.purge(id(1, 2)).await.unwrap();
    store.save_committed(Some(id(2, 7))).await.unwrap();
    store.flush().await.unwrap();
    drop(store);

    let mut store = reopen(folder.path()).await.unwrap();
    assert_eq!((store.id(), store.genesis()), (7, Some(&genesis())));
    assert_eq!(store.read_vote().await.unwrap(), Some(vote));
    assert_eq!(store.read_committed().await.unwrap(), Some(id(2, 7)));
    assert_eq!(terms(&mut store).await, [(1, 3), (1, 4), (1, 5), (2, 6), (2, 7), (2, 8)]);
    assert_eq!(store.log_time(), 9, "log time includes truncated entries");
    let state = store.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(1, 2)), Some(id(2, 8))));
}

#[tokio::test]
async fn the_newest_log_time_survives_purging_all_entries() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(folder.path()).unwrap();
    store.adopt(genesis()).await.unwrap();
    append(&mut store, (0..10).map(|index| entry(1, index, 10))).await;
    store.purge(id(1, 9)).await.unwrap();
    drop(store);
    let mut store = reopen(folder.path()).await.unwrap();
    assert!(terms(&mut store).await.is_empty());
    assert_eq!(store.log_time(), 9);
}

#[tokio::test]
async fn a_store_keeps_the_first_genesis_that_it_adopts() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path()).unwrap();
    assert_eq!(store.genesis(), None);
    let other = Genesis::fixed(Incarnation("other".into()));
    let (one, two) = tokio::join!(store.adopt(genesis()), store.adopt(other));
    assert_eq!((one.unwrap(), two.unwrap()), (&genesis(), &genesis()));
    drop(store);
    assert_eq!(reopen(folder.path()).await.unwrap().genesis(), Some(&genesis()));
}

#[tokio::test]
async fn the_backlog_counts_the_bytes_of_uncommitted_entries() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(folder.path()).unwrap();
    append(&mut store, (0..10).map(|index| entry(1, index, 1_000_000))).await;
    assert!(store.backlog() > 10_000_000);
    store.set_applied(Some(id(1, 7)), None, Vec::new());
    assert!((2_000_000..3_000_000).contains(&store.backlog()), "{}", store.backlog());
    store.truncate_after(Some(id(1, 8))).await.unwrap();
    assert!((1_000_000..2_000_000).contains(&store.backlog()), "{}", store.backlog());
}

#[tokio::test]
async fn a_large_range_is_read_in_bounded_chunks() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(folder.path()).unwrap();
    for round in 0..20_u64 {
        append(&mut store, (0..100).map(|n| entry(1, round * 100 + n, 10_000))).await;
    }
    for mut store in [store.clone(), store] {
        let mut next = 0;
        let mut chunks = 0;
        while next < 2000 {
            let chunk = store.limited_get_log_entries(next, 2000).await.unwrap();
            assert!(chunk.len() < 200 && chunk[0].log_id.index() == next, "{} from {next}", chunk.len());
            next += chunk.len() as u64;
            chunks += 1;
        }
        assert!(chunks >= 19, "{chunks}");
        assert_eq!(store.try_get_log_entries(..).await.unwrap().len(), 2000);
    }
}

#[tokio::test]
async fn entries_are_streamed_and_recorded_as_applied_incrementally() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(folder.path()).unwrap();
    append(&mut store, (0..5_000).map(|index| entry(1, index, 1_000))).await;
    let mut reader = store.clone();
    let observer = store.clone();
    let applied = move || observer.applied().0.map_or(0, |last| last.index() + 1);
    // Entries appended meanwhile are also read, which shows that the stream does not load everything up
    // front.
    let stream = reader.entries_stream(0..10_000).await.enumerate().then(|(n, read)| {
        let mut store = store.clone();
        let applied = applied();
        async move {
            assert!(applied + 1_024 >= n as u64, "{applied} are applied, {n} were read");
            if n == 100 {
                append(&mut store, (5_000..10_000).map(|index| entry(1, index, 1_000))).await;
            }
            read.map(|entry| (entry, None))
        }
    });
    StateMachine::new(store.clone(), SnapshotBound::default()).apply(Box::pin(stream)).await.unwrap();
    assert_eq!(store.applied().0, Some(id(1, 9_999)));
}

#[tokio::test]
async fn the_applied_index_is_persisted_periodically_without_other_writes() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(folder.path()).unwrap();
    store.adopt(genesis()).await.unwrap();
    append(&mut store, (0..70_000).map(|index| entry(1, index, 1))).await;
    for index in (999..70_000).step_by(1_000) {
        store.set_applied(Some(id(1, index)), None, Vec::new());
    }
    drop(store);
    let (applied, _) = reopen(folder.path()).await.unwrap().applied();
    assert!(applied >= Some(id(1, 65_999)), "{applied:?}");
}

/// A waker that records the readable index each time it is woken.
struct Recorder(watch::Receiver<u64>, Mutex<Vec<u64>>);

impl Wake for Recorder {
    fn wake(self: Arc<Self>) {
        self.1.lock().push(*self.0.borrow());
    }
}

#[tokio::test]
async fn the_readable_index_is_updated_before_commit_watchers_wake() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(folder.path()).unwrap();
    store.adopt(Genesis { durability: Durability::Published, ..genesis() }).await.unwrap();
    append(&mut store, (0..3).map(|index| entry(1, index, 10))).await;
    let recorder = Arc::new(Recorder(store.readable(), Mutex::default()));
    let mut committed = store.committed();
    let mut changed = pin!(committed.changed());
    let waker = Waker::from(recorder.clone());
    assert!(changed.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    let kinds = vec![(0, Kind::Record), (1, Kind::Record), (2, Kind::Published(2))];
    store.set_applied(Some(id(1, 2)), None, kinds);
    assert_eq!(*recorder.1.lock(), [3]);
}

/// The journal file that holds the newest writes.
fn journal(folder: &Path) -> PathBuf {
    let files = fs::read_dir(folder.join("log/store")).unwrap().map(|file| file.unwrap().path());
    let mut journals: Vec<_> =
        files.filter(|file| file.extension().is_some_and(|extension| extension == "jnl")).collect();
    journals.sort();
    journals.pop().unwrap()
}

/// The length of the journal without its trailing zeros.
fn written(journal: &Path) -> u64 {
    let bytes = fs::read(journal).unwrap();
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| at as u64 + 1)
}

/// Fills a store with entries. Returns the journal offset at the end of the second-to-last write.
async fn filled(folder: &Path) -> u64 {
    let mut store = open(folder).unwrap();
    store.adopt(genesis()).await.unwrap();
    for index in 0..20 {
        append(&mut store, [entry(1, index, 500)]).await;
    }
    let end = written(&journal(folder));
    append(&mut store, [entry(1, 20, 500)]).await;
    end
}

#[tokio::test]
async fn an_unacknowledged_torn_write_is_truncated() {
    for torn in [1, 9, 100, 400] {
        let folder = tempfile::tempdir().unwrap();
        let end = filled(folder.path()).await;
        let file = OpenOptions::new().append(true).open(journal(folder.path())).unwrap();
        // Simulate a power failure during the last write: it is partly on disk, and the write counter was not
        // updated.
        file.set_len(end + torn).unwrap();
        set_write_counter(folder.path(), 21);
        let mut store = reopen(folder.path()).await.unwrap();
        assert_eq!(terms(&mut store).await.len(), 20, "torn after {torn} bytes");
        append(&mut store, [entry(2, 20, 10)]).await;
        drop(store);
        let mut store = reopen(folder.path()).await.unwrap();
        assert_eq!(terms(&mut store).await.last(), Some(&(2, 20)));
    }
}

/// Pages reach the disk in any order, so a torn write may have its end but not its middle.
#[tokio::test]
async fn a_torn_write_with_a_hole_is_truncated_only_if_unacknowledged() {
    let folder = tempfile::tempdir().unwrap();
    let end = filled(folder.path()).await;
    let file = OpenOptions::new().write(true).open(journal(folder.path())).unwrap();
    file.write_all_at(&[0; 300], end + 40).unwrap();
    let error = reopen(folder.path()).await.unwrap_err().to_string();
    assert!(error.contains("lost 1 of its 22 writes"), "it was acknowledged: {error}");
    set_write_counter(folder.path(), 21);
    let mut store = reopen(folder.path()).await.unwrap();
    assert_eq!(terms(&mut store).await.len(), 20);
}

#[tokio::test]
async fn an_open_store_cannot_be_opened_again() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path()).unwrap();
    let error = open(folder.path()).unwrap_err().to_string();
    assert!(error.contains("locked"), "{error}");
    drop(store);
    reopen(folder.path()).await.unwrap();
}

fn set_write_counter(folder: &Path, writes: u64) {
    let counter = OpenOptions::new().write(true).open(folder.join("log/mark")).unwrap();
    counter.write_all_at(&[writes.to_be_bytes(), (!writes).to_be_bytes()].concat(), 0).unwrap();
}

#[tokio::test]
async fn opening_fails_if_an_acknowledged_write_is_lost() {
    let folder = tempfile::tempdir().unwrap();
    let end = filled(folder.path()).await;
    let file = OpenOptions::new().append(true).open(journal(folder.path())).unwrap();
    file.set_len(end).unwrap();
    let error = reopen(folder.path()).await.unwrap_err().to_string();
    assert!(error.contains("lost 1 of its 22 writes"), "{error}");
}

#[tokio::test]
async fn opening_fails_on_corruption_anywhere_in_the_journal() {
    for part in 1..16 {
        let folder = tempfile::tempdir().unwrap();
        let end = filled(folder.path()).await;
        let file = OpenOptions::new().write(true).open(journal(folder.path())).unwrap();
        file.write_all_at(&[0xa5; 16], end * part / 16).unwrap();
        let error = reopen(folder.path()).await.unwrap_err().to_string();
        assert!(error.contains("damaged at byte"), "{part}/16: {error}");
    }
}
