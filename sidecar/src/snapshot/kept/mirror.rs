//! Makes a directory equal to a volume by writing only the blocks that have changed.
//!
//! The hashes of the directory's blocks are in memory, so an update reads only the volume. So is the metadata, which
//! leaves the directory readable and writable whatever the application's permissions are.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use super::pin::{MAX_PINS, Pin, Pinning};
use crate::snapshot::baseline::{Baseline, Common, CommonBlocks, Prefetched};
use crate::snapshot::hashed_file::CHUNK_BYTES;
use crate::snapshot::ignored::Ignored;
use crate::snapshot::volume::content::{
    BLOCK_BYTES, BlockReader, Fingerprint, Fingerprints, clear_block, insert_fingerprint,
};
use crate::snapshot::volume::entry::{Entry, Kind, as_path};
use crate::snapshot::volume::folder::remove;
use crate::snapshot::volume::version::{KnownFiles, Version};
use crate::snapshot::volume::walk::walk;

/// A quarter of the sidecar's default limit. It suffices for 16 GiB, or for about 150,000 small files.
const MAX_MEMORY_BYTES: u64 = 32 << 20;
/// The memory for one entry, without its path and hashes.
const ENTRY_BYTES: u64 = 192;
/// The blocks of a pinned database that are read between two checks of the pin's bounds.
const BOUNDS_BLOCKS: u64 = 256;

/// After a failed update, it no longer describes its directory and must be dropped.
pub(super) struct Mirror {
    root: PathBuf,
    /// In the order of their paths.
    pub(super) copies: VecDeque<Copied>,
    /// The snapshot that [`Copied::stored`] refers to.
    baseline: Option<Baseline>,
    /// How much of the volume was read since this was last reset.
    pub(super) read_bytes: u64,
}

pub(super) struct Copied {
    pub(super) entry: Entry,
    pub(super) fingerprint: u128,
    /// The length of the copy. That of a pinned database lags behind its entry, as its content does.
    length: u64,
    /// The hash of each block, or 0 if it holds only zeros.
    hashes: Vec<u64>,
    /// While the volume's file has this version, the copy is equal to it.
    version: Option<Version>,
    /// Set if the baseline has the file as it once was.
    stored: Option<Stored>,
}

struct Stored {
    fingerprint: u128,
    /// For each block, whether it has been written since. Later blocks are new.
    is_changed: Vec<bool>,
}

/// How a pass uses the [`Version`] of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    /// It does not.
    Everything,
    /// Like [`Self::Changes`], after all versions were forgotten.
    Ahead,
    /// It skips a file whose version is the same, and takes that of each file that it reads.
    Changes,
}

/// What one update reads.
#[derive(Clone, Copy)]
pub(super) struct Pass<'a> {
    pub(super) volume: &'a Path,
    pub(super) excluded: &'a Ignored,
    /// Skips the files whose metadata is unchanged. That misses a write through a memory map.
    pub(super) trusts_times: bool,
    /// Skips the databases that it can pin.
    pub(super) pinning: Option<Pinning>,
    pub(super) reading: Reading,
}

