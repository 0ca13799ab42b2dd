//! The journal's state rows and results: an append-only file of atomic batches, with an index in memory.
//!
//! ```text
//!   frame  = length u32 · its complement u32 · XXH3 of the changes u64 · changes
//!   change = key u128 · length u32 · value
//! ```
//!
//! An empty value deletes the row. A commit is one write(2) and no sync, so it survives SIGKILL but not a reboot. The
//! file is compacted once enough of it is garbage.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek};
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut};
use decree_wire::position::Position;
use parking_lot::{Mutex, RwLock};
use xxhash_rust::xxh3::xxh3_64;

use super::damage::DamageFlag;
use super::error::Error;
use crate::util::buffer::{BufferPool, BufferedBytes, SMALL_BYTES};

/// The file name within the journal's directory.
pub(super) const NAME: &str = "rows";
const FRAME_HEADER_BYTES: usize = 4 + 4 + 8;
const CHANGE_HEADER_BYTES: u64 = 16 + 4;
/// The file is compacted when its garbage exceeds both this and half of the live rows.
pub(super) const MIN_GARBAGE_BYTES: u64 = 8 << 20;
/// The size at which a bulk write starts a new batch.
const FULL_BATCH_BYTES: usize = 256 << 10;
const READ_BYTES: usize = 64 << 10;
/// While this row exists, the garbage has erased data. A compaction leaves it out.
const MUST_COMPACT: &str = "must-compact";

/// The position of a result, that of its marker, or the name of a state row. They sort in that order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(u128);

impl Key {
    pub(super) fn marker(position: Position) -> Self {
        Self((1 << u64::BITS) | u128::from(position.0))
    }
}

impl From<Position> for Key {
    fn from(position: Position) -> Self {
        Self(position.0.into())
    }
}

impl From<&str> for Key {
    /// Only the first 16 bytes count.
    fn from(name: &str) -> Self {
        let mut bytes = [0; 16];
        for (slot, byte) in bytes.iter_mut().zip(name.bytes()) {
            *slot = byte;
        }
        Self(u128::from_be_bytes(bytes))
    }
}

/// Changes that are committed atomically, encoded as a frame.
#[derive(Debug)]
pub(super) struct Batch(Vec<u8>);

impl Default for Batch {
    fn default() -> Self {
        let mut frame = Vec::with_capacity(1000);
        frame.resize(FRAME_HEADER_BYTES, 0);
        Self(frame)
    }
}

impl Batch {
    pub(super) fn insert(&mut self, key: impl Into<Key>, value: &[u8]) {
        self.insert_parts(key, value, &[]);
    }

    /// Inserts the value that consists of `head` and `body`.
    pub(super) fn insert_parts(&mut self, key: impl Into<Key>, head: &[u8], body: &[u8]) {
        self.begin_change(key.into(), head.len() + body.len());
        self.0.put_slice(head);
        self.0.put_slice(body);
    }

    /// Inserts a value for the caller to fill in.
    fn insert_zeros(&mut self, key: Key, length: usize) -> &mut [u8] {
        self.begin_change(key, length);
        let start = self.0.len();
        self.0.resize(start + length, 0);
        &mut self.0[start..]
    }

    fn begin_change(&mut self, key: Key, length: usize) {
        if length >= FULL_BATCH_BYTES {
            // The next small change must not double a large frame.
            self.0.reserve_exact(length + FULL_BATCH_BYTES);
        }
        self.0.put_u128(key.0);
        // `into_frame` refuses a length that does not fit.
        self.0.put_u32(length as u32);
    }

    pub(super) fn remove(&mut self, key: impl Into<Key>) {
        self.insert(key, &[]);
    }

    /// Has the commit remove all garbage from the file. After a crash, the next open does.
    pub(super) fn erase_garbage(&mut self) {
        self.insert(MUST_COMPACT, b"1");
    }

    /// Whether there are enough changes for one step of a bulk write.
    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= FULL_BATCH_BYTES
    }

    pub(super) fn take_if_full(&mut self) -> Option<Self> {
        self.is_full().then(|| std::mem::take(self))
    }

    fn into_frame(mut self) -> io::Result<Vec<u8>> {
        let (mut header, changes) = self.0.split_at_mut(FRAME_HEADER_BYTES);
        let length = u32::try_from(changes.len()).map_err(io::Error::other)?;
        header.put_u32(length);
        header.put_u32(!length);
        header.put_u64(xxh3_64(changes));
        Ok(self.0)
    }
}

