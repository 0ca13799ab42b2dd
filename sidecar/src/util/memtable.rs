//! Memtable rotation and write backpressure for fjall stores, to avoid hangs in fjall's own handling of both.

use std::thread::sleep;
use std::time::Duration;

use fjall::{AbstractTree, Database, Keyspace, PersistMode};

/// Backpressure thresholds for sealed memtables and level 0 runs. They are just below those at which fjall
/// stalls writers itself.
const MAX_SEALED_MEMTABLES: usize = 3;
const MAX_L0_RUNS: usize = 26;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Rotates the keyspace's memtable if it exceeds `max_bytes` bytes, its `max_memtable_size`. Call this after each
/// commit.
///
/// Once a memtable is over the limit, fjall queues a rotation request on every commit. The queue holds 1,000
/// messages, and the worker itself sends to it while rotating. A worker that was busy for that many commits
/// deadlocks, and nothing is flushed again (fjall pull request 323). Rotating here keeps the queue short.
pub(crate) fn bound(keyspace: &Keyspace, max_bytes: u64) -> fjall::Result<()> {
    if keyspace.tree.active_memtable().size() > max_bytes {
        keyspace.rotate_memtable()?;
    }
    Ok(())
}

/// Blocks until flushing and compaction have caught up with the keyspace. Call this before each write.
///
/// Fails if the worker has stopped, for example on a full disk. fjall would wait for it forever.
pub(crate) fn wait(db: &Database, keyspace: &Keyspace) -> fjall::Result<()> {
    wait_while(db, || {
        keyspace.tree.sealed_memtable_count() >= MAX_SEALED_MEMTABLES
            || keyspace.tree.l0_run_count() >= MAX_L0_RUNS
    })
}

/// Blocks until the database's memtables hold at most `max_bytes`, or the keyspace has nothing left to flush.
pub(crate) fn wait_for_bytes(db: &Database, keyspace: &Keyspace, max_bytes: u64) -> fjall::Result<()> {
    wait_while(db, || keyspace.tree.sealed_memtable_count() > 0 && db.write_buffer_size() > max_bytes)
}

fn wait_while(db: &Database, is_behind: impl Fn() -> bool) -> fjall::Result<()> {
    while is_behind() {
        // This fails if the worker has stopped.
        db.persist(PersistMode::Buffer)?;
        sleep(POLL_INTERVAL);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use fjall::KeyspaceCreateOptions;

    use super::*;

    #[test]
    fn a_writer_fails_instead_of_waiting_for_a_stopped_worker() {
        const ROW: usize = 64 << 10;
        let folder = tempfile::tempdir().unwrap();
        let db = Database::builder(&folder).worker_threads(1).open().unwrap();
        let rows = db.keyspace("rows", KeyspaceCreateOptions::default).unwrap();
        // Make every table write fail, as on a full disk.
        for keyspace in std::fs::read_dir(folder.path().join("keyspaces")).unwrap() {
            std::fs::remove_dir_all(keyspace.unwrap().path().join("tables")).unwrap();
        }
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            let write = |row: u32| {
                wait(&db, &rows)?;
                rows.insert(row.to_be_bytes(), vec![0; ROW])?;
                bound(&rows, ROW as u64)
            };
            let failed = (0..100).find_map(|row| write(row).err());
            let _ = sender.send(failed.map(|error| error.to_string()));
        });
        let failed = receiver.recv_timeout(Duration::from_secs(60)).expect("the writer must not hang");
        assert!(failed.is_some(), "nothing failed");
    }
}
