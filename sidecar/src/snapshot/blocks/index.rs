//! The index of a volume's snapshot: its entries in the order of their paths, each file followed by its blocks.
//!
//! ```text
//!   index  = key · record*
//!   record = length u32 · postcard(Record)
//! ```
//!
//! An index may come from an export, so the reader accepts only paths that stay within the volume.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128_with_secret;

use crate::snapshot::volume::content::{Key, block_length};
use crate::snapshot::volume::entry::{Entry, Kind, as_path};
use crate::snapshot::volume::folder::{IGNORED, MAX_DEPTH};

/// Limit on the path and the extended attributes of one entry.
const MAX_RECORD_BYTES: usize = 1 << 20;

/// A block that holds more than zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    pub(crate) number: u64,
    pub(crate) hash: u128,
    pub(crate) pack: u16,
    /// Where it starts in the pack's uncompressed content.
    pub(crate) offset: u64,
}

#[derive(Serialize, Deserialize)]
enum Record {
    Entry(Entry),
    /// The distances are mostly 0, which compresses well.
    Block {
        /// The blocks of zeros since the file's previous block.
        gap: u64,
        pack: u16,
        /// The unused bytes since the pack's previous block.
        skipped: u64,
        hash: [u8; 16],
    },
}

pub(super) fn hash(key: &Key, block: &[u8]) -> u128 {
    xxh3_128_with_secret(block, key)
}

/// What the distances in the next record count from.
#[derive(Default)]
struct Cursor {
    file_length: u64,
    number: u64,
    /// By pack.
    offsets: Vec<u64>,
}

impl Cursor {
    fn start(&mut self, entry: &Entry) {
        self.file_length = entry.length();
        self.number = 0;
    }

    fn offset(&mut self, pack: u16) -> &mut u64 {
        let pack = usize::from(pack);
        self.offsets.resize(self.offsets.len().max(pack + 1), 0);
        &mut self.offsets[pack]
    }

    fn pass(&mut self, block: &Block) -> io::Result<()> {
        let length = block_length(self.file_length, block.number);
        match block.offset.checked_add(length) {
            Some(end) if length > 0 => *self.offset(block.pack) = end,
            _ => return Err(invalid("a block is out of range".into())),
        }
        self.number = block.number + 1;
        Ok(())
    }
}

pub(crate) struct IndexWriter<W> {
    out: W,
    cursor: Cursor,
    buffer: Vec<u8>,
}

impl<W: Write> IndexWriter<W> {
    pub(crate) fn new(mut out: W, key: &Key) -> io::Result<Self> {
        out.write_all(key)?;
        Ok(Self { out, cursor: Cursor::default(), buffer: vec![0; MAX_RECORD_BYTES] })
    }

    pub(crate) fn entry(&mut self, entry: &Entry) -> io::Result<()> {
        self.cursor.start(entry);
        self.write(&Record::Entry(entry.clone()))
    }

    /// Adds a block to the last entry. The blocks of a file, and those of a pack, must be in order.
    pub(crate) fn block(&mut self, block: &Block) -> io::Result<()> {
        let gap = block.number - self.cursor.number;
        let skipped = block.offset - *self.cursor.offset(block.pack);
        self.cursor.pass(block)?;
        self.write(&Record::Block { gap, pack: block.pack, skipped, hash: block.hash.to_be_bytes() })
    }

    fn write(&mut self, record: &Record) -> io::Result<()> {
        let encoded = postcard::to_slice(record, &mut self.buffer).map_err(|_| too_large())?;
        self.out.write_all(&(encoded.len() as u32).to_be_bytes())?;
        self.out.write_all(encoded)
    }

    pub(crate) fn into_inner(self) -> W {
        self.out
    }
}

enum Item {
    Entry(Entry),
    Block(Block),
}

pub(crate) struct IndexReader<R> {
    from: BufReader<R>,
    pub(crate) key: Key,
    cursor: Cursor,
    buffer: Vec<u8>,
    next: Option<Item>,
    last_path: PathBuf,
    /// The last entry if it is a directory, or else its parent.
    folder: PathBuf,
}

impl<R: Read> IndexReader<R> {
    pub(crate) fn new(mut from: R) -> io::Result<Self> {
        let mut key = [0; size_of::<Key>()];
        from.read_exact(&mut key)?;
        let mut reader = Self {
            from: BufReader::new(from),
            key,
            cursor: Cursor::default(),
            buffer: Vec::new(),
            next: None,
            last_path: PathBuf::new(),
            folder: PathBuf::new(),
        };
        reader.next = reader.read()?;
        Ok(reader)
    }

