//! Random access to an export, through a verified copy of its sections in an unnamed temporary file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use decree_wire::position::Position;

use super::error::Error;
use super::format::entry;
use super::format::frame::{Frame, FrameReader, Kind};
use super::format::header::{Header, PartKind, Section};
use super::format::summary::Summary;
use super::format::verify::{copy_record, decompress, read_header, verify_rest};
use crate::log::StoredEntry;

/// An export whose entries and parts can be read in any order. It leaves out the application's state.
#[derive(Debug)]
pub(crate) struct IndexedExport {
    pub(crate) header: Header,
    pub(crate) summary: Summary,
    /// The position after the last entry.
    pub(crate) end: Position,
    file: File,
    /// The bytes of each section of entries, by its first position.
    entries: BTreeMap<Position, Range<u64>>,
    parts: BTreeMap<String, Range<u64>>,
}

impl IndexedExport {
    pub(crate) fn new(from: &mut dyn Read) -> Result<Self, Error> {
        let mut frames = FrameReader::open(from)?;
        let (header, _) = read_header(&mut frames)?;
        let states = header
            .parts()
            .into_iter()
            .filter(|(_, kind)| matches!(kind, PartKind::Body(_) | PartKind::Files | PartKind::Index));
        let states: BTreeSet<_> = states.map(|(part, _)| part.name.clone()).collect();
        let mut file = tempfile::tempfile()?;
        let mut end = header.start();
        let mut sections: Vec<(Section, Range<u64>)> = Vec::new();
        let copy = |frame: &Frame| -> Result<(), Error> {
            if frame.kind == Kind::Section {
                let offset = sections.last().map_or(0, |(_, bytes)| bytes.end);
                sections.push((frame.json()?, offset..offset));
            } else if let Some((section, bytes)) = sections.last_mut()
                && !matches!(&*section, Section::Part(name) if states.contains(name))
            {
                file.write_all(&frame.payload())?;
                bytes.end += frame.payload().len() as u64;
            }
            Ok(())
        };
        let (summary, _) = verify_rest(frames, &header, copy, |entry| end = end.max(entry.position.next()))?;
        let mut entries = BTreeMap::new();
        let mut parts = BTreeMap::new();
        for (section, bytes) in sections {
            match section {
                Section::Entries(first) => entries.insert(first, bytes),
                Section::Part(name) => parts.insert(name, bytes),
            };
        }
        Ok(Self { header, summary, end, file, entries, parts })
    }

    /// Visits the entries at `positions` until `visit` returns `false`.
    pub(crate) fn read(
        &self,
        positions: Range<Position>,
        mut visit: impl FnMut(StoredEntry) -> bool,
    ) -> Result<(), Error> {
        let first =
            self.entries.range(..=positions.start).next_back().map_or(Position(0), |(first, _)| *first);
        for (_, bytes) in self.entries.range(first..) {
            let mut records = decompress(Slice(&self.file, bytes.clone()))?;
            let mut record = Vec::new();
            while copy_record(&mut records, &mut record)? {
                let position = entry::position(&record)?;
                let record = std::mem::take(&mut record);
                if position >= positions.end
                    || position >= positions.start && !visit(entry::decode(record.into())?)
                {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// A snapshot's file, still compressed.
    pub(crate) fn part(&self, name: &str) -> Option<Box<dyn Read + '_>> {
        Some(Box::new(Slice(&self.file, self.parts.get(name)?.clone())))
    }
}

/// Reads a range of a file without moving its cursor.
struct Slice<'a>(&'a File, Range<u64>);

impl Read for Slice<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = (self.1.end - self.1.start).min(buffer.len() as u64) as usize;
        let length = self.0.read_at(&mut buffer[..length], self.1.start)?;
        self.1.start += length as u64;
        Ok(length)
    }
}
