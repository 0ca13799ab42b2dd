//! Makes a directory equal to a snapshot, whatever it holds, and fetches only the packs with blocks that differ.
//!
//! Every block is compared with its hash in the index, whether it is kept or written. An interrupted restore is therefore
//! simply repeated. Nothing else may use the directory meanwhile. A file that has not changed since it was prefetched is
//! not read, because the earlier index has its hashes.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::rc::Rc;

use tokio_util::sync::CancellationToken;

use super::index::{self, Block, IndexReader};
use crate::snapshot::baseline::Prefetched;
use crate::snapshot::error::Error;
use crate::snapshot::hashed_file::CHUNK_BYTES;
use crate::snapshot::manifest::Blocks;
use crate::snapshot::part::{Part, PartReader};
use crate::snapshot::staging::Staging;
use crate::snapshot::volume::content::{
    BLOCK_BYTES, BlockReader, Fingerprint, Fingerprints, Key, block_length, clear_block, insert_fingerprint,
};
use crate::snapshot::volume::layout::Layout;

/// The missing runs that are collected before their packs are fetched. This bounds the memory.
const MAX_RUNS: usize = 1 << 16;

/// The result of a restore.
#[derive(Debug)]
pub(crate) struct Restored {
    pub(crate) effort: Effort,
    /// How much of the directory was read.
    pub(crate) read_bytes: u64,
    /// What a read of the directory would now find.
    pub(crate) fingerprints: Fingerprints,
}

/// What a restore had to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Effort {
    pub(crate) kept_bytes: u64,
    pub(crate) written_bytes: u64,
    /// The compressed size of the packs or the archive.
    pub(crate) fetched_bytes: u64,
}

/// Downloads, verifies and opens a pack.
pub(crate) type Fetch<'a> = &'a mut dyn FnMut(&Part) -> Result<PartReader, Error>;

/// The index must be in `staging`.
pub(crate) fn restore(
    root: &Path,
    blocks: &Blocks,
    staging: &Staging,
    prefetched: Option<&Prefetched>,
    fetch: Fetch<'_>,
    cancel: &CancellationToken,
) -> Result<Restored, Error> {
    let open_index = || IndexReader::new(PartReader::open(staging, &blocks.index)?);
    let mut index = open_index()?;
    let earlier = prefetched
        .map(|Prefetched { baseline, .. }| {
            IndexReader::new(PartReader::open(&baseline.staging, &baseline.blocks.index)?)
        })
        .transpose()?;
    // The hashes of another chain have another key.
    let mut earlier = earlier.filter(|earlier| earlier.key == index.key);
    let mut layout = Layout::new(root)?;
    let mut reader = BlockReader::new();
    let mut content = Content {
        blocks,
        key: index.key,
        fetch,
        cancel,
        missing: BTreeMap::new(),
        runs: 0,
        effort: Effort::default(),
        read_bytes: 0,
        root,
        contents: Fingerprints::new(),
    };
    while let Some(entry) = index.entry()? {
        check(cancel)?;
        // Placing the file changes its version.
        let known = prefetched.and_then(|prefetched| prefetched.files.unchanged(root, entry.path()));
        if let Some(file) = layout.place(&entry).map_err(|error| failed_at(entry.path(), &error))? {
            let target = Target { path: entry.path().into(), length: entry.length() };
            content.contents.insert(entry.path().to_owned(), Fingerprint::new(&entry).0);
            match earlier.as_mut().zip(known) {
                // A file that the layout has replaced is empty.
                Some((earlier, (version, fingerprint))) if file.metadata()?.len() == version.length => {
                    earlier.seek(entry.path())?;
                    let existing =
                        KnownFile { file: &file, length: version.length, fingerprint, index: earlier };
                    content.compare_indexes(&mut reader, &mut index, existing, &target)?;
                }
                _ => content.compare(&mut reader, &mut index, &file, &target)?,
            }
        }
    }
    layout.remove_remaining()?;
    content.write_missing()?;

    let mut index = open_index()?;
    let mut fingerprints = Fingerprints::new();
    while let Some(entry) = index.entry()? {
        check(cancel)?;
        layout.set_metadata(&entry).map_err(|error| failed_at(entry.path(), &error))?;
        let fingerprint = content.contents.remove(entry.path()).unwrap_or(Fingerprint::new(&entry).0);
        insert_fingerprint(&mut fingerprints, &entry, fingerprint);
    }
    Ok(Restored { effort: content.effort, read_bytes: content.read_bytes, fingerprints })
}

