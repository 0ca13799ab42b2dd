//! Writes the frames of one export to files, as they are read from the log.

use decree_wire::position::Position;

use crate::backup::error::{Error, blocking};
use crate::backup::format::classes::Classes;
use crate::backup::format::entry;
use crate::backup::format::frame::{Chain, Frame, Kind, MAX_PAYLOAD};
use crate::backup::format::header::{Header, Section, Trailer};
use crate::snapshot::download::Download;
use crate::snapshot::part::{Part, PartReader};
use crate::snapshot::staging::Staging;

/// The number of frames between two checks of the free disk space.
const SPACE_CHECK_FRAMES: u64 = 8;

/// An export whose first frames have been unpacked. Each section is a staged file.
#[derive(Debug)]
pub(super) struct Unpacked {
    /// The chain after the header.
    pub(super) id: Chain,
    pub(super) chain: Chain,
    pub(super) frames: u64,
    pub(super) header: Header,
    pub(super) staging: Staging,
    /// The first position of each section of entries.
    pub(super) sections: Vec<Position>,
    /// Set by the last frame, with that frame's position in the new log.
    pub(super) end: Option<(Trailer, Position)>,
    file: Option<Download>,
}

/// The staged name of the section of entries that starts at `first`. No part has such a name.
fn section_name(first: Position) -> String {
    format!("entries-{first}")
}

/// Opens the staged section of entries that starts at `first`.
pub(super) fn open_section(staging: &Staging, first: Position) -> Result<PartReader, Error> {
    Ok(PartReader::open(staging, &Part { name: section_name(first), bytes: 0, sha256: String::new() })?)
}

impl Unpacked {
    pub(super) fn new(id: Chain, header: Header, staging: Staging) -> Self {
        Self { id, chain: id, frames: 1, header, staging, sections: Vec::new(), end: None, file: None }
    }

    /// Reads all entries to find the classes at the export's end.
    pub(super) async fn final_classes(&self) -> Result<Classes, Error> {
        let staging = self.staging.clone();
        let sections = self.sections.clone();
        let mut classes = Classes::at_start(&self.header);
        blocking(move || {
            for first in sections {
                let mut section = open_section(&staging, first)?;
                while let Some(record) = section.record()? {
                    classes.observe(&entry::decode(record.into())?.entry);
                }
            }
            Ok(classes)
        })
        .await
    }

    /// Adds the next frame, which is at `position`. The agent that appended it has verified it.
    pub(super) async fn add(&mut self, frame: &Frame, position: Position) -> Result<(), Error> {
        if self.frames.is_multiple_of(SPACE_CHECK_FRAMES) {
            let staging = self.staging.clone();
            blocking(move || Ok(staging.check_space(SPACE_CHECK_FRAMES * MAX_PAYLOAD as u64)?)).await?;
        }
        self.chain = frame.after;
        self.frames += 1;
        if let Some(file) = self.file.take_if(|_| frame.kind != Kind::Data) {
            file.finish().await?;
        }
        match (frame.kind, self.file.take()) {
            (Kind::Data, Some(file)) => self.file = Some(file.append(frame.payload()).await?),
            (Kind::Section, _) => {
                let name = match frame.json()? {
                    Section::Part(name) => name,
                    Section::Entries(first) => {
                        self.sections.push(first);
                        section_name(first)
                    }
                };
                self.file = Some(Download::create(&self.staging.path(&name)).await?);
            }
            (Kind::End, _) => self.end = Some((frame.json()?, position)),
            (Kind::Header | Kind::Data | Kind::Abort, _) => {
                return Err(Error::malformed("its frames are out of order"));
            }
        }
        Ok(())
    }
}
