//! The deduplication window on disk: one fixed-size slot for each position, in segment files.
//!
//! ```text
//!   slot = fingerprint · identity hash · delivery flags u8 · response fingerprint u32 · kind u8 · checksum u32
//! ```
//!
//! The checksum also covers the position. A slot without a command is all zeros.
//!
//! A row is written before the commit that moves the checkpoint past it, and means nothing until then. A replay
//! overwrites rows in place, and old rows expire a file at a time, so no cost depends on the length of the history.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::{RangeBounds, RangeInclusive};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use decree_wire::command::Fingerprint;
use decree_wire::comparison::ResponseFingerprint;
use decree_wire::position::Position;
use parking_lot::RwLock;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::damage::DamageFlag;
use super::error::Error;
use crate::replica::core::identity::IdentityKey;
use crate::replica::schema::DeliveryFlags;

/// The directory within the journal's. Each file in it is named for its first position.
pub(super) const NAME: &str = "window";
pub(super) const SEGMENT_POSITIONS: u64 = 1 << 16;
pub(super) const SLOT_BYTES: usize = CONTENT_BYTES + CHECKSUM_BYTES;
const CONTENT_BYTES: usize = 32 + 32 + 1 + RESPONSE_BYTES + 1;
const CHECKSUM_BYTES: usize = 4;
const RESPONSE_BYTES: usize = 4;
/// The version of the response fingerprint in a snapshot's record. One of another version is ignored.
const RESPONSE_FORMAT: u8 = 1;
/// The most slots in one read or write. It divides [`SEGMENT_POSITIONS`].
pub(super) const CHUNK_SLOTS: u64 = 1024;

/// Kinds of slot. An empty one has kind zero.
const WITHOUT_FLAGS: u8 = 1;
const WITH_FLAGS: u8 = 2;

/// A command that was delivered or skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WindowRow {
    pub(super) position: Position,
    pub(super) fingerprint: Fingerprint,
    pub(super) key: IdentityKey,
    /// Set if snapshots consist of commands, or if the response was a stopped stream.
    pub(super) flags: Option<DeliveryFlags>,
    /// Set if the digest covers the response.
    pub(super) response: Option<ResponseFingerprint>,
}

impl WindowRow {
    /// Decodes a row as it is in snapshots.
    pub(super) fn decode(position: Position, bytes: &[u8]) -> Option<Self> {
        let (fingerprint, rest) = bytes.split_first_chunk()?;
        let (hash, rest) = rest.split_first_chunk()?;
        let flags = rest.first().copied().map(DeliveryFlags);
        let response = match rest {
            [_, RESPONSE_FORMAT, response @ ..] => decode_response(response),
            _ => None,
        };
        Some(Self {
            position,
            fingerprint: Fingerprint(*fingerprint),
            key: IdentityKey(*hash),
            flags,
            response,
        })
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.fingerprint.0);
        out.extend_from_slice(&self.key.0);
        out.extend(self.flags.map(|flags| flags.0));
        if let Some(response) = self.flags.and(self.response) {
            out.push(RESPONSE_FORMAT);
            encode_response(response, out);
        }
    }

    /// Returns `None` for an empty slot.
    fn from_slot(position: Position, slot: &[u8; SLOT_BYTES]) -> Result<Option<Self>, Error> {
        let (content, stored) = slot.split_at(CONTENT_BYTES);
        if *slot == [0; SLOT_BYTES] {
            Ok(None)
        } else if stored == checksum(position, content) {
            Ok(Self::from_content(position, content))
        } else {
            Err(Error::damaged(format!("position {position} in the deduplication window is corrupt")))
        }
    }

    /// Decodes a slot without its checksum.
    pub(super) fn from_content(position: Position, content: &[u8]) -> Option<Self> {
        let (row, rest) = content.split_last_chunk::<{ RESPONSE_BYTES + 1 }>()?;
        let row = match (row, rest) {
            (row, [.., WITH_FLAGS]) | ([row @ .., _], [.., WITHOUT_FLAGS]) => row,
            _ => return None,
        };
        Some(Self { response: decode_response(rest), ..Self::decode(position, row)? })
    }

    pub(super) fn write_slot(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&self.fingerprint.0);
        out.extend_from_slice(&self.key.0);
        out.push(self.flags.map_or(0, |flags| flags.0));
        encode_response(self.response.unwrap_or(ResponseFingerprint::NONE), out);
        out.push(if self.flags.is_some() { WITH_FLAGS } else { WITHOUT_FLAGS });
        out.extend(checksum(self.position, &out[start..]));
    }
}

fn checksum(Position(position): Position, content: &[u8]) -> [u8; CHECKSUM_BYTES] {
    (xxh3_64_with_seed(content, position) as u32).to_be_bytes()
}

fn encode_response(response: ResponseFingerprint, out: &mut Vec<u8>) {
    out.extend(response.status().to_be_bytes());
    out.extend(response.body().to_be_bytes());
}

