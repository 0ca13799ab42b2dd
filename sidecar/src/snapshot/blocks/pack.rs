//! Writes a snapshot's index, and packs with the blocks that its base lacks.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::base::pack_bytes;
use super::index::{self, Block, IndexReader, IndexWriter};
use crate::snapshot::baseline::CommonBlocks;
use crate::snapshot::error::Error;
use crate::snapshot::ignored::Ignored;
use crate::snapshot::kept::Frozen;
use crate::snapshot::manifest::{Blocks, Pack, SnapshotId};
use crate::snapshot::part::{PartReader, PartWriter};
use crate::snapshot::staging::Staging;
use crate::snapshot::volume::content::{BlockReader, Fingerprint, Key, block_length, random_key};
use crate::snapshot::volume::entry::Entry;
use crate::snapshot::volume::walk::{Attempt, read_twice, until_stable};

/// A snapshot that is to be written into `staging`, which has the index of any `base`.
#[derive(Debug)]
pub(crate) struct Packing {
    pub(crate) id: SnapshotId,
    pub(crate) base: Option<Blocks>,
    pub(crate) staging: Staging,
}

impl Packing {
    /// Packs the kept copy. It does not read the blocks that its files have in `common` with the base.
    pub(crate) fn pack_frozen(
        &self,
        frozen: &Frozen,
        common: &BTreeMap<PathBuf, CommonBlocks>,
    ) -> io::Result<Blocks> {
        let mut packer = Packer::new(self)?;
        let mut reader = BlockReader::new();
        frozen.read(&mut |entry, file| match (common.get(entry.path()), file) {
            (Some(common), Some(file)) => packer.add_changes(&mut reader, entry, &file, common),
            (_, file) => packer.add(&mut reader, entry, file),
        })?;
        packer.finish()
    }

    /// Packs the application's own files, retrying while they change.
    pub(crate) fn pack_volume(&self, root: &Path, excluded: &Ignored) -> Result<Blocks, Error> {
        let mut first = BlockReader::new();
        let mut second = BlockReader::new();
        let attempt = until_stable(|| {
            let mut packer = Packer::new(self)?;
            let changed = read_twice(
                root,
                excluded,
                &mut |entry, file| packer.add(&mut first, entry, file),
                &mut |entry, file| second.fingerprint(entry, file.as_ref()),
            )?;
            let blocks = packer.finish()?;
            let Some(path) = changed else { return Ok(Attempt::Stable(blocks)) };
            for part in blocks.parts() {
                // This frees the space for the next attempt. The base's packs are not staged.
                let _ = fs::remove_file(self.staging.path(&part.name));
            }
            Ok(Attempt::Torn(path))
        });
        attempt?.into_result()
    }
}

struct Packer<'a> {
    packing: &'a Packing,
    key: Key,
    base: Option<IndexReader<PartReader>>,
    /// The new ID of each reusable pack, by its ID in the base.
    reusable: BTreeMap<u16, u16>,
    index: IndexWriter<PartWriter>,
    /// The reusable packs, then the new ones. Each one's ID is its place here.
    packs: Vec<Pack>,
    open: Option<PartWriter>,
    open_length: u64,
    length: u64,
}

impl<'a> Packer<'a> {
    fn new(packing: &'a Packing) -> io::Result<Self> {
        let Packing { id, base, staging } = packing;
        let mut reusable = BTreeMap::new();
        let mut packs = Vec::new();
        for (id, pack) in (0..u16::MAX).zip(base.iter().flat_map(|base| &base.packs)) {
            reusable.insert(pack.id, id);
            packs.push(Pack { id, live: 0, ..pack.clone() });
        }
        let base = base
            .as_ref()
            .map(|base| IndexReader::new(PartReader::open(staging, &base.index)?))
            .transpose()?;
        let key = base.as_ref().map_or_else(random_key, |base| base.key);
        let index = IndexWriter::new(PartWriter::create(staging, id.part_name("index"))?, &key)?;
        Ok(Self { packing, key, base, reusable, index, packs, open: None, open_length: 0, length: 0 })
    }

