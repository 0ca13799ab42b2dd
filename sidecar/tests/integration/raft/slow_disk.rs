//! Read barriers are slow but still pass when the leader's disk is slow, though not slow enough to cause an
//! election.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::thread;
use std::time::Duration;

use decree_sidecar::backend::raft::storage::log_store::Store;
use decree_sidecar::log::Log;
use futures::future::join_all;

use super::group::{Group, append};

/// Longer than the quorum timeout, but short enough for a few writes to finish before a barrier times out.
const WRITE: Duration = Duration::from_millis(1_100);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// A waker that stalls the log writer thread, and no other, when it announces a write.
struct Slow;

impl Wake for Slow {
    fn wake(self: Arc<Self>) {
        if thread::current().name() == Some("raft-log") {
            thread::sleep(WRITE);
        }
    }
}

/// Delays each write by [`WRITE`] until `stop` is set.
fn slow(store: &Store, stop: &Arc<AtomicBool>) -> thread::JoinHandle<()> {
    let mut readable = store.readable();
    let stop = stop.clone();
    thread::spawn(move || {
        let waker = Waker::from(Arc::new(Slow));
        while !stop.load(Ordering::SeqCst) {
            let mut changed = pin!(readable.changed());
            while changed.as_mut().poll(&mut Context::from_waker(&waker)).is_pending()
                && !stop.load(Ordering::SeqCst)
            {
                thread::sleep(Duration::from_millis(1));
            }
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn barriers_pass_while_the_leaders_disk_writes_exceed_the_quorum_timeout() {
    let group = Group::with_timeout(3, ELECTION_TIMEOUT).await;
    let leader = group.leader().await;
    let stop = Arc::new(AtomicBool::new(false));
    let slowing = slow(group.disk(leader).store(), &stop);
    let load = async {
        for n in 0.. {
            append(group.at((leader + 1) % 3), n).await;
            if stop.load(Ordering::SeqCst) {
                return;
            }
        }
    };
    let barriers = async {
        for _ in 0..3 {
            let heads = join_all(group.all().map(|log| log.head())).await;
            assert!(heads.iter().all(Result::is_ok), "{heads:?}");
        }
        assert_eq!(group.leader().await, leader, "the others need not lead for that");
        stop.store(true, Ordering::SeqCst);
    };
    tokio::join!(load, barriers);
    slowing.join().unwrap();
    group.close().await;
}