/// Where a value is in the file, and what is known about it without a read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Location {
    offset: u64,
    pub(super) length: u32,
    pub(super) first_byte: u8,
    /// A frame's own checksum is verified only when the file is opened.
    checksum: u32,
}

impl Location {
    fn verify(self, value: &[u8]) -> io::Result<()> {
        if checksum(value) == self.checksum {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::InvalidData, format!("the row at byte {} is corrupt", self.offset)))
    }
}

fn checksum(value: &[u8]) -> u32 {
    xxh3_64(value) as u32
}

/// The rows at one moment. Later commits and compactions do not change a clone.
#[derive(Clone, Debug)]
pub(super) struct Rows {
    file: Arc<File>,
    index: BTreeMap<Key, Location>,
    /// The end of the last frame.
    end: u64,
    live_bytes: u64,
    pub(super) damage: DamageFlag,
    pub(super) buffers: BufferPool,
}

impl Rows {
    fn empty(file: File) -> Self {
        Self {
            file: Arc::new(file),
            index: BTreeMap::new(),
            end: 0,
            live_bytes: 0,
            damage: DamageFlag::default(),
            buffers: BufferPool::default(),
        }
    }

    /// Reads the file, and removes an incomplete last frame. Any other damage is an error, because an older checkpoint
    /// would repeat deliveries.
    fn load(path: &Path) -> io::Result<Self> {
        let mut rows = Self::empty(File::options().read(true).write(true).open(path)?);
        let size = rows.file.metadata()?.len();
        let mut changes = Vec::new();
        let mut reader = BufReader::new(Arc::clone(&rows.file));
        while let Some(available) = size.checked_sub(rows.end + FRAME_HEADER_BYTES as u64) {
            let mut header = [0; FRAME_HEADER_BYTES];
            reader.read_exact(&mut header)?;
            let mut header = &header[..];
            let length = header.get_u32();
            if header.get_u32() != !length {
                return Err(rows.corrupt_frame());
            }
            if u64::from(length) > available {
                break;
            }
            changes.resize(length as usize, 0);
            reader.read_exact(&mut changes)?;
            if header.get_u64() != xxh3_64(&changes) {
                return Err(rows.corrupt_frame());
            }
            rows.index_frame(&changes)?;
        }
        rows.file.set_len(rows.end)?;
        Ok(rows)
    }

    pub(super) fn markers(&self) -> impl DoubleEndedIterator<Item = Position> {
        let all = self.index.range(Key::marker(Position(0))..=Key::marker(Position(u64::MAX)));
        all.map(|(key, _)| Position(key.0 as u64))
    }

