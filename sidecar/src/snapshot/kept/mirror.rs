//! Makes a directory equal to a volume by writing only the blocks that have changed.
//!
//! The hashes of the directory's blocks are in memory, so an update reads only the volume. So is the metadata, which
//! leaves the directory readable and writable whatever the application's permissions are.

use std::collections::VecDeque;
use std::fmt;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::snapshot::hashed_file::CHUNK_BYTES;
use crate::snapshot::ignored::Ignored;
use crate::snapshot::volume::content::{BLOCK_BYTES, BlockReader, Fingerprint, clear_block};
use crate::snapshot::volume::entry::{Entry, Kind, as_path};
use crate::snapshot::volume::folder::remove;
use crate::snapshot::volume::walk::walk;

/// A quarter of the sidecar's default limit. It suffices for 16 GiB, or for about 150,000 small files.
const MAX_MEMORY_BYTES: u64 = 32 << 20;
/// The memory for one entry, without its path and hashes.
const ENTRY_BYTES: u64 = 192;

/// After a failed update, it no longer describes its directory and must be dropped.
pub(super) struct Mirror {
    root: PathBuf,
    /// In the order of their paths.
    pub(super) copies: VecDeque<Copied>,
}

pub(super) struct Copied {
    pub(super) entry: Entry,
    pub(super) fingerprint: u128,
    /// The hash of each block, or 0 if it holds only zeros.
    hashes: Vec<u64>,
}

impl fmt::Debug for Mirror {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root.fmt(f)
    }
}

/// What the entries so far take.
#[derive(Default)]
struct Usage {
    disk: u64,
    memory: u64,
}

impl Usage {
    fn add(&mut self, entry: &Entry, max_bytes: u64) -> io::Result<()> {
        let blocks = entry.length().div_ceil(BLOCK_BYTES).max(1);
        let attributes = entry.attributes.iter().map(|attribute| ENTRY_BYTES + attribute.value.len() as u64);
        self.disk += blocks * BLOCK_BYTES;
        self.memory += ENTRY_BYTES + entry.path.len() as u64 + blocks * 8 + attributes.sum::<u64>();
        if self.memory > MAX_MEMORY_BYTES {
            return Err(io::Error::other("the volume has too many files or bytes"));
        }
        if self.disk > max_bytes {
            return Err(io::Error::new(ErrorKind::StorageFull, "the sidecar's volume has too little space"));
        }
        Ok(())
    }
}

impl Mirror {
    /// Creates the empty directory `root`, if a copy of `volume` would take at most `max_bytes`.
    pub(super) fn create(root: &Path, volume: &Path, excluded: &Ignored, max_bytes: u64) -> io::Result<Self> {
        let mut usage = Usage::default();
        walk(volume, excluded, &mut |entry, _| usage.add(entry, max_bytes))?;
        if root.exists() {
            return Err(io::Error::other("the previous copy could not be deleted"));
        }
        DirBuilder::new().recursive(true).mode(0o700).create(root)?;
        Ok(Self { root: root.to_owned(), copies: VecDeque::new() })
    }

    /// Reads the volume once, and passes each path that has changed to `changed`. Keeps the copy's size in `bytes`.
    pub(super) fn update(
        &mut self,
        volume: &Path,
        excluded: &Ignored,
        max_bytes: u64,
        bytes: &AtomicU64,
        changed: &mut dyn FnMut(&Path),
    ) -> io::Result<()> {
        let mut usage = Usage::default();
        let mut update =
            Update { unvisited: self.copies.len(), mirror: self, reader: BlockReader::new(), changed };
        let vanished = walk(volume, excluded, &mut |entry, file| {
            usage.add(entry, max_bytes)?;
            bytes.fetch_max(usage.disk, Ordering::Relaxed);
            update.visit(entry, file)
        })?;
        update.remove_while(|_| true)?;
        for path in vanished {
            (update.changed)(&path);
        }
        bytes.store(usage.disk, Ordering::Relaxed);
        Ok(())
    }
}

/// Takes the old entries from the front of the mirror's queue, and adds the new ones at its back.
struct Update<'a> {
    mirror: &'a mut Mirror,
    unvisited: usize,
    reader: BlockReader,
    changed: &'a mut dyn FnMut(&Path),
}

