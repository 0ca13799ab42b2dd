//! Tests of packing directories and restoring them over whatever another directory holds.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::base::without_wasteful_packs;
use super::index::IndexWriter;
use super::index::tests::entry;
use super::pack::Packing;
use super::restore::{Effort, restore};
use crate::snapshot::error::Error;
use crate::snapshot::ignored::Ignored;
use crate::snapshot::kept::KeptCopy;
use crate::snapshot::manifest::Blocks;
use crate::snapshot::manifest::tests::manifest;
use crate::snapshot::part::{Part, PartReader, PartWriter};
use crate::snapshot::staging::StagingArea;
use crate::snapshot::volume::content::fingerprints;
use crate::snapshot::volume::entry::Kind;
use crate::snapshot::volume::fixture::{Random, describe, noise, overwrite};

/// Snapshots of `source`, each of which builds on the last.
struct Chain {
    packing: Packing,
    source: PathBuf,
    target: PathBuf,
    outside: PathBuf,
    folder: TempDir,
}

impl Chain {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let [source, target, outside] = ["source", "target", "outside"].map(|name| folder.path().join(name));
        for path in [&source, &target, &outside] {
            fs::create_dir(path).unwrap();
        }
        fs::write(outside.join("a"), "outside").unwrap();
        let staging = StagingArea::new(folder.path(), None).create().unwrap();
        Self {
            packing: Packing { id: manifest("a", 1).id, base: None, staging },
            source,
            target,
            outside,
            folder,
        }
    }

    fn pack(&mut self) -> Blocks {
        let blocks = self.packing.pack_volume(&self.source, &Ignored::default()).unwrap();
        self.packing.base = Some(without_wasteful_packs(blocks.clone()));
        blocks
    }

    /// Fails once it needs more than `packs`.
    fn try_restore(&self, blocks: &Blocks, into: &Path, mut packs: usize) -> Result<Effort, Error> {
        let staging = &self.packing.staging;
        let mut fetch = |part: &Part| {
            packs = packs.checked_sub(1).ok_or_else(|| Error::failed("interrupted"))?;
            Ok(PartReader::open(staging, part)?)
        };
        let restored = restore(into, blocks, staging, None, &mut fetch, &CancellationToken::new())?;
        assert_eq!(restored.fingerprints, fingerprints(into, &Ignored::default()).unwrap());
        Ok(restored.effort)
    }

    fn restore(&self, blocks: &Blocks) -> Effort {
        let restored = self.try_restore(blocks, &self.target, usize::MAX).unwrap();
        assert_eq!(describe(&self.target), describe(&self.source));
        restored
    }
}

#[tokio::test]
async fn a_restored_tree_equals_its_original_whatever_the_directory_held() {
    for seed in 0..20 {
        println!("seed {seed}");
        let mut random = Random(seed);
        let mut chain = Chain::new();
        let outside = describe(&chain.outside);
        let kept = KeptCopy::new(StagingArea::new(chain.folder.path(), None));
        let nothing = Ignored::default();
        for step in 0..8 {
            random.change(&chain.source, &chain.outside, 12);
            let frozen = kept.capture(&chain.source, &nothing, None, |_| false).await.unwrap().unwrap();
            for root in [chain.source.as_path(), frozen.root()] {
                assert_eq!(frozen.fingerprints().unwrap(), fingerprints(root, &nothing).unwrap());
            }
            let from_copy = chain.packing.pack_frozen(&frozen, &BTreeMap::new()).unwrap();
            let empty = TempDir::new().unwrap();
            chain.try_restore(&from_copy, empty.path(), usize::MAX).unwrap();
            assert_eq!(describe(empty.path()), describe(&chain.source));

            let blocks = chain.pack();
            random.change(&chain.target, &chain.outside, step);
            if let Err(error) = chain.try_restore(&blocks, &chain.target, step % 3) {
                assert_eq!(error, Error::failed("interrupted"));
                chain.restore(&blocks);
            }
            assert_eq!(describe(&chain.target), describe(&chain.source));
        }
        assert_eq!(describe(&chain.outside), outside);
    }
}