impl<'a> Pass<'a> {
    /// A pass that reads every byte.
    pub(super) fn new(volume: &'a Path, excluded: &'a Ignored) -> Self {
        Self { volume, excluded, trusts_times: false, pinning: None, reading: Reading::Everything }
    }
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
        Ok(Self { root: root.to_owned(), copies: VecDeque::new(), baseline: None, read_bytes: 0 })
    }

    /// Reads the volume once, and passes each path that has changed to `changed`. Keeps the copy's size in `bytes`.
    /// Returns the databases that are left to [`Self::copy_pinned`].
    pub(super) fn update(
        &mut self,
        pass: Pass<'_>,
        max_bytes: u64,
        bytes: &AtomicU64,
        changed: &mut dyn FnMut(&Path),
    ) -> io::Result<Vec<Pin>> {
        let mut usage = Usage::default();
        let unvisited = self.copies.len();
        let mut update =
            Update { mirror: self, pass, unvisited, reader: BlockReader::new(), pins: Vec::new(), changed };
        let vanished = walk(pass.volume, pass.excluded, &mut |entry, file| {
            usage.add(entry, max_bytes)?;
            bytes.fetch_max(usage.disk, Ordering::Relaxed);
            update.visit(entry, file)
        })?;
        update.remove_while(|_| true)?;
        for path in vanished {
            (update.changed)(&path);
        }
        bytes.store(usage.disk, Ordering::Relaxed);
        Ok(update.pins)
    }

    /// Copies a database that the last update has pinned, and reads it again to be sure that nothing else wrote to it.
    /// The mirror stays valid if the job is canceled meanwhile.
    pub(super) fn copy_pinned(
        &mut self,
        pin: &Pin,
        check_bounds: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let entry = &pin.entry;
        let copied = self.copies.iter_mut().find(|copied| copied.entry.path == entry.path);
        let copied = copied.ok_or_else(|| pin.changed())?;
        let mut reader = BlockReader::new();
        let mut blocks = 0_u64;
        let mut before_block = || {
            blocks += 1;
            if blocks % BOUNDS_BLOCKS == 1 { check_bounds() } else { Ok(()) }
        };
        copied.version = None;
        let version = Version::take(entry, pin.file());
        copied.copy_blocks(&mut reader, entry, pin.file(), &self.root, &mut before_block)?;
        let mut again = Fingerprint::new(entry);
        reader.read(pin.file(), entry.length(), |number, block| {
            again.add(number, block);
            before_block()
        })?;
        if again.0 != copied.fingerprint {
            return Err(pin.changed());
        }
        pin.check_unchanged()?;
        copied.version = version;
        Ok(())
    }

    /// Makes the next pass read every file.
    pub(super) fn forget_versions(&mut self) {
        for copied in &mut self.copies {
            copied.version = None;
        }
    }

    /// Takes the versions of the files in an unused `volume` whose `fingerprints` are those of their copies.
    pub(super) fn renew_versions(&mut self, volume: &Path, fingerprints: &Fingerprints) -> io::Result<()> {
        walk(volume, &Ignored::default(), &mut |entry, file| {
            if let Ok(index) = self.copies.binary_search_by(|copied| copied.entry.path().cmp(entry.path()))
                && let copied = &mut self.copies[index]
                && copied.version.is_some()
                && copied.entry.kind == entry.kind
                && fingerprints.get(entry.path()) == Some(&copied.fingerprint)
            {
                copied.version = file.and_then(|file| Version::of_unused(entry, &file));
                copied.entry = entry.clone();
            }
            Ok(())
        })
        .map(drop)
    }

    /// Notes from now on which blocks come to differ from `baseline`, whose files have these `fingerprints`.
    pub(super) fn set_baseline(&mut self, baseline: Baseline, fingerprints: &Fingerprints) {
        self.baseline = Some(baseline);
        for copied in &mut self.copies {
            // Only a version shows that the last read of the file ran to its end.
            let is_stored = copied.version.is_some()
                && fingerprints.get(copied.entry.path()) == Some(&copied.fingerprint);
            copied.stored = is_stored.then(|| Stored {
                fingerprint: copied.fingerprint,
                is_changed: vec![false; copied.hashes.len()],
            });
        }
    }

    /// The files that were equal to the baseline when they were last read.
    pub(super) fn prefetched(&self) -> Option<Prefetched> {
        let baseline = self.baseline.clone()?;
        let mut files = KnownFiles::default();
        for copied in &self.copies {
            if let Some((version, stored)) = copied.version.zip(copied.stored.as_ref())
                && stored.fingerprint == copied.fingerprint
            {
                files.insert(copied.entry.path(), version, copied.fingerprint);
            }
        }
        Some(Prefetched { baseline, files })
    }

    /// Ends the baseline, and returns the blocks that have not changed since.
    pub(super) fn take_common(&mut self) -> Option<Common> {
        let baseline = self.baseline.take()?;
        let mut files = BTreeMap::new();
        for copied in &mut self.copies {
            let Some(Stored { is_changed, .. }) = copied.stored.take() else { continue };
            let mut fingerprint = Fingerprint(0);
            let mut is_common = vec![false; copied.hashes.len()];
            for (index, (hash, is_changed)) in copied.hashes.iter().zip(is_changed).enumerate() {
                if *hash != 0 && !is_changed {
                    is_common[index] = true;
                    fingerprint.add_hash(index as u64, *hash);
                }
            }
            files.insert(
                copied.entry.path().to_owned(),
                CommonBlocks { is_common, fingerprint: fingerprint.0 },
            );
        }
        Some(Common { baseline, files })
    }

    pub(super) fn fingerprints(&self) -> Fingerprints {
        let mut fingerprints = Fingerprints::new();
        for copied in &self.copies {
            insert_fingerprint(&mut fingerprints, &copied.entry, copied.fingerprint);
        }
        fingerprints
    }
}

