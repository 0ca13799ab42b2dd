//! A part is one immutable file of a snapshot: a zstd stream, identified by its size and SHA-256.
//!
//! The stream holds either raw bytes or records, each prefixed with its length as a big-endian `u32`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::path::Path;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::error::Error;
use super::hashed_file::{self, CHUNK_BYTES, HashedFile};
use super::staging::Staging;

/// The fastest regular level, because the replica waits while its state is compressed.
const COMPRESSION_LEVEL: i32 = 1;
const BUFFER_BYTES: usize = 64 << 10;
/// Bytes written between checks of the free disk space.
const SPACE_CHECK_BYTES: u64 = 4 << 20;

/// A reference to a part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    /// The name in the store.
    pub(crate) name: String,
    /// The compressed size.
    pub(crate) bytes: u64,
    /// The SHA-256 of the compressed file, in hexadecimal.
    pub(crate) sha256: String,
}

impl Part {
    /// Checks the file at `path` against the checksum.
    pub(super) fn verify(&self, path: &Path) -> Result<(), Error> {
        match hashed_file::sha256(path)? == self.sha256 {
            true => Ok(()),
            false => Err(Error::Damaged(self.name.clone())),
        }
    }
}

/// Joins staged parts into one, because a zstd stream may have several frames. Deletes each once it is copied.
pub(crate) fn concatenate(staging: &Staging, parts: &[Part], name: String) -> io::Result<Part> {
    let mut out = PartFile::create(staging, name)?;
    for part in parts {
        io::copy(&mut File::open(staging.path(&part.name))?, &mut out)?;
        std::fs::remove_file(staging.path(&part.name))?;
    }
    out.into_inner()?.finish()
}

/// Writes a part into a staging directory.
pub(crate) struct PartWriter {
    stream: BufWriter<zstd::Encoder<'static, BufWriter<PartFile>>>,
}

/// Takes a part's compressed bytes, for as long as they fit on the volume.
struct PartFile {
    name: String,
    file: HashedFile,
    staging: Staging,
}

impl PartFile {
    fn create(staging: &Staging, name: String) -> io::Result<BufWriter<Self>> {
        let file = HashedFile::create(&staging.path(&name))?;
        Ok(BufWriter::with_capacity(CHUNK_BYTES, Self { name, file, staging: staging.clone() }))
    }

    fn finish(self) -> io::Result<Part> {
        Ok(Part { name: self.name, bytes: self.file.bytes(), sha256: self.file.finish()? })
    }
}

impl Write for PartFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.bytes();
        if written / SPACE_CHECK_BYTES != (written + bytes.len() as u64) / SPACE_CHECK_BYTES {
            self.staging.check_space(SPACE_CHECK_BYTES)?;
        }
        self.file.append(Bytes::copy_from_slice(bytes))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl PartWriter {
    pub(crate) fn create(staging: &Staging, name: String) -> io::Result<Self> {
        staging.check_space(0)?;
        let encoder = zstd::Encoder::new(PartFile::create(staging, name)?, COMPRESSION_LEVEL)?;
        Ok(Self { stream: BufWriter::with_capacity(BUFFER_BYTES, encoder) })
    }

    /// Writes the concatenation of `pieces` as one record.
    pub(crate) fn record(&mut self, pieces: &[&[u8]]) -> io::Result<()> {
        let length: usize = pieces.iter().map(|piece| piece.len()).sum();
        self.stream.write_all(&u32::try_from(length).map_err(io::Error::other)?.to_be_bytes())?;
        pieces.iter().try_for_each(|piece| self.stream.write_all(piece))
    }

    pub(crate) fn finish(self) -> io::Result<Part> {
        let encoder = self.stream.into_inner().map_err(io::IntoInnerError::into_error)?;
        encoder.finish()?.into_inner()?.finish()
    }
}

impl Write for PartWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// Reads a verified part from a staging directory.
pub(crate) struct PartReader(BufReader<zstd::Decoder<'static, BufReader<File>>>);

impl PartReader {
    pub(crate) fn open(staging: &Staging, part: &Part) -> io::Result<Self> {
        let decoder = zstd::Decoder::new(File::open(staging.path(&part.name))?)?;
        Ok(Self(BufReader::with_capacity(BUFFER_BYTES, decoder)))
    }

    /// Reads the next record, or `None` at the end.
    pub(crate) fn record(&mut self) -> io::Result<Option<Vec<u8>>> {
        if self.0.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let mut length = [0; 4];
        self.0.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        let mut record = Vec::with_capacity(length.min(BUFFER_BYTES));
        match self.0.by_ref().take(length as u64).read_to_end(&mut record)? == length {
            true => Ok(Some(record)),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

impl Read for PartReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::staging::StagingArea;

    #[test]
    fn records_round_trip_and_any_flipped_byte_is_detected() {
        let folder = tempfile::tempdir().unwrap();
        let staging = StagingArea::new(folder.path(), None).create().unwrap();
        let mut writer = PartWriter::create(&staging, "a/part".into()).unwrap();
        writer.record(&[b"one", b"two"]).unwrap();
        writer.record(&[]).unwrap();
        let part = writer.finish().unwrap();
        let mut reader = PartReader::open(&staging, &part).unwrap();
        let records: Vec<_> = std::iter::from_fn(|| reader.record().unwrap()).collect();
        assert_eq!(records, [b"onetwo".to_vec(), vec![]]);

        let path = staging.path(&part.name);
        let intact = std::fs::read(&path).unwrap();
        assert_eq!((part.verify(&path), part.bytes), (Ok(()), intact.len() as u64));
        for at in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[at] ^= 1;
            std::fs::write(&path, flipped).unwrap();
            assert_eq!(part.verify(&path), Err(Error::Damaged("a/part".into())));
        }
    }

    #[test]
    fn concatenated_parts_are_read_as_one() {
        let state = tempfile::tempdir().unwrap();
        let staging = StagingArea::new(state.path(), None).create().unwrap();
        let parts = ["a", "b"].map(|name| {
            let mut out = PartWriter::create(&staging, name.into()).unwrap();
            out.record(&[name.as_bytes()]).unwrap();
            out.finish().unwrap()
        });
        let joined = concatenate(&staging, &parts, "joined".into()).unwrap();
        joined.verify(&staging.path("joined")).unwrap();
        let mut reader = PartReader::open(&staging, &joined).unwrap();
        assert_eq!(std::iter::from_fn(|| reader.record().unwrap()).collect::<Vec<_>>(), [b"a", b"b"]);
    }
}