impl Update<'_> {
    fn take_if(&mut self, is_wanted: impl Fn(&Entry) -> bool) -> Option<Copied> {
        if self.unvisited == 0 || !is_wanted(&self.mirror.copies.front()?.entry) {
            return None;
        }
        self.unvisited -= 1;
        self.mirror.copies.pop_front()
    }

    fn remove_while(&mut self, is_stale: impl Fn(&Entry) -> bool) -> io::Result<()> {
        while let Some(Copied { entry, .. }) = self.take_if(&is_stale) {
            remove(&self.mirror.root.join(entry.path()))?;
            (self.changed)(entry.path());
            // A link may take the directory's place, so these paths must not be used again.
            while let Some(inner) = self.take_if(|inner| inner.path().starts_with(entry.path())) {
                (self.changed)(inner.entry.path());
            }
        }
        Ok(())
    }

    fn visit(&mut self, entry: &Entry, file: Option<File>) -> io::Result<()> {
        let is_file = |entry: &Entry| matches!(entry.kind, Kind::File { .. });
        let is_same = |old: &Entry| {
            old.path == entry.path && (old.kind == entry.kind || is_file(old) && is_file(entry))
        };
        self.remove_while(|old| !is_same(old) && old.path() <= entry.path())?;
        let old = self.take_if(is_same);
        let version = old.as_ref().map(|old| old.entry.version(old.fingerprint));
        let path = self.mirror.root.join(entry.path());
        let mut copied = match old {
            Some(old) => old,
            None => {
                match &entry.kind {
                    Kind::Directory => fs::create_dir(&path)?,
                    Kind::Symlink { target } => symlink(as_path(target), &path)?,
                    Kind::HardLink { original } => {
                        fs::hard_link(self.mirror.root.join(as_path(original)), &path)?
                    }
                    Kind::File { length } => {
                        OpenOptions::new()
                            .write(true)
                            .create_new(true)
                            .mode(0o600)
                            .open(&path)?
                            .set_len(*length)?;
                    }
                }
                Copied { entry: entry.clone(), fingerprint: Fingerprint::new(entry).0, hashes: Vec::new() }
            }
        };
        if is_file(entry)
            && let Some(file) = file
        {
            self.copy_blocks(entry, &file, &mut copied, path)?;
        }
        if copied.entry != *entry {
            copied.entry = entry.clone();
        }
        if version != Some(entry.version(copied.fingerprint)) {
            (self.changed)(entry.path());
        }
        self.mirror.copies.push_back(copied);
        Ok(())
    }

    fn copy_blocks(
        &mut self,
        entry: &Entry,
        from: &File,
        copied: &mut Copied,
        path: PathBuf,
    ) -> io::Result<()> {
        let length = entry.length();
        let mut to = BlockWriter { path, length, file: None, offset: 0, pending: Vec::new() };
        if copied.entry.length() != length {
            to.file()?.set_len(length)?;
        }
        let hashes = &mut copied.hashes;
        hashes.resize(length.div_ceil(BLOCK_BYTES) as usize, 0);
        hashes.shrink_to_fit();
        let mut fingerprint = Fingerprint::new(entry);
        let mut next = 0;
        self.reader.read(from, length, |number, block| {
            let index = number as usize;
            to.clear(next, &mut hashes[next..index])?;
            next = index + 1;
            let hash = fingerprint.add(number, block);
            if std::mem::replace(&mut hashes[index], hash) == hash { Ok(()) } else { to.write(number, block) }
        })?;
        to.clear(next, &mut hashes[next..])?;
        copied.fingerprint = fingerprint.0;
        to.flush()
    }
}

/// Opens its file only if it changes, and joins adjacent blocks into one write.
struct BlockWriter {
    path: PathBuf,
    length: u64,
    file: Option<File>,
    /// Where the pending bytes belong.
    offset: u64,
    pending: Vec<u8>,
}

impl BlockWriter {
    fn file(&mut self) -> io::Result<&File> {
        let file = match self.file.take() {
            Some(file) => file,
            None => OpenOptions::new().write(true).open(&self.path)?,
        };
        Ok(self.file.insert(file))
    }

    fn write(&mut self, number: u64, block: &[u8]) -> io::Result<()> {
        let offset = number * BLOCK_BYTES;
        if self.pending.len() >= CHUNK_BYTES || offset != self.offset + self.pending.len() as u64 {
            self.flush()?;
            self.offset = offset;
        }
        self.pending.extend_from_slice(block);
        Ok(())
    }

    /// Fills the blocks with these `hashes`, from block `first` on, with zeros.
    fn clear(&mut self, first: usize, hashes: &mut [u64]) -> io::Result<()> {
        let length = self.length;
        for (number, hash) in (first as u64..).zip(hashes) {
            if std::mem::take(hash) != 0 {
                clear_block(self.file()?, length, number)?;
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        if !self.pending.is_empty() {
            let pending = std::mem::take(&mut self.pending);
            let offset = self.offset;
            self.file()?.write_all_at(&pending, offset)?;
            self.pending = pending;
            self.pending.clear();
        }
        Ok(())
    }
}