#[test]
fn only_changed_blocks_are_stored_fetched_and_written() {
    let mut chain = Chain::new();
    let file = chain.source.join("data");
    fs::write(&file, noise(1, 1 << 20)).unwrap();
    let first = chain.pack();
    chain.restore(&first);
    for offset in [5, 500_000, 1_000_000] {
        overwrite(&file, offset, b"changed");
    }
    let second = chain.pack();
    assert_eq!((&second.packs[0].part, second.packs[1].length), (&first.packs[0].part, 3 * 4096));
    let fetched_bytes = second.packs[1].part.bytes;
    assert_eq!(
        chain.restore(&second),
        Effort { kept_bytes: 253 * 4096, written_bytes: 3 * 4096, fetched_bytes }
    );

    chain.packing.base = None;
    let other_chain = chain.pack();
    assert_eq!(chain.restore(&other_chain), Effort { kept_bytes: 1 << 20, ..Effort::default() });
}

#[test]
fn mostly_dead_packs_are_rewritten_and_small_ones_are_merged() {
    let mut chain = Chain::new();
    let file = chain.source.join("data");
    fs::write(&file, noise(1, 100_000)).unwrap();
    let first = chain.pack().packs.remove(0).part;
    overwrite(&file, 0, &noise(2, 60_000));
    assert_eq!([(); 2].map(|()| chain.pack().parts().any(|part| *part == first)), [true, false]);
    for n in 0..30 {
        fs::write(chain.source.join(n.to_string()), "small").unwrap();
        let blocks = chain.pack();
        assert!(blocks.packs.len() <= 13);
        chain.restore(&blocks);
    }
}

#[test]
fn a_sparse_file_stays_sparse() {
    let mut chain = Chain::new();
    File::create(chain.source.join("sparse")).unwrap().set_len(1 << 40).unwrap();
    overwrite(&chain.source.join("sparse"), 1 << 39, b"data");
    let blocks = chain.pack();
    let written = [(); 2].map(|()| chain.try_restore(&blocks, &chain.target, 1).unwrap().written_bytes);
    let restored = chain.target.join("sparse").metadata().unwrap();
    assert_eq!((written, restored.len()), ([4096, 0], 1 << 40));
    assert!(restored.blocks() < 1000);
}

#[test]
fn a_restore_writes_through_no_link_that_was_left_in_the_volume() {
    let mut chain = Chain::new();
    let outside = describe(&chain.outside);
    fs::create_dir(chain.source.join("folder")).unwrap();
    for name in ["folder/a", "hard", "soft"] {
        fs::write(chain.source.join(name), "inside").unwrap();
    }
    symlink(&chain.outside, chain.target.join("folder")).unwrap();
    symlink(chain.outside.join("a"), chain.target.join("soft")).unwrap();
    fs::hard_link(chain.outside.join("a"), chain.target.join("hard")).unwrap();
    let blocks = chain.pack();
    chain.restore(&blocks);
    assert_eq!(describe(&chain.outside), outside);
}

#[test]
fn an_index_cannot_link_to_a_file_outside_the_volume() {
    let chain = Chain::new();
    let out = PartWriter::create(&chain.packing.staging, "index".into()).unwrap();
    let mut index = IndexWriter::new(out, &[7; 192]).unwrap();
    index.entry(&entry("a", Kind::Symlink { target: b"../outside"[..].into() })).unwrap();
    index.entry(&entry("b", Kind::HardLink { original: b"a/a"[..].into() })).unwrap();
    let blocks = Blocks { index: index.into_inner().finish().unwrap(), packs: Vec::new(), length: 0 };
    let error = chain.try_restore(&blocks, &chain.target, 0).unwrap_err();
    assert_eq!(error.to_string(), "cannot restore b: it is a hard link through a symbolic link");
}

#[test]
fn a_pack_with_other_blocks_than_the_index_lists_is_refused() {
    let mut chain = Chain::new();
    let [first, second] = ["one", "two"].map(|content| {
        fs::write(chain.source.join("data"), content).unwrap();
        chain.packing.base = None;
        chain.pack()
    });
    let error = chain.try_restore(&Blocks { packs: first.packs, ..second }, &chain.target, 1).unwrap_err();
    assert!(error.to_string().ends_with("does not match its packs"), "{error}");
}