fn decode_response(bytes: &[u8]) -> Option<ResponseFingerprint> {
    let (status, rest) = bytes.split_first_chunk()?;
    let response = ResponseFingerprint::new(u16::from_be_bytes(*status), *rest.first_chunk()?);
    (response != ResponseFingerprint::NONE).then_some(response)
}

fn segment_of(Position(position): Position) -> u64 {
    position - position % SEGMENT_POSITIONS
}

fn offset_of(Position(position): Position) -> u64 {
    position % SEGMENT_POSITIONS * SLOT_BYTES as u64
}

/// The segment files. A clone can still read segments that expire later.
#[derive(Clone, Debug, Default)]
pub(super) struct Segments {
    /// By their first position.
    files: BTreeMap<u64, Arc<File>>,
    pub(super) damage: DamageFlag,
}

impl Segments {
    pub(super) fn get(&self, position: Position) -> Result<Option<WindowRow>, Error> {
        let Some(file) = self.files.get(&segment_of(position)) else { return Ok(None) };
        let mut slot = [0; SLOT_BYTES];
        let row = match file.read_exact_at(&mut slot, offset_of(position)) {
            Ok(()) => WindowRow::from_slot(position, &slot),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(Error::reading("read")(error)),
        };
        row.inspect_err(|error| self.damage.observe(error))
    }

    /// Visits the rows in `range`, in order.
    pub(super) fn scan<E: From<Error>>(
        &self,
        range: RangeInclusive<Position>,
        mut visit: impl FnMut(WindowRow) -> Result<(), E>,
    ) -> Result<(), E> {
        let (from, last) = range.into_inner();
        let mut slots = Vec::new();
        for (&first, file) in self.files.range(segment_of(from)..).take_while(|(first, _)| **first <= last.0)
        {
            let stored = file.metadata().map_err(Error::during("read"))?.len() / SLOT_BYTES as u64;
            let end = stored.min((last.0 - first).saturating_add(1));
            for start in (from.0.saturating_sub(first)..end).step_by(CHUNK_SLOTS as usize) {
                slots.resize((end - start).min(CHUNK_SLOTS) as usize, [0; SLOT_BYTES]);
                file.read_exact_at(slots.as_flattened_mut(), start * SLOT_BYTES as u64)
                    .map_err(|error| match error.kind() {
                        // A fork of the log has truncated the file meanwhile.
                        ErrorKind::UnexpectedEof => Error::during("read")(error),
                        _ => Error::reading("read")(error),
                    })
                    .inspect_err(|error| self.damage.observe(error))?;
                for (position, slot) in (first + start..).zip(&slots) {
                    let row = WindowRow::from_slot(Position(position), slot);
                    row.inspect_err(|error| self.damage.observe(error))?.map_or(Ok(()), &mut visit)?;
                }
            }
        }
        Ok(())
    }
}

/// The open window. Every method may wait for the disk.
#[derive(Debug)]
pub(super) struct Window {
    folder: PathBuf,
    pub(super) segments: RwLock<Segments>,
}

impl Window {
    /// Replaces any existing window with an empty one.
    pub(super) fn create(journal: &Path) -> Result<Self, Error> {
        fs::create_dir_all(journal.join(NAME)).map_err(Error::during("open"))?;
        let window = Self::open(journal)?;
        window.truncate(Position(0))?;
        Ok(window)
    }

    pub(super) fn open(journal: &Path) -> Result<Self, Error> {
        let folder = journal.join(NAME);
        let mut segments = Segments::default();
        for entry in fs::read_dir(&folder).map_err(Error::reading("open"))? {
            let name = entry.map_err(Error::during("open"))?.file_name();
            if let Some(first) = name.to_str().and_then(|name| name.parse().ok()) {
                segments.files.insert(first, open_segment(&folder, first).map_err(Error::during("open"))?);
            }
        }
        Ok(Self { folder, segments: RwLock::new(segments) })
    }

    pub(super) fn get(&self, position: Position) -> Result<Option<WindowRow>, Error> {
        self.segments.read().get(position)
    }

    /// Writes rows in ascending order. The positions between them must have no command.
    pub(super) fn write(&self, rows: &[WindowRow]) -> Result<(), Error> {
        let Segments { files: segments, .. } = &mut *self.segments.write();
        for chunk in rows.chunk_by(|a, b| a.position.0 / CHUNK_SLOTS == b.position.0 / CHUNK_SLOTS) {
            let start = chunk[0].position;
            let mut slots = Vec::with_capacity(chunk.len() * SLOT_BYTES);
            for row in chunk {
                slots.resize((row.position.0 - start.0) as usize * SLOT_BYTES, 0);
                row.write_slot(&mut slots);
            }
            let file = match segments.entry(segment_of(start)) {
                Entry::Occupied(segment) => segment.into_mut(),
                Entry::Vacant(segment) => segment
                    .insert(open_segment(&self.folder, segment_of(start)).map_err(Error::during("write"))?),
            };
            file.write_all_at(&slots, offset_of(start)).map_err(Error::during("write"))?;
        }
        Ok(())
    }

