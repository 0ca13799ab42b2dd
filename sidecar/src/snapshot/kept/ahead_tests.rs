//! Tests of handing a volume over by its changes since a baseline.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;

use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::snapshot::baseline::{Baseline, Prefetched};
use crate::snapshot::blocks::pack::Packing;
use crate::snapshot::blocks::restore::{Restored, restore};
use crate::snapshot::manifest::Blocks;
use crate::snapshot::manifest::tests::manifest;
use crate::snapshot::part::{Part, PartReader};
use crate::snapshot::staging::Staging;
use crate::snapshot::volume::content::fingerprints;
use crate::snapshot::volume::fixture::{Random, describe, noise, overwrite};
use crate::snapshot::volume::version::tests::has_versions;

const LARGE: usize = 1 << 20;
/// Offsets and lengths around the ends of blocks and of the large files.
const SIZES: [u64; 9] = [0, 1, 4095, 4096, 10_000, 300_001, (1 << 20) - 1, 1 << 20, 1_100_000];

struct Pod {
    kept: Arc<KeptCopy>,
    volume: TempDir,
    _state: TempDir,
}

impl Pod {
    fn new() -> Self {
        let [volume, state] = [(); 2].map(|()| TempDir::new().unwrap());
        Self { kept: KeptCopy::new(StagingArea::new(state.path(), None)), volume, _state: state }
    }

    fn root(&self) -> &Path {
        self.volume.path()
    }

    /// What the last capture has read.
    fn read_bytes(&self) -> u64 {
        self.kept.mirror.try_lock().unwrap().as_ref().unwrap().read_bytes
    }
}

/// A prepared handover. `store` has the parts of all snapshots.
struct Handover {
    old: Pod,
    new: Pod,
    store: Staging,
}

impl Handover {
    /// The old pod has the large files `x` and `y`, and whatever `fill` adds.
    async fn prepare(fill: impl FnOnce(&Path)) -> Self {
        let old = Pod::new();
        fs::write(old.root().join("x"), noise(1, LARGE)).unwrap();
        fs::write(old.root().join("y"), noise(2, LARGE - 100)).unwrap();
        fill(old.root());
        let handover = Self { store: old.kept.area.create().unwrap(), old, new: Pod::new() };
        let Self { old, new, store } = &handover;
        let frozen = old.kept.capture_ahead(old.root(), &Ignored::default(), None).await.unwrap().unwrap();
        let blocks = handover.packing(None).pack_frozen(&frozen, &BTreeMap::new()).unwrap();
        let files = frozen.fingerprints().unwrap();
        drop(frozen);
        let baseline = Baseline { blocks, staging: store.clone() };
        old.kept.set_baseline(baseline.clone(), files).await;
        let restored = handover.restore(&baseline.blocks, new.root(), None);
        new.kept.copy_prefetched(new.root(), baseline, restored.fingerprints).await;
        handover
    }

    fn packing(&self, base: Option<Blocks>) -> Packing {
        Packing { id: manifest("a", 1).id, base, staging: self.store.clone() }
    }

    fn restore(&self, blocks: &Blocks, root: &Path, prefetched: Option<&Prefetched>) -> Restored {
        let mut fetch = |part: &Part| Ok(PartReader::open(&self.store, part)?);
        let restored = restore(root, blocks, &self.store, prefetched, &mut fetch, &CancellationToken::new());
        let restored = restored.unwrap();
        assert_eq!(restored.fingerprints, fingerprints(root, &Ignored::default()).unwrap());
        restored
    }

    /// Stores a pod's changes, and checks that the snapshot has all of its volume.
    async fn save(&self, pod: &Pod, reuses_packs: bool) -> Blocks {
        let (frozen, common) =
            pod.kept.capture_changes(pod.root(), &Ignored::default()).await.unwrap().unwrap();
        let Common { baseline: Baseline { blocks: mut base, .. }, files } = common.unwrap();
        base.packs.retain(|_| reuses_packs);
        let blocks = self.packing(Some(base)).pack_frozen(&frozen, &files).unwrap();
        let empty = TempDir::new().unwrap();
        let restored = self.restore(&blocks, empty.path(), None);
        assert_eq!(describe(empty.path()), describe(pod.root()));
        assert_eq!(blocks.length, restored.effort.written_bytes);
        blocks
    }