/// Takes the old entries from the front of the mirror's queue, and adds the new ones at its back.
struct Update<'a> {
    mirror: &'a mut Mirror,
    pass: Pass<'a>,
    unvisited: usize,
    reader: BlockReader,
    pins: Vec<Pin>,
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
        // SQLite writes this small file through a memory map.
        let is_trusted = self.pass.trusts_times
            && !entry.path.ends_with(b"-shm")
            && old.as_ref().is_some_and(|old| old.entry == *entry);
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
                let fingerprint = Fingerprint::new(entry).0;
                let length = entry.length();
                Copied {
                    entry: entry.clone(),
                    fingerprint,
                    length,
                    hashes: Vec::new(),
                    version: None,
                    stored: None,
                }
            }
        };
        if is_file(entry)
            && let Some(file) = file
            && !(self.pass.reading != Reading::Everything && copied.has_version_of(entry, &file))
            && !self.pin(entry, &file)
            && !is_trusted
        {
            if self.pass.reading != Reading::Everything {
                copied.version = Version::take(entry, &file);
            }
            self.mirror.read_bytes += entry.length();
            copied.copy_blocks(&mut self.reader, entry, &file, &self.mirror.root, &mut || Ok(()))?;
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

    /// Returns whether the file is a database that is now pinned.
    fn pin(&mut self, entry: &Entry, file: &File) -> bool {
        if let Some(pinning) = self.pass.pinning
            && self.pins.len() < MAX_PINS
            && let Some(pin) = Pin::take(self.pass.volume, entry, file, pinning)
        {
            self.pins.push(pin);
            return true;
        }
        false
    }
}

impl Copied {
    fn has_version_of(&self, entry: &Entry, file: &File) -> bool {
        self.entry == *entry && self.version.is_some_and(|version| version.matches(file.metadata()))
    }

    /// Makes the copy under `root` equal to `from`. If only a read fails, the hashes still describe the copy.
    fn copy_blocks(
        &mut self,
        reader: &mut BlockReader,
        entry: &Entry,
        from: &File,
        root: &Path,
        before_block: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        let length = entry.length();
        let path = root.join(entry.path());
        let mut to = BlockWriter { path, length, file: None, offset: 0, pending: Vec::new() };
        let hashes = &mut self.hashes;
        hashes.resize(length.div_ceil(BLOCK_BYTES) as usize, 0);
        hashes.shrink_to_fit();
        if self.length != length {
            to.file()?.set_len(length)?;
            // A block that was cut short no longer has its hash.
            if length < self.length
                && let Some(hash) = hashes.get_mut((length / BLOCK_BYTES) as usize)
            {
                *hash = u64::MAX;
            }
            self.length = length;
        }
        let mut fingerprint = Fingerprint::new(entry);
        let mut next = 0;
        let read = reader.read(from, length, |number, block| {
            before_block()?;
            let index = number as usize;
            to.clear(next, &mut hashes[next..index])?;
            next = index + 1;
            let hash = fingerprint.add(number, block);
            if std::mem::replace(&mut hashes[index], hash) == hash {
                return Ok(());
            }
            if let Some(is_changed) = self.stored.as_mut().and_then(|stored| stored.is_changed.get_mut(index))
            {
                *is_changed = true;
            }
            to.write(number, block)
        });
        to.flush()?;
        read?;
        self.fingerprint = fingerprint.0;
        to.clear(next, &mut hashes[next..])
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