    fn corrupt_frame(&self) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, format!("the frame at byte {} is corrupt", self.end))
    }

    pub(super) fn get(&self, key: impl Into<Key>) -> Result<Option<BufferedBytes>, Error> {
        self.index.get(&key.into()).map(|location| self.read(*location)).transpose()
    }

    pub(super) fn read(&self, location: Location) -> Result<BufferedBytes, Error> {
        let read = self.read_value(location).and_then(|value| location.verify(&value).map(|()| value));
        read.map_err(Error::reading("read")).inspect_err(|error| self.damage.observe(error))
    }

    fn read_value(&self, Location { offset, length, .. }: Location) -> io::Result<BufferedBytes> {
        let length = length as usize;
        let mut piece = vec![0; length.min(READ_BYTES)];
        if length <= SMALL_BYTES {
            return self.file.read_exact_at(&mut piece, offset).map(|()| piece.into());
        }
        let mut value = self.buffers.buffer();
        value.reserve(length);
        while value.len() < length {
            piece.truncate(length - value.len());
            self.file.read_exact_at(&mut piece, offset + value.len() as u64)?;
            value.push(&piece);
        }
        Ok(value.freeze())
    }

    /// The results in `range`, in order.
    pub(super) fn results(
        &self,
        range: RangeInclusive<Position>,
    ) -> impl Iterator<Item = (Position, Location)> {
        let first = Key::from(*range.start());
        let last = Key::from(*range.end());
        let rows = self.index.range(first..).take_while(move |(key, _)| **key <= last);
        rows.map(|(key, location)| (Position(key.0 as u64), *location))
    }

    fn append(&mut self, batch: Batch) -> io::Result<()> {
        let frame = batch.into_frame()?;
        if let Err(error) = self.file.write_all_at(&frame, self.end) {
            // A shorter frame must not be followed by the rest of this one. If it is, the next open fails safely.
            let _ = self.file.set_len(self.end);
            return Err(error);
        }
        self.index_frame(&frame[FRAME_HEADER_BYTES..])
    }

    /// Applies the changes of the frame that starts at `self.end`.
    fn index_frame(&mut self, mut changes: &[u8]) -> io::Result<()> {
        let end = self.end + (FRAME_HEADER_BYTES + changes.len()) as u64;
        let size = |location: Location| CHANGE_HEADER_BYTES + u64::from(location.length);
        while !changes.is_empty() {
            let key = Key(changes.try_get_u128()?);
            let length = changes.try_get_u32()?;
            let offset = end - changes.len() as u64;
            let value = changes.split_off(..length as usize).ok_or_else(|| self.corrupt_frame())?;
            let new = value.first().map(|&first_byte| Location {
                offset,
                length,
                first_byte,
                checksum: checksum(value),
            });
            let old = match new {
                Some(location) => self.index.insert(key, location),
                None => self.index.remove(&key),
            };
            self.live_bytes = self.live_bytes + new.map_or(0, size) - old.map_or(0, size);
        }
        self.end = end;
        Ok(())
    }

    fn needs_compaction(&self) -> bool {
        self.end - self.live_bytes > MIN_GARBAGE_BYTES.max(self.live_bytes / 2) || self.has_erased_garbage()
    }

    fn has_erased_garbage(&self) -> bool {
        self.index.contains_key(&MUST_COMPACT.into())
    }

    /// Writes the live rows to a new file.
    fn copy_to(&self, path: &Path) -> io::Result<Self> {
        let file = File::options().create(true).truncate(true).read(true).write(true).open(path)?;
        let mut copy =
            Self { damage: self.damage.clone(), buffers: self.buffers.clone(), ..Self::empty(file) };
        let mut batch = Batch::default();
        // Results lie in the file in about the order of their keys, so most reads hit the buffer.
        let mut reader = BufReader::with_capacity(READ_BYTES, &*self.file);
        let mut offset = reader.stream_position()?;
        for (key, location) in self.index.iter().filter(|(key, _)| **key != MUST_COMPACT.into()) {
            reader.seek_relative(location.offset.cast_signed() - offset.cast_signed())?;
            let value = batch.insert_zeros(*key, location.length as usize);
            reader.read_exact(value)?;
            location.verify(value)?;
            offset = location.offset + u64::from(location.length);
            batch.take_if_full().map_or(Ok(()), |full| copy.append(full))?;
        }
        copy.append(batch)?;
        Ok(copy)
    }
}

/// The open file. Every method may wait for the disk.
#[derive(Debug)]
pub(super) struct Store {
    path: PathBuf,
    pub(super) rows: RwLock<Rows>,
    /// Excludes other commits during a compaction, which does not exclude readers.
    writer: Mutex<()>,
}

impl Store {
    /// Replaces any existing file with an empty one.
    pub(super) fn create(folder: &Path) -> Result<Self, Error> {
        File::create(folder.join(NAME)).map_err(Error::during("open"))?;
        Self::open(folder)
    }

    pub(super) fn open(folder: &Path) -> Result<Self, Error> {
        let path = folder.join(NAME);
        let rows = Rows::load(&path).map_err(Error::reading("open"))?;
        let must_compact = rows.has_erased_garbage();
        let store = Self { path, rows: RwLock::new(rows), writer: Mutex::default() };
        if must_compact {
            store.compact().map_err(Error::during("open"))?;
        }
        Ok(store)
    }

    pub(super) fn get(&self, key: impl Into<Key>) -> Result<Option<BufferedBytes>, Error> {
        self.rows.read().get(key)
    }