pub(crate) fn cancelled() -> Error {
    Error::failed("the restore was cancelled")
}

fn check(cancel: &CancellationToken) -> Result<(), Error> {
    if cancel.is_cancelled() { Err(cancelled()) } else { Ok(()) }
}

fn failed_at(path: &Path, error: &io::Error) -> Error {
    Error::Failed(format!("cannot restore {}: {error}", path.display()))
}

struct Target {
    /// Relative to the directory.
    path: Rc<Path>,
    length: u64,
}

/// An existing file whose blocks are the next ones in an earlier index.
struct KnownFile<'a> {
    file: &'a File,
    length: u64,
    fingerprint: u128,
    index: &'a mut IndexReader<PartReader>,
}

/// Missing blocks that are adjacent both in their file and in their pack.
struct Run {
    path: Rc<Path>,
    file_offset: u64,
    pack_offset: u64,
    length: u64,
    checksum: u128,
}

/// Extends the checksum of a run by the hash of its next block.
fn chain(checksum: u128, hash: u128) -> u128 {
    checksum.rotate_left(1).wrapping_add(hash)
}

struct Content<'a> {
    blocks: &'a Blocks,
    key: Key,
    fetch: Fetch<'a>,
    cancel: &'a CancellationToken,
    /// By pack, in the order of their offsets in it.
    missing: BTreeMap<u16, Vec<Run>>,
    runs: usize,
    effort: Effort,
    read_bytes: u64,
    root: &'a Path,
    /// The fingerprint of each file, from the blocks that are known to be right so far.
    contents: Fingerprints,
}

