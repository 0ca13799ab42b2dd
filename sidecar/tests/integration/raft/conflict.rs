//! A member that has committed entries which the leader lacks stops, and keeps everything on its disk.

use std::fs;

use decree_sidecar::backend::raft::storage::log_store::OfflineStore;
use decree_sidecar::log::Log;
use futures::FutureExt;

use super::group::{Group, append};
use crate::support::damage;
use crate::wait::eventually;

async fn stop(group: &mut Group, n: usize) {
    group.stop(n);
    let log = group.folder(n).join("log");
    eventually("the store is closed", async || OfflineStore::open(&log, || 0).is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_member_with_the_lost_entries_stops_whether_the_new_log_is_shorter_or_longer() {
    for new_entries in [1, 60] {
        let mut group = Group::without_elections(3, 0).await;
        append(group.at(0), "in the backup").await;
        for n in [1, 2] {
            stop(&mut group, n).await;
            damage::copy(&group.folder(n), &group.folder(n).with_extension("backup"));
            group.restart(n).await;
        }
        let mut lost = append(group.at(0), "lost").await;
        for n in 0..20 {
            lost = append(group.at(0), n).await;
        }
        eventually("it is applied", async || group.at(0).view().applied > lost.0).await;
        let last = group.disk(0).last();
        for n in 0..3 {
            stop(&mut group, n).await;
        }
        for n in [1, 2] {
            fs::remove_dir_all(group.folder(n)).unwrap();
            fs::rename(group.folder(n).with_extension("backup"), group.folder(n)).unwrap();
            group.restart(n).await;
        }
        for n in 0..new_entries {
            append(group.at(1), n).await;
        }

        let folder = group.folder(0);
        fs::create_dir(folder.join("log.stale")).unwrap();
        group.restart(0).await;
        eventually("the store is marked", async || folder.join("log/conflict").exists()).await;
        group.fill(0);
        for _ in 0..2 {
            append(group.at(1), "the others go on").await;
            assert!(group.at(0).barrier().await.unwrap_err().to_string().contains("conflicts"));
            assert!(group.at(0).trim(lost).await.is_err());
            assert_eq!((group.disk(0).last(), group.at(0).failed().now_or_never()), (last, None));
            stop(&mut group, 0).await;
            group.restart(0).await;
        }
        assert!(folder.join("log.stale").exists() && !folder.join("log/stale").exists());
        assert!([1, 2].iter().all(|n| !group.folder(*n).join("log/conflict").exists()));
        group.close().await;
    }
}