    async fn transfer(&self) -> Restored {
        let blocks = self.save(&self.old, true).await;
        let restored = self.restore(&blocks, self.new.root(), self.new.kept.prefetched().as_ref());
        self.new.kept.renew_versions(self.new.root(), &restored.fingerprints);
        assert_eq!(describe(self.new.root()), describe(self.old.root()));
        restored
    }
}

/// Overwrites, zeroes, extends or truncates the large files, and keeps their modification times.
fn change_large_files(random: &mut Random, root: &Path) {
    for _ in 0..random.pick(&[0, 1, 2, 5]) {
        let file = OpenOptions::new().write(true).open(root.join(random.pick(&["x", "y"]))).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        let offset = random.pick(&SIZES);
        let length = random.pick(&SIZES[..6]) as usize;
        match random.pick(&[0, 1, 2]) {
            0 => file.set_len(offset).unwrap(),
            1 => file.write_all_at(&vec![0; length], offset).unwrap(),
            _ => file.write_all_at(&noise(offset + 3, length), offset).unwrap(),
        }
        file.set_modified(modified).unwrap();
    }
}

#[tokio::test]
async fn both_snapshots_and_the_new_volume_are_whole_whatever_changes_after_the_baseline() {
    let outside = TempDir::new().unwrap();
    for seed in 0..24 {
        println!("seed {seed}");
        let mut random = Random(seed);
        let handover = Handover::prepare(|root| {
            change_large_files(&mut random, root);
            random.change(root, outside.path(), 12);
        })
        .await;
        let Handover { old, new, .. } = &handover;
        let mut change = |pod: &Pod, count| {
            change_large_files(&mut random, pod.root());
            random.change(pod.root(), outside.path(), count);
        };
        change(old, 4);
        if seed % 3 == 0 {
            // A check, and another process in the new pod's volume.
            old.kept.capture(old.root(), &Ignored::default(), None, |_| false).await.unwrap();
            change(old, 2);
            change(new, 2);
        }
        handover.transfer().await;
        change(new, 4);
        handover.save(new, seed % 4 != 0).await;
    }
}

#[tokio::test]
async fn the_pause_reads_a_changed_file_once_and_no_other() {
    let handover = Handover::prepare(|_| {}).await;
    overwrite(&handover.old.root().join("x"), 5000, b"changed");
    let restored = handover.transfer().await;
    let origin = handover.save(&handover.new, true).await;
    assert_eq!((restored.effort.written_bytes, origin.packs[1].length), (4096, 4096));
    if has_versions(handover.old.root()) {
        let read = [handover.old.read_bytes(), restored.read_bytes, handover.new.read_bytes()];
        assert_eq!(read, [LARGE as u64, 4096, LARGE as u64]);
    }
}

#[tokio::test]
async fn a_damaged_block_of_the_copy_enters_no_snapshot() {
    for (offset, reuses_packs) in [(5000, true), (50_000, false)] {
        let handover = Handover::prepare(|_| {}).await;
        let old = &handover.old;
        overwrite(&old.root().join("x"), 5000, b"changed");
        let (frozen, common) =
            old.kept.capture_changes(old.root(), &Ignored::default()).await.unwrap().unwrap();
        File::options()
            .write(true)
            .open(frozen.root().join("x"))
            .unwrap()
            .write_all_at(b"damage", offset)
            .unwrap();
        let Common { baseline: Baseline { blocks: mut base, .. }, files } = common.unwrap();
        base.packs.retain(|_| reuses_packs);
        assert!(handover.packing(Some(base)).pack_frozen(&frozen, &files).is_err());
    }
}