    /// Returns the fingerprint of what it read.
    fn add(&mut self, reader: &mut BlockReader, entry: &Entry, file: Option<File>) -> io::Result<u128> {
        self.index.entry(entry)?;
        let mut fingerprint = Fingerprint::new(entry);
        let Some(file) = file else { return Ok(fingerprint.0) };
        if let Some(base) = &mut self.base {
            base.seek(entry.path())?;
        }
        reader.read(&file, entry.length(), |number, bytes| {
            fingerprint.add(number, bytes);
            let earlier = self.base_block(number)?;
            self.add_block(number, bytes, earlier)
        })?;
        Ok(fingerprint.0)
    }

    /// Like [`Self::add`], but reads only the blocks that have changed, or whose pack cannot be reused.
    fn add_changes(
        &mut self,
        reader: &mut BlockReader,
        entry: &Entry,
        file: &File,
        common: &CommonBlocks,
    ) -> io::Result<u128> {
        let mismatch =
            || io::Error::other(format!("the copy of /{} is not as it was stored", entry.path().display()));
        self.index.entry(entry)?;
        let mut fingerprint = Fingerprint(Fingerprint::new(entry).0.wrapping_add(common.fingerprint));
        if let Some(base) = &mut self.base {
            base.seek(entry.path())?;
        }
        for (number, is_common) in (0..).zip(&common.is_common) {
            let earlier = self.base_block(number)?;
            if !is_common {
                if let Some(bytes) = reader.block(file, entry.length(), number)? {
                    fingerprint.add(number, bytes);
                    self.add_block(number, bytes, earlier)?;
                }
                continue;
            }
            let block = earlier.ok_or_else(mismatch)?;
            if !self.reuse(&block, block_length(entry.length(), number))? {
                let bytes = reader.block(file, entry.length(), number)?;
                let bytes = bytes.filter(|bytes| index::hash(&self.key, bytes) == block.hash);
                self.add_block(number, bytes.ok_or_else(mismatch)?, None)?;
            }
        }
        Ok(fingerprint.0)
    }

    /// Stores a block, unless the base has the same one as `earlier`.
    fn add_block(&mut self, number: u64, bytes: &[u8], earlier: Option<Block>) -> io::Result<()> {
        let hash = index::hash(&self.key, bytes);
        if let Some(earlier) = earlier.filter(|earlier| earlier.hash == hash)
            && self.reuse(&earlier, bytes.len() as u64)?
        {
            return Ok(());
        }
        self.length += bytes.len() as u64;
        let block = self.append(number, hash, bytes)?;
        self.index.block(&block)
    }

    /// References a block of the base. Returns `false` instead if its pack cannot be reused.
    fn reuse(&mut self, block: &Block, length: u64) -> io::Result<bool> {
        let Some(&pack) = self.reusable.get(&block.pack) else { return Ok(false) };
        self.length += length;
        self.packs[usize::from(pack)].live += length;
        self.index.block(&Block { pack, ..*block })?;
        Ok(true)
    }

    /// Skips to this block of the current file in the base.
    fn base_block(&mut self, number: u64) -> io::Result<Option<Block>> {
        let Some(base) = &mut self.base else { return Ok(None) };
        while let Some(block) = base.block_up_to(number)? {
            if block.number == number {
                return Ok(Some(block));
            }
        }
        Ok(None)
    }

    fn next_id(&self) -> io::Result<u16> {
        u16::try_from(self.packs.len()).map_err(|_| io::Error::other("the snapshot has too many packs"))
    }

    fn append(&mut self, number: u64, hash: u128, bytes: &[u8]) -> io::Result<Block> {
        let Packing { id, base, staging } = self.packing;
        let block = Block { number, hash, pack: self.next_id()?, offset: self.open_length };
        let out = match &mut self.open {
            Some(out) => out,
            None => self.open.insert(PartWriter::create(staging, id.part_name("pack"))?),
        };
        out.write_all(bytes)?;
        self.open_length += bytes.len() as u64;
        let expected = base.as_ref().map_or(0, |base| base.length);
        if self.open_length >= pack_bytes(self.length.max(expected)) {
            self.close()?;
        }
        Ok(block)
    }

    fn close(&mut self) -> io::Result<()> {
        if let Some(out) = self.open.take() {
            let length = std::mem::take(&mut self.open_length);
            self.packs.push(Pack { id: self.next_id()?, part: out.finish()?, length, live: length });
        }
        Ok(())
    }

    fn finish(mut self) -> io::Result<Blocks> {
        self.close()?;
        self.packs.retain(|pack| pack.live > 0);
        Ok(Blocks { index: self.index.into_inner().finish()?, packs: self.packs, length: self.length })
    }
}
