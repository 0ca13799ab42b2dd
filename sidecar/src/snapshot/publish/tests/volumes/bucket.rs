//! Tests of the cached manifests, and of files that a bucket has archived.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::*;

impl Class {
    async fn with_snapshots(count: u64) -> Self {
        let class = Self::new().await;
        for position in 1..=count {
            class.save(position).await;
        }
        class
    }

    /// Archives the stored files whose names contain `text`.
    async fn archive(&self, text: &str) {
        let names = self.bucket.list().await.unwrap().into_keys().filter(|name| name.contains(text));
        self.bucket.archived.lock().extend(names);
    }

    fn reasons(&self) -> Vec<String> {
        self.agent.snapshots.troubles().into_iter().map(|trouble| trouble.reason).collect()
    }

    fn trusted(&self) -> Vec<u64> {
        let catalog = self.agent.snapshots.catalog().unwrap();
        catalog.trusted().iter().map(|manifest| manifest.id.position.0).collect()
    }

    fn manifest(&self, position: u64) -> Manifest {
        let catalog = self.agent.snapshots.catalog().unwrap();
        catalog.of("a").find(|manifest| manifest.id.position.0 == position).unwrap().clone()
    }
}

#[tokio::test]
async fn a_listing_reads_only_new_manifests_and_still_sees_markers_and_missing_files() {
    let class = Class::with_snapshots(3).await;
    let folder = TempDir::new().unwrap();
    let other = join(&class.agent, Snapshots::in_bucket(class.bucket.clone()), folder.path(), None);
    let list = async || {
        class.bucket.manifest_reads.store(0, Ordering::SeqCst);
        let trusted = other.refresh().await.unwrap().trusted().len();
        (trusted, class.bucket.manifest_reads.load(Ordering::SeqCst))
    };
    assert_eq!([list().await, list().await], [(3, 3), (3, 0)]);
    class.save(4).await;
    assert_eq!(list().await, (3, 1));
    crate::snapshot::candidate::mark(&*class.bucket, &class.manifest(4).name(), "why").await.unwrap();
    assert_eq!(list().await, (2, 0));
    class.bucket.delete(&class.manifest(3).values.name).await.unwrap();
    assert_eq!(list().await, (1, 1));
}

#[tokio::test]
async fn a_damaged_cached_manifest_is_marked_before_the_next_snapshot_displaces_its_fallback() {
    let class = Class::with_snapshots(3).await;
    overwrite(&class.agent.folder.path().join("snapshots").join(class.manifest(3).name()), 40, b"damage");
    class.save(4).await;
    assert_eq!((class.trusted(), class.reasons()), (vec![1, 2, 4], vec!["SnapshotDamaged".into()]));
}

#[tokio::test]
async fn a_prune_spares_the_files_of_a_manifest_that_has_replaced_a_cached_one() {
    let class = Class::with_snapshots(3).await;
    let mut retained = class.manifest(1);
    let content = class.bucket.read(&retained.values.name).await.unwrap();
    retained.values.name = retained.id.part_name("values");
    class.bucket.write(&retained.values.name, content).await.unwrap();
    class.bucket.write(&retained.name(), retained.encode().unwrap()).await.unwrap();
    for position in [4, 5] {
        class.save(position).await;
    }
    assert_eq!(class.manifest(1), retained);
    assert_eq!(restore_all(&class.agent.snapshots).await, [5, 4, 1]);
}

#[tokio::test]
async fn archived_packs_are_not_reused_and_their_snapshots_are_retained_until_they_are_restored() {
    let class = Class::with_snapshots(4).await;
    let snapshots = &class.agent.snapshots;
    snapshots.set_log_start(Position(1));
    class.archive(".pack-").await;
    class.save(5).await;
    assert_eq!((class.trusted(), class.reasons()), (vec![5], vec!["SnapshotArchived".into()]));
    assert_eq!(snapshots.newest().unwrap().trim_before, None, "one readable snapshot has no fallback");
    snapshots.replace_archived();
    assert_eq!(snapshots.0.wanted.lock().take(), Some(Position(6)));

    class.save(6).await;
    snapshots.replace_archived();
    assert_eq!(*snapshots.0.wanted.lock(), None);
    assert_eq!((class.agent.stored(), class.trusted()), (vec![1, 5, 6], vec![5, 6]));
    assert_eq!(snapshots.newest().unwrap().trim_before, Some(Position(1)));

    class.bucket.archived.lock().clear();
    snapshots.survey_archived(&snapshots.catalog().unwrap(), "a").await.unwrap();
    assert_eq!((class.trusted(), class.reasons()), (vec![1, 5, 6], vec![]));
    assert_eq!(restore_all(snapshots).await, [6, 5, 1]);
}

#[tokio::test]
async fn an_idle_class_finds_an_archived_pack_and_the_report_ends_with_its_snapshots() {
    let class = Class::new().await;
    let snapshots = &class.agent.snapshots;
    snapshots.configure(snapshots.settings().map(|settings| Settings { retention: None, ..settings }));
    class.save(1).await;
    class.save(2).await;
    class.archive(".pack-").await;
    snapshots.verify_next_pack(&mut None).await.unwrap();
    assert_eq!(class.reasons(), ["SnapshotArchived"]);
    let wanted = async {
        while snapshots.0.wanted.lock().is_none() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        () = snapshots.watch_archived() => {}
        waited = timeout(Duration::from_secs(60), wanted) => waited.unwrap(),
    }
    assert!(class.trusted().is_empty(), "the survey has found the other chain's pack too");

    class.save(3).await;
    class.save(4).await;
    assert_eq!((restore_all(snapshots).await, class.reasons()), (vec![4, 3], vec![]));
    assert!(class.bucket.list().await.unwrap().keys().all(|name| !name.ends_with(".archived")));
}

#[tokio::test]
async fn an_archived_manifest_stops_no_snapshot_and_keeps_its_files() {
    let class = Class::with_snapshots(3).await;
    class.archive(&class.manifest(1).name()).await;
    for position in 4..=6 {
        class.save(position).await;
    }
    assert_eq!(class.reasons(), ["SnapshotArchived"]);
    class.bucket.archived.lock().clear();
    assert_eq!(restore_all(&class.agent.snapshots).await, [6, 5, 2, 1]);
    assert!(class.reasons().is_empty());
}
