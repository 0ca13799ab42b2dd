//! Checks an export in one pass and in constant memory: its checksums, its structure and what its parts expand to.

use std::io::{self, BufRead, BufReader, Read};

use bytes::{Buf, Bytes};
use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use decree_wire::settings::Settings;

use super::classes::Classes;
use super::entry;
use super::frame::{Frame, FrameReader, Kind};
use super::header::{Header, PartKind, Section, Trailer};
use super::revisions::RevisionTracker;
use super::summary::Summary;
use crate::backup::error::Error;
use crate::replica::Values;
use crate::snapshot::blocks::index;
use crate::snapshot::hasher::Hasher;
use crate::snapshot::manifest::WINDOW_SEGMENT_RECORDS;
use crate::snapshot::part::Part;
use crate::snapshot::volume;

/// Limit on anything that is held in memory whole. The largest valid record is a command with its recorded calls.
pub(crate) const MAX_RECORD_BYTES: u64 = 40 << 20;
/// Limits the decompressor's memory to 8 MiB.
const MAX_WINDOW_LOG: u32 = 23;

/// Reads a whole export and checks it.
///
/// # Errors
/// Fails if it is damaged, incomplete, malformed or from a newer version.
pub fn verify(from: impl Read) -> Result<Summary, Error> {
    inspect(from, |_| {})
}

/// Like [`verify`], and passes each entry to `visit`.
///
/// # Errors
/// See [`verify`]. Some entries may have been visited by then.
pub fn inspect(mut from: impl Read, mut visit: impl FnMut(Entry)) -> Result<Summary, Error> {
    inspect_erased(&mut from, &mut visit)
}

/// Not generic, so that the parsers are compiled once.
fn inspect_erased(from: &mut dyn Read, visit: &mut dyn FnMut(Entry)) -> Result<Summary, Error> {
    let mut frames = FrameReader::open(from)?;
    let (header, _) = read_header(&mut frames)?;
    Ok(verify_rest(frames, &header, |_| Ok(()), visit)?.0)
}

pub(crate) fn read_header(frames: &mut FrameReader<impl Read>) -> Result<(Header, Frame), Error> {
    let frame = frames.next()?;
    if frame.kind != Kind::Header {
        return Err(Error::malformed("it has no header"));
    }
    let header: Header = frame.json()?;
    header.validate()?;
    Ok((header, frame))
}

/// Checks everything after the header, and passes each frame but the last to `forward`. Returns the last one, which
/// completes an import, only if all is valid.
pub(crate) fn verify_rest(
    frames: FrameReader<impl Read>,
    header: &Header,
    forward: impl FnMut(&Frame) -> Result<(), Error>,
    mut visit: impl FnMut(Entry),
) -> Result<(Summary, Frame), Error> {
    let mut sections =
        Sections { frames, forward, data: Bytes::new(), boundary: None, failure: None, hasher: None };
    let mut entries = EntryCheck {
        header,
        next: header.backlog_start(),
        settings: None,
        last_effect: None,
        classes: Classes::at_start(header),
        revisions: RevisionTracker::at_start(header),
    };
    let mut parts = header.parts().into_iter();
    let mut snapshot_settings = None;
    loop {
        let frame = sections.next()?;
        let checked = match frame.kind {
            Kind::Section => match frame.json()? {
                Section::Entries(first) => entries.check(first, &mut sections, &mut visit),
                Section::Part(name) => match parts.next().filter(|(part, _)| part.name == name) {
                    Some((part, kind)) => check_part(part, kind, &mut sections, &mut snapshot_settings),
                    None => Err(io::Error::other("it has a file that its header does not list")),
                },
            },
            Kind::End if parts.next().is_none() => {
                let trailer = frame.json()?;
                entries.finish(trailer).map_err(Error::malformed)?;
                let EntryCheck { classes, revisions, settings, .. } = entries;
                let settings = settings.or(snapshot_settings);
                return Ok((
                    Summary::new(
                        header,
                        trailer,
                        classes,
                        &revisions,
                        sections.frames.offset,
                        settings.as_ref(),
                    ),
                    frame,
                ));
            }
            Kind::End => Err(io::Error::other("a snapshot's file is missing")),
            Kind::Header | Kind::Data | Kind::Abort => Err(io::Error::other("its frames are out of order")),
        };
        // The decompressor hides why a read failed.
        checked.map_err(|error| {
            sections.failure.take().unwrap_or_else(|| error.downcast().unwrap_or_else(Error::malformed))
        })?;
    }
}

/// As a [`Read`], this returns the data of the current section.
struct Sections<R, F> {
    frames: FrameReader<R>,
    forward: F,
    data: Bytes,
    /// The frame after the current section, once it has been read.
    boundary: Option<Frame>,
    failure: Option<Error>,
    /// Hashes the current section's data, if that is a part.
    hasher: Option<Hasher>,
}

impl<R: Read, F: FnMut(&Frame) -> Result<(), Error>> Sections<R, F> {
    /// The frame after the current section, which must have been read to its end.
    fn next(&mut self) -> Result<Frame, Error> {
        self.boundary.take().map_or_else(|| self.read_frame(), Ok)
    }

    fn read_frame(&mut self) -> Result<Frame, Error> {
        let frame = self.frames.next()?;
        if frame.kind != Kind::End {
            (self.forward)(&frame)?;
        }
        Ok(frame)
    }
}