impl Content<'_> {
    fn compare(
        &mut self,
        reader: &mut BlockReader,
        index: &mut IndexReader<PartReader>,
        file: &File,
        target: &Target,
    ) -> Result<(), Error> {
        let existing = file.metadata()?.len();
        if existing != target.length {
            file.set_len(target.length)?;
        }
        let compared = target.length.min(existing.next_multiple_of(BLOCK_BYTES));
        self.read_bytes += compared;
        let mut kept = Fingerprint(0);
        reader.read(file, compared, |number, bytes| {
            check(self.cancel)?;
            while let Some(block) = index.block_up_to(number)? {
                if block.number == number && block.hash == index::hash(&self.key, bytes) {
                    self.effort.kept_bytes += bytes.len() as u64;
                    kept.add(number, bytes);
                } else {
                    self.add_missing(target, &block)?;
                }
                if block.number == number {
                    return Ok(());
                }
            }
            clear_block(file, target.length, number).map_err(Error::from)
        })?;
        while let Some(block) = index.block_up_to(u64::MAX)? {
            self.add_missing(target, &block)?;
        }
        self.add_blocks(&target.path, kept);
        Ok(())
    }

    /// Like [`Self::compare`], but reads only the blocks that it replaces, to take them out of the fingerprint.
    fn compare_indexes(
        &mut self,
        reader: &mut BlockReader,
        index: &mut IndexReader<PartReader>,
        existing: KnownFile<'_>,
        target: &Target,
    ) -> Result<(), Error> {
        let KnownFile { file, length, fingerprint, index: earlier } = existing;
        let mut replaced = Fingerprint(length.into());
        while let Some(old) = earlier.block_up_to(u64::MAX)? {
            let mut new = None;
            while let Some(block) = index.block_up_to(old.number)? {
                if block.number == old.number {
                    new = Some(block);
                } else {
                    self.add_missing(target, &block)?;
                }
            }
            if new.is_some_and(|new| new.hash == old.hash) {
                self.effort.kept_bytes += block_length(length, old.number);
                continue;
            }
            check(self.cancel)?;
            let bytes = reader.block(file, length, old.number)?;
            let bytes = bytes.filter(|bytes| index::hash(&self.key, bytes) == old.hash);
            let bytes = bytes.ok_or_else(|| failed_at(&target.path, &io::Error::other("it has changed")))?;
            self.read_bytes += bytes.len() as u64;
            replaced.add(old.number, bytes);
            match new {
                Some(new) => self.add_missing(target, &new)?,
                None => clear_block(file, length, old.number)?,
            }
        }
        if length != target.length {
            file.set_len(target.length)?;
        }
        while let Some(block) = index.block_up_to(u64::MAX)? {
            self.add_missing(target, &block)?;
        }
        self.add_blocks(&target.path, Fingerprint(fingerprint.wrapping_sub(replaced.0)));
        Ok(())
    }

    /// Adds the fingerprint of some of a file's blocks. A fingerprint is a sum, so their order does not matter.
    fn add_blocks(&mut self, path: &Path, blocks: Fingerprint) {
        if let Some(fingerprint) = self.contents.get_mut(path) {
            *fingerprint = fingerprint.wrapping_add(blocks.0);
        }
    }

    fn add_missing(&mut self, target: &Target, block: &Block) -> Result<(), Error> {
        let file_offset = block.number * BLOCK_BYTES;
        let length = block_length(target.length, block.number);
        let runs = self.missing.entry(block.pack).or_default();
        if let Some(run) = runs.last_mut()
            && Rc::ptr_eq(&run.path, &target.path)
            && run.file_offset + run.length == file_offset
            && run.pack_offset + run.length == block.offset
            && run.length < CHUNK_BYTES as u64
        {
            run.length += length;
            run.checksum = chain(run.checksum, block.hash);
            return Ok(());
        }
        let path = target.path.clone();
        runs.push(Run { path, file_offset, pack_offset: block.offset, length, checksum: block.hash });
        self.runs += 1;
        if self.runs < MAX_RUNS { Ok(()) } else { self.write_missing() }
    }

    fn write_missing(&mut self) -> Result<(), Error> {
        let blocks = self.blocks;
        let mismatch = || Error::Failed(format!("{} does not match its packs", blocks.index.name));
        let mut buffer = vec![0; CHUNK_BYTES];
        self.runs = 0;
        while let Some((id, runs)) = self.missing.pop_first() {
            let pack = blocks.packs.iter().find(|pack| pack.id == id).ok_or_else(mismatch)?;
            let mut from = (self.fetch)(&pack.part)?;
            self.effort.fetched_bytes += pack.part.bytes;
            let mut offset = 0;
            for runs in runs.chunk_by(|a, b| Rc::ptr_eq(&a.path, &b.path)) {
                let file = OpenOptions::new().write(true).open(self.root.join(&runs[0].path))?;
                let mut written = Fingerprint(0);
                for run in runs {
                    let bytes = &mut buffer[..run.length as usize];
                    io::copy(&mut from.by_ref().take(run.pack_offset - offset), &mut io::sink())?;
                    from.read_exact(bytes)?;
                    offset = run.pack_offset + run.length;
                    let hashes =
                        bytes.chunks(BLOCK_BYTES as usize).map(|block| index::hash(&self.key, block));
                    if hashes.fold(0, chain) != run.checksum {
                        return Err(mismatch());
                    }
                    file.write_all_at(bytes, run.file_offset)
                        .map_err(|error| failed_at(&run.path, &error))?;
                    self.effort.written_bytes += run.length;
                    for (number, block) in
                        (run.file_offset / BLOCK_BYTES..).zip(bytes.chunks(BLOCK_BYTES as usize))
                    {
                        written.add(number, block);
                    }
                }
                self.add_blocks(&runs[0].path, written);
            }
        }
        Ok(())
    }
}
