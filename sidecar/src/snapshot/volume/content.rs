//! Reads files in blocks, and hashes them.
//!
//! Clients choose much of what a volume holds, and collisions of plain XXH3 can be constructed. Every hash that decides
//! whether bytes are copied therefore has a random key.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use rustix::fs::{FallocateFlags, SeekFrom};
use rustix::io::Errno;
use xxhash_rust::xxh3::{xxh3_64_with_secret, xxh3_128, xxh3_128_with_secret};

use super::entry::{Entry, Kind, as_path};
use super::walk::walk;
use crate::snapshot::hashed_file::CHUNK_BYTES;
use crate::snapshot::ignored::Ignored;
use crate::util::background;

/// SQLite's default page size. Larger blocks would multiply the cost of scattered updates. Part of the stored format.
pub(crate) const BLOCK_BYTES: u64 = 4096;
static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];
static PROCESS_KEY: LazyLock<Key> = LazyLock::new(random_key);

/// An XXH3 secret.
pub(crate) type Key = [u8; 192];

/// The [`Fingerprint`] of each file and link, by path.
pub(crate) type Fingerprints = BTreeMap<PathBuf, u128>;

pub(crate) fn random_key() -> Key {
    let mut key = [0; size_of::<Key>()];
    getrandom::getrandom(&mut key).expect("the kernel provides random bytes");
    key
}

/// The length of block `number` in a file of `length` bytes.
pub(crate) fn block_length(length: u64, number: u64) -> u64 {
    length.saturating_sub(number.saturating_mul(BLOCK_BYTES)).min(BLOCK_BYTES)
}

/// Fills block `number` of a file of `length` bytes with zeros, as a hole if the file system has them.
pub(crate) fn clear_block(file: &File, length: u64, number: u64) -> io::Result<()> {
    let offset = number * BLOCK_BYTES;
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    rustix::fs::fallocate(file, flags, offset, BLOCK_BYTES)
        .or_else(|_| file.write_all_at(&ZEROS[..block_length(length, number) as usize], offset))
}

/// A hash of a file's length and bytes, or of a link's target. It is comparable only within this process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fingerprint(pub(crate) u128);

impl Fingerprint {
    pub(crate) fn new(entry: &Entry) -> Self {
        match &entry.kind {
            Kind::Symlink { target } => Self(xxh3_128_with_secret(target, &*PROCESS_KEY)),
            _ => Self(entry.length().into()),
        }
    }

    /// Adds a block, and returns its hash, which is never 0.
    pub(crate) fn add(&mut self, number: u64, block: &[u8]) -> u64 {
        let hash = xxh3_64_with_secret(block, &*PROCESS_KEY).max(1);
        self.add_hash(number, hash);
        hash
    }

    /// Adds a block for which [`Self::add`] has returned `hash`.
    pub(crate) fn add_hash(&mut self, number: u64, hash: u64) {
        let placed = (u128::from(number) << 64) | u128::from(hash);
        self.0 = self.0.wrapping_add(xxh3_128(&placed.to_le_bytes()));
    }
}

/// Reads the files under `root` once.
pub(crate) fn fingerprints(root: &Path, excluded: &Ignored) -> io::Result<Fingerprints> {
    let mut reader = BlockReader::new();
    let mut fingerprints = Fingerprints::new();
    walk(root, excluded, &mut |entry, file| {
        insert_fingerprint(&mut fingerprints, entry, reader.fingerprint(entry, file.as_ref())?);
        Ok(())
    })?;
    Ok(fingerprints)
}

/// Leaves out a directory, and gives a hard link the fingerprint of its original.
pub(crate) fn insert_fingerprint(fingerprints: &mut Fingerprints, entry: &Entry, fingerprint: u128) {
    let fingerprint = match &entry.kind {
        Kind::Directory => None,
        Kind::HardLink { original } => fingerprints.get(as_path(original)).copied(),
        Kind::File { .. } | Kind::Symlink { .. } => Some(fingerprint),
    };
    if let Some(fingerprint) = fingerprint {
        fingerprints.insert(entry.path().to_owned(), fingerprint);
    }
}

/// Reads one file after another through the same buffer.
pub(crate) struct BlockReader(Vec<u8>);

impl BlockReader {
    pub(crate) fn new() -> Self {
        Self(vec![0; CHUNK_BYTES])
    }

    /// Visits the blocks in the first `length` bytes with their numbers, except those that hold only zeros.
    pub(crate) fn read<E: From<io::Error>>(
        &mut self,
        file: &File,
        length: u64,
        mut visit: impl FnMut(u64, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut offset = 0;
        while offset < length {
            background::checkpoint()?;
            let chunk = &mut self.0[..(length - offset).min(CHUNK_BYTES as u64) as usize];
            read_padded(file, chunk, offset)?;
            let mut has_data = false;
            for (number, block) in (offset / BLOCK_BYTES..).zip(chunk.chunks(ZEROS.len())) {
                if *block != ZEROS[..block.len()] {
                    has_data = true;
                    visit(number, block)?;
                }
            }
            offset += chunk.len() as u64;
            if !has_data {
                match rustix::fs::seek(file, SeekFrom::Data(offset)) {
                    Ok(data) => offset = offset.max(data - data % BLOCK_BYTES),
                    Err(Errno::NXIO) => break,
                    // The file system does not report holes.
                    Err(_) => {}
                }
            }
        }
        Ok(())
    }

    /// Reads one block of a file of `length` bytes. Returns `None` if it holds only zeros.
    pub(crate) fn block(&mut self, file: &File, length: u64, number: u64) -> io::Result<Option<&[u8]>> {
        background::checkpoint()?;
        let block = &mut self.0[..block_length(length, number) as usize];
        read_padded(file, block, number * BLOCK_BYTES)?;
        Ok((*block != ZEROS[..block.len()]).then_some(&*block))
    }

    pub(crate) fn fingerprint(&mut self, entry: &Entry, file: Option<&File>) -> io::Result<u128> {
        let mut fingerprint = Fingerprint::new(entry);
        if let Some(file) = file {
            self.read(file, entry.length(), |number, block| {
                fingerprint.add(number, block);
                io::Result::Ok(())
            })?;
        }
        Ok(fingerprint.0)
    }
}

/// A file that has just been truncated is padded with zeros. The second read notices its new length.
fn read_padded(file: &File, chunk: &mut [u8], offset: u64) -> io::Result<()> {
    let mut filled = 0;
    while filled < chunk.len() {
        match file.read_at(&mut chunk[filled..], offset + filled as u64)? {
            0 => break,
            read => filled += read,
        }
    }
    chunk[filled..].fill(0);
    Ok(())
}