impl<R: Read, F: FnMut(&Frame) -> Result<(), Error>> Read for Sections<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.data.is_empty() && self.boundary.is_none() {
            let frame =
                self.read_frame().map_err(|error| io::Error::other(self.failure.insert(error).clone()))?;
            if frame.kind == Kind::Data {
                self.data = frame.payload();
                if let Some(hasher) = &mut self.hasher {
                    hasher.update(self.data.clone())?;
                }
            } else {
                self.boundary = Some(frame);
            }
        }
        let length = buffer.len().min(self.data.len());
        self.data.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

pub(crate) fn decompress(from: impl Read) -> io::Result<impl BufRead> {
    let mut decoder = zstd::Decoder::new(from)?;
    decoder.window_log_max(MAX_WINDOW_LOG)?;
    Ok(BufReader::with_capacity(64 << 10, decoder))
}

fn too_large() -> io::Error {
    io::Error::other(format!("a record expands beyond the limit of {} MiB", MAX_RECORD_BYTES >> 20))
}

/// Copies the next record to `to`. Returns `false` at the end.
pub(crate) fn copy_record(from: &mut impl BufRead, to: &mut impl io::Write) -> io::Result<bool> {
    if from.fill_buf()?.is_empty() {
        return Ok(false);
    }
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let length = u64::from(u32::from_be_bytes(length));
    if length > MAX_RECORD_BYTES {
        return Err(too_large());
    }
    match io::copy(&mut from.take(length), to)? == length {
        true => Ok(true),
        false => Err(io::Error::other("a record is incomplete")),
    }
}

/// Stores a snapshot's settings in `settings`.
fn check_part<R: Read, F: FnMut(&Frame) -> Result<(), Error>>(
    part: &Part,
    kind: PartKind,
    sections: &mut Sections<R, F>,
    settings: &mut Option<Settings>,
) -> io::Result<()> {
    sections.hasher = Some(Hasher::new());
    let mut content = decompress(&mut *sections)?;
    match kind {
        PartKind::Values => {
            let mut limited = content.by_ref().take(MAX_RECORD_BYTES);
            let values = Values::read(&mut limited);
            if limited.limit() == 0 {
                return Err(too_large());
            }
            *settings = Some(values.map_err(io::Error::other)?.settings);
        }
        PartKind::Records | PartKind::Window => {
            let mut count = 0;
            while copy_record(&mut content, &mut io::sink())? {
                count += 1;
                if kind == PartKind::Window && count > WINDOW_SEGMENT_RECORDS {
                    return Err(io::Error::other(format!(
                        "a file has more than {WINDOW_SEGMENT_RECORDS} command IDs"
                    )));
                }
            }
        }
        PartKind::Body(length) => {
            if io::copy(&mut content.by_ref().take(length), &mut io::sink())? < length {
                return Err(io::Error::other("the state is shorter than its stated length"));
            }
        }
        PartKind::Index => index::check(&mut content)?,
        PartKind::Files => {
            volume::check_archive(&mut content)?;
            // A tar archive ends in padding.
            io::copy(&mut content.by_ref().take(1 << 20), &mut io::sink())?;
        }
    }
    if !content.fill_buf()?.is_empty() {
        return Err(io::Error::other("the state expands beyond its stated length"));
    }
    drop(content);
    let sha256 = sections.hasher.take().map(Hasher::finish).transpose()?;
    match sha256.as_ref() == Some(&part.sha256) {
        true => Ok(()),
        false => Err(io::Error::other(format!("{} does not match its checksum", part.name))),
    }
}

struct EntryCheck<'a> {
    header: &'a Header,
    /// The lowest position that the next entry may have.
    next: Position,
    /// The last settings among the entries.
    settings: Option<Settings>,
    /// The last entry that is not a note or a barrier.
    last_effect: Option<Position>,
    classes: Classes,
    revisions: RevisionTracker,
}

impl EntryCheck<'_> {
    fn check(&mut self, first: Position, from: impl Read, visit: &mut impl FnMut(Entry)) -> io::Result<()> {
        let mut records = decompress(from)?;
        let mut record = Vec::new();
        let mut first = Some(first);
        while copy_record(&mut records, &mut record)? {
            let entry = entry::decode(std::mem::take(&mut record).into()).map_err(io::Error::other)?.entry;
            let is_record = matches!(&entry.body, Body::Command(record) if record.is_subscription_record());
            let is_in_order = (self.next..self.header.first_position).contains(&entry.position)
                && (is_record || entry.position >= self.header.start());
            if !is_in_order || first.take().is_some_and(|first| first != entry.position) {
                return Err(io::Error::other(format!(
                    "the entry at position {} is out of order",
                    entry.position
                )));
            }
            self.next = entry.position.next();
            if let Body::Control(Control::Settings(settings)) = &entry.body {
                self.settings = Some(settings.clone());
            }
            if !matches!(entry.body, Body::Control(Control::Barrier(_))) {
                self.last_effect = Some(entry.position);
            }
            self.classes.observe(&entry);
            self.revisions.observe(&entry);
            visit(entry);
        }
        first.map_or(Ok(()), |_| Err(io::Error::other("a section has no entries")))
    }

    fn finish(&self, Trailer { last, .. }: Trailer) -> Result<(), &'static str> {
        let snapshots = self.header.snapshots();
        let needed = self.header.earliest_end().max(self.last_effect);
        if Some(last) < needed || last >= self.header.first_position {
            return Err("its end is out of range");
        }
        let needs_settings = self.header.history().is_some() && snapshots.is_empty();
        if needs_settings && self.settings.is_none() {
            Err("it has neither a snapshot nor settings")
        } else {
            Ok(())
        }
    }
}