    /// After an error, the batch is either stored as a whole or not at all.
    pub(super) fn commit(&self, batch: Batch) -> Result<(), Error> {
        let _writer = self.writer.lock();
        self.rows.write().append(batch).map_err(Error::during("write"))?;
        let needs_compaction = self.rows.read().needs_compaction();
        if needs_compaction { self.compact().map_err(Error::during("write")) } else { Ok(()) }
    }

    fn compact(&self) -> io::Result<()> {
        let temporary = self.path.with_extension("new");
        // A full disk gets its space back.
        let copy = self.rows.read().copy_to(&temporary).inspect_err(|_| _ = fs::remove_file(&temporary))?;
        fs::rename(temporary, &self.path)?;
        *self.rows.write() = copy;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(store: &Store, position: u64, value: &[u8]) {
        let mut batch = Batch::default();
        batch.insert(Position(position), value);
        batch.insert("last", value);
        batch.remove(Position(position - 1));
        store.commit(batch).unwrap();
    }

    fn content(rows: &Rows) -> (Vec<(u64, BufferedBytes)>, BufferedBytes) {
        let results = rows.results(Position(0)..=Position(u64::MAX));
        let results = results.map(|(position, location)| (position.0, rows.read(location).unwrap()));
        (results.collect(), rows.get("last").unwrap().unwrap())
    }

    #[test]
    fn a_torn_commit_is_discarded_and_a_flipped_byte_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::create(folder.path()).unwrap();
        commit(&store, 1, b"first");
        let first_end = store.rows.read().end as usize;
        commit(&store, 2, &[b'x'; 50]);
        let intact = fs::read(&store.path).unwrap();
        for length in first_end..intact.len() {
            fs::write(&store.path, &intact[..length]).unwrap();
            let reopened = Store::open(folder.path()).unwrap();
            assert_eq!(content(&reopened.rows.read()), (vec![(1, "first".into())], "first".into()));
            commit(&reopened, 2, b"b");
            let reopened = Store::open(folder.path()).unwrap();
            assert_eq!(content(&reopened.rows.read()), (vec![(2, "b".into())], "b".into()));
        }
        for at in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[at] ^= 1;
            fs::write(&store.path, flipped).unwrap();
            assert!(Store::open(folder.path()).unwrap_err().is_damage(), "byte {at}");
        }
    }

    #[test]
    fn a_value_that_is_damaged_while_the_file_is_open_is_neither_returned_nor_compacted() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::create(folder.path()).unwrap();
        commit(&store, 1, b"first");
        let rows = store.rows.read().clone();
        rows.file.write_all_at(b"g", rows.index[&Key::from("last")].offset).unwrap();
        assert!(store.compact().is_err());
        assert!(rows.get("last").unwrap_err().is_damage());
        assert!(store.rows.read().damage.check().is_err());
        assert!(Store::open(folder.path()).unwrap_err().is_damage());
    }

    #[test]
    fn erased_garbage_leaves_the_file_even_after_a_crash() {
        for crashes in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            let mut store = Store::create(folder.path()).unwrap();
            commit(&store, 1, b"secret");
            commit(&store, 2, b"kept");
            let mut batch = Batch::default();
            batch.erase_garbage();
            if crashes {
                store.rows.write().append(batch).unwrap();
                store = Store::open(folder.path()).unwrap();
            } else {
                store.commit(batch).unwrap();
            }
            assert!(memchr::memmem::find(&fs::read(&store.path).unwrap(), b"secret").is_none());
            assert_eq!(content(&store.rows.read()), (vec![(2, "kept".into())], "kept".into()));
            assert!(!store.rows.read().needs_compaction());
        }
    }

    #[test]
    fn compaction_bounds_the_file_and_changes_neither_live_rows_nor_a_clone() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::create(folder.path()).unwrap();
        commit(&store, 1, b"old");
        let clone = store.rows.read().clone();
        let value = |position: u64| BufferedBytes::from(vec![position as u8; 300 << 10]);
        for position in 10..=50 {
            commit(&store, position, &value(position));
            assert!(fs::metadata(&store.path).unwrap().len() < MIN_GARBAGE_BYTES + (1 << 20));
        }
        assert_eq!(content(&clone), (vec![(1, "old".into())], "old".into()));
        for store in [store, Store::open(folder.path()).unwrap()] {
            assert!(content(&store.rows.read()) == (vec![(1, "old".into()), (50, value(50))], value(50)));
        }
    }
}
