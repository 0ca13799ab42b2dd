//! Writes an export.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write};

use decree_wire::position::Position;
use serde::Serialize;

use super::entry;
use super::frame::{Chain, FORMAT, Kind, MAGIC, MAX_PAYLOAD};
use super::header::{Header, Section, Trailer};
use crate::backup::error::Error;
use crate::log::StoredEntry;
use crate::snapshot::hashed_file::CHUNK_BYTES;
use crate::snapshot::staging::Staging;

/// A section of entries ends after this many uncompressed bytes. A reader can start only at a section.
const SECTION_BYTES: usize = 4 << 20;
const COMPRESSION_LEVEL: i32 = 1;

/// Writes the frames of an export. As a [`Write`], it takes the data of the current section.
#[derive(Debug)]
pub(crate) struct Writer<W> {
    out: W,
    chain: Chain,
    data: Vec<u8>,
    snapshots: Vec<Position>,
}

impl<W: Write> Writer<W> {
    pub(crate) fn new(mut out: W, header: &Header) -> Result<Self, Error> {
        out.write_all(&[&MAGIC[..], &FORMAT.to_be_bytes()].concat())?;
        let snapshots = header.snapshots().iter().map(|manifest| manifest.id.position).collect();
        let mut writer = Self { out, chain: Chain::new(), data: Vec::new(), snapshots };
        writer.json(Kind::Header, header)?;
        Ok(writer)
    }

    /// Writes all the entries that `next` returns.
    pub(crate) fn entries(
        &mut self,
        mut next: impl FnMut() -> Result<Option<StoredEntry>, Error>,
    ) -> Result<(), Error> {
        let snapshots = self.snapshots.clone();
        while let Some(first) = next()? {
            self.section(&Section::Entries(first.entry.position))?;
            let mut encoder = zstd::Encoder::new(&mut *self, COMPRESSION_LEVEL)?;
            // The file's checksums do not protect the copy that a sidecar unpacks.
            encoder.include_checksum(true)?;
            let mut records = BufWriter::new(encoder);
            let mut size = 0;
            let mut pending = Some(first);
            while let Some(stored) = pending {
                let ends_snapshot = snapshots.contains(&stored.entry.position);
                let record = entry::encode(stored, ends_snapshot)?;
                records.write_all(&(record.len() as u32).to_be_bytes())?;
                records.write_all(&record)?;
                size += record.len();
                pending = if size < SECTION_BYTES { next()? } else { None };
            }
            records.into_inner().map_err(io::IntoInnerError::into_error)?.finish()?;
        }
        Ok(())
    }

    /// Writes the header's parts, which must be in `staging`.
    pub(crate) fn parts(&mut self, header: &Header, staging: &Staging) -> Result<(), Error> {
        for (part, _) in header.parts() {
            self.section(&Section::Part(part.name.clone()))?;
            let file = File::open(staging.path(&part.name))?;
            io::copy(&mut BufReader::with_capacity(CHUNK_BYTES, file), self)?;
        }
        Ok(())
    }

    pub(crate) fn section(&mut self, section: &Section) -> Result<(), Error> {
        self.json(Kind::Section, section)
    }

    /// Ends the file with its trailer, or with the error that prevented one. Returns that error.
    pub(crate) fn finish(mut self, result: Result<Trailer, Error>) -> Result<(), Error> {
        let written = match &result {
            Ok(trailer) => self.json(Kind::End, trailer),
            Err(error) => self.json(Kind::Abort, &error.to_string()),
        };
        result.and(written)?;
        Ok(self.out.flush()?)
    }

    fn json(&mut self, kind: Kind, value: &impl Serialize) -> Result<(), Error> {
        self.write_data()?;
        let payload = serde_json::to_vec(value).map_err(Error::malformed)?;
        if payload.len() > MAX_PAYLOAD {
            return Err(Error::Refused(format!("the export's description exceeds {MAX_PAYLOAD} bytes")));
        }
        Ok(self.out.write_all(&self.chain.seal(kind, &payload))?)
    }

    fn write_data(&mut self) -> io::Result<()> {
        if !self.data.is_empty() {
            self.out.write_all(&self.chain.seal(Kind::Data, &self.data))?;
            self.data.clear();
        }
        Ok(())
    }
}

impl<W: Write> Write for Writer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.data.len() == MAX_PAYLOAD {
            self.write_data()?;
        }
        let length = bytes.len().min(MAX_PAYLOAD - self.data.len());
        self.data.extend(&bytes[..length]);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
