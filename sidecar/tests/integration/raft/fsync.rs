//! Votes and appends are acknowledged only after fsync. Kill tests cannot show this, because unsynced writes
//! survive a process kill and are lost only on power failure.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use decree_sidecar::backend::raft::metrics::MemberMetrics;
use decree_sidecar::backend::raft::storage::genesis::Genesis;
use decree_sidecar::backend::raft::storage::log_store::Store;
use decree_sidecar::backend::raft::types::Vote;
use decree_wire::position::Incarnation;
use openraft::storage::RaftLogStorage;
use tokio::time::{sleep, timeout};

use super::group::{append, member, open_member};
use super::network::Network;
use crate::support::process::{child_test, compile_library};
use crate::wait::{WAIT_TIMEOUT, eventually};

const FOLDER: &str = "DECREE_TEST_RAFT_SYNCED";
/// An operation that did not wait for fsync would complete within this time.
const STALL: Duration = Duration::from_millis(300);

/// Stalls fsync, asserts that `operation` completes only after it resumes, and returns the result.
async fn assert_waits_for_fsync<T: Send + 'static>(
    folder: &Path,
    operation: impl Future<Output = T> + Send + 'static,
) -> T {
    let hold = folder.join("hold");
    let held = folder.join("held");
    fs::write(&hold, "").unwrap();
    let operation = tokio::spawn(operation);
    eventually("fsync is called", async || {
        assert!(!operation.is_finished(), "it completed without calling fsync");
        held.exists()
    })
    .await;
    sleep(STALL).await;
    assert!(!operation.is_finished(), "it completed before fsync returned");
    fs::remove_file(hold).unwrap();
    let operation = timeout(WAIT_TIMEOUT, operation).await.expect("it completes once fsync returns").unwrap();
    fs::remove_file(held).unwrap();
    operation
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by the test below, in a process whose disk can be held"]
async fn child_on_a_stalled_disk() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else { return };
    let mut store = Store::open(&folder.join("votes"), MemberMetrics::default().synced, || 7).unwrap();
    assert_waits_for_fsync(&folder, async move { store.save_vote(&Vote::new(3, 7)).await }).await.unwrap();

    let genesis = Genesis::fixed(Incarnation("synced".into()));
    let log = open_member(&folder.join("log"), &genesis, Network::default().transport("x")).await.unwrap();
    log.initialize(member(0)).await.unwrap();
    let before = append(&log, "before").await;
    let proposer = log.clone();
    let position = assert_waits_for_fsync(&folder, async move { append(&proposer, "held").await }).await;
    assert!(position > before);
    log.close().await;
}

#[test]
fn votes_and_appends_are_acknowledged_only_after_fsync() {
    let folder = tempfile::tempdir().unwrap();
    let library = compile_library(folder.path(), include_str!("hold.c"));
    let output = child_test("raft::fsync::child_on_a_stalled_disk")
        .arg("--nocapture")
        .current_dir(folder.path())
        .env(FOLDER, folder.path())
        .env("LD_PRELOAD", &library)
        .output()
        .unwrap();
    let text =
        [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}
