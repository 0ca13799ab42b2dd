//! Tests of the kept copy. Those of `blocks` also run it on random trees.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use futures::FutureExt;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::snapshot::blocks::pack::Packing;
use crate::snapshot::blocks::restore::restore;
use crate::snapshot::manifest::tests::manifest;
use crate::snapshot::part::{Part, PartReader};
use crate::snapshot::volume::fixture::{noise, overwrite};

struct Pod {
    kept: Arc<KeptCopy>,
    file: PathBuf,
    volume: TempDir,
    state: TempDir,
}

impl Pod {
    /// The application has 1 MiB, and the sidecar's volume has room for 8.
    fn new() -> Self {
        let [volume, state] = [(); 2].map(|()| TempDir::new().unwrap());
        let file = volume.path().join("data");
        fs::write(&file, noise(1, 1 << 20)).unwrap();
        let kept = KeptCopy::new(StagingArea::new(state.path(), Some(8 << 20)));
        Self { kept, file, volume, state }
    }

    async fn capture(&self) -> Option<Frozen> {
        self.kept.capture(self.volume.path(), &Ignored::default(), None, |_| false).await.unwrap()
    }

    fn is_copied(&self) -> bool {
        fs::read(self.kept.root.join("data")).ok() == fs::read(&self.file).ok()
    }
}

#[tokio::test]
async fn a_frozen_copy_stays_as_it_is_and_the_next_capture_trusts_no_time() {
    let pod = Pod::new();
    let frozen = pod.capture().await.unwrap();
    let before = frozen.fingerprints().unwrap();
    overwrite(&pod.file, 5000, b"changed");
    let mut next = Box::pin(pod.capture());
    pod.kept.evict();
    assert!(pod.kept.is_busy() && (&mut next).now_or_never().is_none());
    assert!(fs::read(frozen.root().join("data")).unwrap() == noise(1, 1 << 20));
    drop(frozen);
    assert_ne!(next.await.unwrap().fingerprints().unwrap(), before);
    assert!(pod.is_copied());
}

#[tokio::test]
async fn a_file_that_keeps_changing_is_named_unless_it_may_change_or_is_excluded() {
    let pod = Pod::new();
    let log = pod.volume.path().join("access.log");
    fs::write(&log, "first line").unwrap();
    // Changes the file again whenever a change is noticed.
    let changing = |may_change: bool| {
        let log = log.clone();
        move |_: &Path| {
            overwrite(&log, 0, &uuid::Uuid::new_v4().as_bytes()[..8]);
            may_change
        }
    };
    let volume = pod.volume.path();
    let error = pod.kept.capture(volume, &Ignored::default(), None, changing(false)).await.unwrap_err();
    assert!(error.to_string().starts_with("/access.log in the volume keeps changing"), "{error}");
    assert!(pod.kept.capture(volume, &Ignored::default(), None, changing(true)).await.unwrap().is_some());
    let frozen = pod.kept.capture(volume, &Ignored::new(&["/*.log".into()]), None, changing(false)).await;
    assert!(!frozen.unwrap().unwrap().root().join("access.log").exists());
}

#[tokio::test]
async fn the_copy_gives_way_to_other_files_and_returns_with_the_space() {
    let pod = Pod::new();
    pod.kept.warm(pod.volume.path(), &Ignored::default()).await;
    let staging = pod.kept.area.create().unwrap();
    staging.check_space(3 << 20).unwrap();
    assert!(pod.is_copied());
    staging.check_space(7 << 20).unwrap();
    assert!(!pod.kept.root.exists());

    assert!(pod.capture().await.is_some());
    fs::write(pod.state.path().join("log"), noise(2, 3 << 20)).unwrap();
    assert!(pod.capture().await.is_none() && !pod.kept.root.exists());
    fs::remove_file(pod.state.path().join("log")).unwrap();
    assert!(pod.capture().await.is_some() && pod.is_copied());
}

#[tokio::test]
async fn a_damaged_copy_enters_no_snapshot_and_is_replaced() {
    let pod = Pod::new();
    let staging = pod.kept.area.create().unwrap();
    let packing = Packing { id: manifest("a", 1).id, base: None, staging: staging.clone() };
    pod.capture().await.unwrap();
    overwrite(&pod.kept.root.join("data"), 5000, b"damage");
    let error = packing.pack_frozen(&pod.capture().await.unwrap(), &BTreeMap::new()).unwrap_err();
    assert!(error.to_string().contains("data is damaged"), "{error}");

    fs::set_permissions(&pod.file, Permissions::from_mode(0o440)).unwrap();
    let blocks = packing.pack_frozen(&pod.capture().await.unwrap(), &BTreeMap::new()).unwrap();
    let target = TempDir::new().unwrap();
    let mut fetch = |part: &Part| Ok(PartReader::open(&staging, part)?);
    restore(target.path(), &blocks, &staging, None, &mut fetch, &CancellationToken::new()).unwrap();
    let [restored, original] = [target.path().join("data"), pod.file].map(|path| {
        let metadata = path.metadata().unwrap();
        (metadata.mode(), metadata.mtime(), fs::read(path).unwrap())
    });
    assert!(restored == original);
}

#[tokio::test]
async fn a_warm_copy_gives_the_fingerprints_of_the_volume_as_it_is_now() {
    let pod = Pod::new();
    let nothing = Ignored::default();
    assert_eq!(pod.kept.fingerprints(pod.volume.path(), &nothing), None);
    pod.kept.warm(pod.volume.path(), &nothing).await;
    overwrite(&pod.file, 5000, b"changed");
    let expected = crate::snapshot::volume::content::fingerprints(pod.volume.path(), &nothing).unwrap();
    assert_eq!(pod.kept.fingerprints(pod.volume.path(), &nothing), Some(expected));
    assert!(pod.is_copied());
}
