//! Computes a file's SHA-256 while it is written, and later checks that it still applies.
//!
//! A large file is verified several times: when it arrives, and before each restore or export. Each time, all of it is
//! read. If its XXH3-128 is the same as when this process wrote it, the much slower SHA-256 is not computed again. That
//! detects damage but not forgery, which loses nothing: whoever can write to the volume can also replace a verified file.

use std::collections::VecDeque;
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::Xxh3Default;

use super::hasher::{Hasher, INLINE_BYTES};

/// The size in which bulk data is read, written and passed between threads.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;
/// Enough for the packs of both chains.
const MAX_WRITTEN: usize = 1024;

/// The last large files that this process has written, oldest first.
static WRITTEN: Mutex<VecDeque<Written>> = Mutex::new(VecDeque::new());

#[derive(Clone)]
struct Written {
    id: FileId,
    xxh3: u128,
    sha256: String,
}

/// Identifies a file across renames and hard links.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        Ok(Self { device: metadata.dev(), inode: metadata.ino() })
    }
}

/// A file that is being written. Its methods block.
pub(super) struct HashedFile {
    file: File,
    id: FileId,
    bytes: u64,
    xxh3: Box<Xxh3Default>,
    sha256: Hasher,
}

impl fmt::Debug for HashedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

impl HashedFile {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let file = File::create(path)?;
        let id = FileId::of(&file)?;
        WRITTEN.lock().retain(|written| written.id != id);
        Ok(Self { file, id, bytes: 0, xxh3: Box::default(), sha256: Hasher::new() })
    }

    /// The size so far.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn append(&mut self, chunk: Bytes) -> io::Result<()> {
        self.sha256.update(chunk.clone())?;
        self.xxh3.update(&chunk);
        self.bytes += chunk.len() as u64;
        self.file.write_all(&chunk)
    }

    /// Returns the SHA-256 in hexadecimal.
    pub(super) fn finish(self) -> io::Result<String> {
        let sha256 = self.sha256.finish()?;
        if self.bytes > INLINE_BYTES as u64 {
            let mut written = WRITTEN.lock();
            if written.len() == MAX_WRITTEN {
                written.pop_front();
            }
            written.push_back(Written { id: self.id, xxh3: self.xxh3.digest128(), sha256: sha256.clone() });
        }
        Ok(sha256)
    }
}

/// Reads a file, and returns its SHA-256 in hexadecimal.
pub(super) fn sha256(path: &Path) -> io::Result<String> {
    let file = File::open(path)?;
    if let Some(sha256) = sha256_if_unchanged(&file)? {
        return Ok(sha256);
    }
    let mut hasher = Hasher::new();
    for_each_chunk(&file, |chunk| hasher.update(Bytes::copy_from_slice(chunk)))?;
    hasher.finish()
}

fn sha256_if_unchanged(file: &File) -> io::Result<Option<String>> {
    let id = FileId::of(file)?;
    let Some(written) = WRITTEN.lock().iter().find(|written| written.id == id).cloned() else {
        return Ok(None);
    };
    let mut xxh3 = Xxh3Default::new();
    for_each_chunk(file, |chunk| {
        xxh3.update(chunk);
        Ok(())
    })?;
    Ok((xxh3.digest128() == written.xxh3).then_some(written.sha256))
}

fn for_each_chunk(mut file: &File, mut visit: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    file.rewind()?;
    let mut reader = BufReader::with_capacity(CHUNK_BYTES, file);
    while !reader.fill_buf()?.is_empty() {
        visit(reader.buffer())?;
        reader.consume(reader.buffer().len());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use sha2::{Digest, Sha256};

    use super::*;

    #[test]
    fn a_written_file_is_hashed_again_only_after_a_change() {
        let folder = tempfile::tempdir().unwrap();
        let [path, link] = ["file", "link"].map(|name| folder.path().join(name));
        let intact = vec![7; INLINE_BYTES + 1];
        let mut file = HashedFile::create(&path).unwrap();
        file.append(intact.clone().into()).unwrap();
        let written = file.finish().unwrap();
        fs::hard_link(&path, &link).unwrap();
        assert_eq!(sha256_if_unchanged(&File::open(&link).unwrap()).unwrap(), Some(written));

        let mut flipped = intact.clone();
        flipped[INLINE_BYTES] ^= 1;
        for content in [flipped, intact[1..].to_vec(), [&intact[..], &[0]].concat(), intact] {
            fs::write(&path, &content).unwrap();
            assert_eq!(sha256(&link).unwrap(), format!("{:x}", Sha256::digest(&content)));
        }
    }
}