    /// Deletes the segments that have only positions before `position`.
    pub(super) fn expire_before(&self, position: Position) -> Result<(), Error> {
        self.delete_segments(..segment_of(position))
    }

    /// Deletes the rows at and after `from`.
    pub(super) fn truncate(&self, from: Position) -> Result<(), Error> {
        self.delete_segments(from.0..)?;
        let segment = self.segments.read().files.get(&segment_of(from)).cloned();
        segment.map_or(Ok(()), |file| file.set_len(offset_of(from))).map_err(Error::during("write"))
    }

    fn delete_segments(&self, firsts: impl RangeBounds<u64>) -> Result<(), Error> {
        let Segments { files: segments, .. } = &mut *self.segments.write();
        let mut deleted = segments.extract_if(firsts, |_, _| true);
        deleted
            .try_for_each(|(first, _)| fs::remove_file(self.folder.join(first.to_string())))
            .map_err(Error::during("write"))
    }
}

/// Removes an incomplete last slot, which a full disk leaves behind. It would look like damage once the file grows.
fn open_segment(folder: &Path, first: u64) -> io::Result<Arc<File>> {
    let path = folder.join(first.to_string());
    let file = File::options().create(true).truncate(false).read(true).write(true).open(path)?;
    let size = file.metadata()?.len();
    file.set_len(size - size % SLOT_BYTES as u64)?;
    Ok(Arc::new(file))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// A position near the start or the end of a segment.
    fn position() -> impl Strategy<Value = Position> {
        (1..4_u64, 0..8_u64).prop_map(|(segment, offset)| Position(segment * SEGMENT_POSITIONS + offset - 4))
    }

    #[test]
    fn a_snapshots_row_keeps_its_response_unless_the_version_is_unknown() {
        let record = |format| [&[9; 65][..], &[format, 0, 200, 1, 2]].concat();
        let row = WindowRow::decode(Position(0), &record(1)).unwrap();
        let mut encoded = Vec::new();
        row.encode(&mut encoded);
        assert_eq!((row.response, encoded), (Some(ResponseFingerprint::new(200, [1, 2])), record(1)));
        assert_eq!(WindowRow::decode(Position(0), &record(2)), Some(WindowRow { response: None, ..row }));
    }

    #[test]
    fn any_flipped_bit_in_a_slot_is_damage_but_an_incomplete_last_slot_is_not() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(NAME).join("0");
        let row = |position| WindowRow::decode(Position(position), &[9; 65]).unwrap();
        let window = Window::create(folder.path()).unwrap();
        window.write(&[row(0), row(2)]).unwrap();
        let intact = fs::read(&path).unwrap();
        for bit in 0..8 * intact.len() {
            let mut flipped = intact.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, flipped).unwrap();
            let position = Position((bit / 8 / SLOT_BYTES) as u64);
            assert!(window.get(position).unwrap_err().is_damage(), "bit {bit}");
        }
        fs::write(&path, &intact[..intact.len() - 1]).unwrap();
        let window = Window::open(folder.path()).unwrap();
        window.write(&[row(3)]).unwrap();
        assert_eq!([0, 2, 3].map(|at| window.get(Position(at)).unwrap()), [Some(row(0)), None, Some(row(3))]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn the_window_behaves_like_an_ordered_map(steps in vec((0..8_u8, position(), position()), 0..16)) {
            let folder = tempfile::tempdir().unwrap();
            let mut window = Window::create(folder.path()).unwrap();
            let mut model = BTreeMap::new();
            for (step, at, other) in steps {
                match step {
                    0 => window = Window::open(folder.path()).unwrap(),
                    1 => {
                        window.truncate(at).unwrap();
                        model.retain(|position, _| *position < at);
                    }
                    2 => {
                        window.expire_before(at).unwrap();
                        model = model.split_off(&Position(segment_of(at)));
                    }
                    _ => {
                        let mut content = vec![step; 64 + usize::from(step % 2)];
                        if step == 7 {
                            content.extend([RESPONSE_FORMAT, 0, 200, 1, 2]);
                        }
                        let row = |offset| WindowRow::decode(Position(at.0 + offset), &content).unwrap();
                        let mut rows = vec![row(0), row(1), row(2)];
                        rows.retain(|row| row.position != at.next() || model.contains_key(&row.position));
                        window.write(&rows).unwrap();
                        model.extend(rows.into_iter().map(|row| (row.position, row)));
                    }
                }
                let range = at.min(other)..=at.max(other);
                let mut found = Vec::new();
                let collect = |row| {
                    found.push(row);
                    Ok::<_, Error>(())
                };
                window.segments.read().scan(range.clone(), collect).unwrap();
                prop_assert_eq!(found, model.range(range).map(|(_, row)| *row).collect::<Vec<_>>());
                prop_assert_eq!(window.get(other).unwrap(), model.get(&other).copied());
            }
        }
    }
}