    /// Skips to the next entry, and returns it.
    pub(crate) fn entry(&mut self) -> io::Result<Option<Entry>> {
        while let Some(item) = self.next.take() {
            self.next = self.read()?;
            if let Item::Entry(entry) = item {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// The current file's next block, unless its number is above `last`.
    pub(crate) fn block_up_to(&mut self, last: u64) -> io::Result<Option<Block>> {
        match self.next {
            Some(Item::Block(block)) if block.number <= last => {
                self.next = self.read()?;
                Ok(Some(block))
            }
            _ => Ok(None),
        }
    }

    /// Skips to the blocks of `path`. If the index lacks it, no block follows.
    pub(super) fn seek(&mut self, path: &Path) -> io::Result<()> {
        loop {
            let is_found = match &self.next {
                Some(Item::Block(_)) => false,
                Some(Item::Entry(entry)) if entry.path() <= path => entry.path() == path,
                _ => return Ok(()),
            };
            self.next = self.read()?;
            if is_found {
                return Ok(());
            }
        }
    }

    fn read(&mut self) -> io::Result<Option<Item>> {
        if self.from.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let mut length = [0; 4];
        self.from.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > MAX_RECORD_BYTES {
            return Err(too_large());
        }
        self.buffer.resize(length, 0);
        self.from.read_exact(&mut self.buffer)?;
        match postcard::from_bytes(&self.buffer).map_err(|error| invalid(error.to_string()))? {
            Record::Entry(entry) => {
                self.check_path(&entry)?;
                self.cursor.start(&entry);
                Ok(Some(Item::Entry(entry)))
            }
            Record::Block { gap, pack, skipped, hash } => {
                let number = self.cursor.number.saturating_add(gap);
                let offset = self.cursor.offset(pack).saturating_add(skipped);
                let block = Block { number, hash: u128::from_be_bytes(hash), pack, offset };
                self.cursor.pass(&block)?;
                Ok(Some(Item::Block(block)))
            }
        }
    }

    /// Every entry follows its directory and no path is repeated, so none can be reached through a link.
    fn check_path(&mut self, entry: &Entry) -> io::Result<()> {
        let path = entry.path();
        let parent = path.parent().unwrap_or(path);
        let is_in_order = self.last_path.as_path() < path && self.folder.starts_with(parent);
        let links_back = match &entry.kind {
            Kind::HardLink { original } => is_plain(original) && as_path(original) < path,
            _ => true,
        };
        if !(is_plain(&entry.path) && is_in_order && links_back) {
            return Err(invalid(format!("the path {path:?} leaves the volume or is out of order")));
        }
        self.folder = if entry.kind == Kind::Directory { path.to_owned() } else { parent.to_owned() };
        self.last_path = path.to_owned();
        Ok(())
    }
}

/// Checks an index from elsewhere.
pub(crate) fn check(from: impl Read) -> io::Result<()> {
    let mut reader = IndexReader::new(from)?;
    while reader.entry()?.is_some() {}
    Ok(())
}

fn is_plain(path: &[u8]) -> bool {
    let names = || path.split(|byte| *byte == b'/');
    names().all(|name| !matches!(name, b"" | b"." | b"..") && !name.contains(&0))
        && names().count() <= MAX_DEPTH + 1
        && !IGNORED.iter().any(|name| as_path(path).starts_with(name))
}

fn too_large() -> io::Error {
    invalid(format!("a file's path and extended attributes exceed {MAX_RECORD_BYTES} bytes"))
}

fn invalid(why: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn entry(path: &str, kind: Kind) -> Entry {
        Entry {
            path: path.as_bytes().into(),
            kind,
            mode: 0o700,
            seconds: 1,
            nanoseconds: 2,
            attributes: [].into(),
        }
    }

    #[test]
    fn the_encoding_is_stable() {
        let file = entry("a", Kind::File { length: 8192 });
        let block = Block { number: 1, hash: 9, pack: 3, offset: 5 };
        let mut writer = IndexWriter::new(Vec::new(), &[7; 192]).unwrap();
        writer.entry(&file).unwrap();
        writer.block(&block).unwrap();
        let encoded = writer.into_inner();
        let records = ["0000000b000161018040c003020200", "000000140101030500000000000000000000000000000009"];
        assert_eq!(hex::encode(&encoded), "07".repeat(192) + &records.concat());

        let mut reader = IndexReader::new(&encoded[..]).unwrap();
        assert_eq!(reader.entry().unwrap(), Some(file));
        assert_eq!([0, 1, 2].map(|last| reader.block_up_to(last).unwrap()), [None, Some(block), None]);
    }

    #[test]
    fn a_path_that_leaves_the_volume_is_refused() {
        let is_valid = |entries: &[Entry]| {
            let mut writer = IndexWriter::new(Vec::new(), &[7; 192]).unwrap();
            for entry in entries {
                writer.entry(entry).unwrap();
            }
            check(&writer.into_inner()[..]).is_ok()
        };
        let file = |path| entry(path, Kind::File { length: 0 });
        let folder = |path| entry(path, Kind::Directory);
        let symlink = |path| entry(path, Kind::Symlink { target: b"elsewhere"[..].into() });
        let link = |original: &str| entry("m", Kind::HardLink { original: original.as_bytes().into() });
        assert!(is_valid(&[folder("a"), file("a/b"), symlink("a.b"), link("a/b")]));
        for path in ["", "../a", "/a", "a/", "./a", "z/b", ".decree", "lost+found"] {
            assert!(!is_valid(&[file(path)]) && !is_valid(&[link(path)]), "{path}");
        }
        assert!(!is_valid(&[symlink("a"), file("a/b")]));
        assert!(!is_valid(&[folder("a"), symlink("a")]));
        assert!(!is_valid(&[file("b"), file("a")]));
    }
}
