//! The frames of an export. Each checksum covers all earlier frames, so none can be changed, dropped or moved.

use std::io::{ErrorKind, Read};

use bytes::Bytes;
use ring::digest::{Context, SHA256};
use serde::de::DeserializeOwned;

use super::packaging::Packaging;
use crate::backup::error::Error;

pub(crate) const MAGIC: &[u8; 14] = b"decree export\n";
pub(crate) const FORMAT: u32 = 2;
/// It differs only in that its snapshots have no blocks. The checksums of every format start from this number.
const OLDEST_FORMAT: u32 = 1;
/// A frame must fit in one record of any backend.
pub(crate) const MAX_PAYLOAD: usize = 512 << 10;
const PREFIX_BYTES: usize = 5;
const CHECKSUM_BYTES: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Header = 1,
    Section = 2,
    Data = 3,
    End = 4,
    Abort = 5,
}

/// A frame with a valid checksum.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    pub(crate) kind: Kind,
    /// The whole frame.
    pub(crate) bytes: Bytes,
    /// The chain that the frame continues.
    pub(crate) before: Chain,
    pub(crate) after: Chain,
}

impl Frame {
    pub(crate) fn payload(&self) -> Bytes {
        self.bytes.slice(PREFIX_BYTES..self.bytes.len() - CHECKSUM_BYTES)
    }

    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.payload())
            .map_err(|error| Error::malformed(decree_wire::shown::truncate(&error.to_string())))
    }
}

/// The checksum of the frames so far. After the header, it identifies the export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Chain([u8; CHECKSUM_BYTES]);

impl Chain {
    pub(crate) fn new() -> Self {
        Self::hash(MAGIC, &OLDEST_FORMAT.to_be_bytes())
    }

    fn after(self, content: &[u8]) -> Self {
        Self::hash(&self.0, content)
    }

    fn hash(prefix: &[u8], content: &[u8]) -> Self {
        let mut context = Context::new(&SHA256);
        context.update(prefix);
        context.update(content);
        Self(context.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes"))
    }

    /// Encodes the next frame.
    pub(crate) fn seal(&mut self, kind: Kind, payload: &[u8]) -> Vec<u8> {
        let mut frame = Vec::with_capacity(PREFIX_BYTES + payload.len() + CHECKSUM_BYTES);
        frame.push(kind as u8);
        frame.extend((payload.len() as u32).to_be_bytes());
        frame.extend(payload);
        *self = self.after(&frame);
        frame.extend(self.0);
        frame
    }

    /// Advances past `bytes` if they are the next frame.
    pub(crate) fn accept(&mut self, bytes: &Bytes) -> Option<Frame> {
        let (content, checksum) =
            bytes.split_last_chunk().filter(|(content, _)| content.len() >= PREFIX_BYTES)?;
        let kinds = [Kind::Header, Kind::Section, Kind::Data, Kind::End, Kind::Abort];
        let kind = kinds.into_iter().find(|kind| *kind as u8 == content[0])?;
        let next = self.after(content);
        if next.0 != *checksum {
            return None;
        }
        let before = std::mem::replace(self, next);
        Some(Frame { kind, bytes: bytes.clone(), before, after: next })
    }
}

/// Reads the frames of a file.
#[derive(Debug)]
pub(crate) struct FrameReader<R> {
    from: R,
    chain: Chain,
    /// The number of bytes read.
    pub(crate) offset: u64,
}

impl<R: Read> FrameReader<R> {
    pub(crate) fn open(from: R) -> Result<Self, Error> {
        let mut reader = Self { from, chain: Chain::new(), offset: 0 };
        let mut magic = Vec::new();
        reader.offset = reader.from.by_ref().take(MAGIC.len() as u64).read_to_end(&mut magic)? as u64;
        if let Some(packaging) = Packaging::detect(&magic) {
            return Err(Error::Invalid(format!(
                "the file is not a Decree export, but {packaging}; unpack it first"
            )));
        }
        if magic.is_empty() || !MAGIC.starts_with(&magic) {
            return Err(Error::Invalid(
                "the file is not a Decree export; create one with decree export".into(),
            ));
        }
        let mut format = [0; 4];
        reader.fill(&mut format)?;
        match u32::from_be_bytes(format) {
            OLDEST_FORMAT..=FORMAT => Ok(reader),
            format => Err(Error::Invalid(format!(
                "the export has format {format}, but this version of Decree reads only up to format {FORMAT}; upgrade Decree"
            ))),
        }
    }

    pub(crate) fn chain(&self) -> Chain {
        self.chain
    }

    pub(crate) fn next(&mut self) -> Result<Frame, Error> {
        let start = self.offset;
        let mut prefix = [0; PREFIX_BYTES];
        let damaged =
            || Error::Invalid(format!("the export is damaged after byte {start}; use another copy"));
        self.fill(&mut prefix)?;
        let [_, length @ ..] = prefix;
        let length = u32::from_be_bytes(length) as usize;
        if length > MAX_PAYLOAD {
            return Err(damaged());
        }
        let mut bytes = vec![0; PREFIX_BYTES + length + CHECKSUM_BYTES];
        bytes[..PREFIX_BYTES].copy_from_slice(&prefix);
        self.fill(&mut bytes[PREFIX_BYTES..])?;
        let frame = self.chain.accept(&bytes.into()).ok_or_else(damaged)?;
        match frame.kind {
            Kind::Abort => {
                Err(Error::Unavailable(format!("the export was aborted: {}", frame.json::<String>()?)))
            }
            Kind::End if self.from.by_ref().take(1).read_to_end(&mut Vec::new())? > 0 => Err(Error::Invalid(
                format!("the export ends at byte {}, but other data follows it", self.offset),
            )),
            Kind::Header | Kind::Section | Kind::Data | Kind::End => Ok(frame),
        }
    }

    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), Error> {
        let offset = self.offset;
        self.from.read_exact(buffer).map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => {
                Error::Invalid(format!("the export is truncated after byte {offset}; use a complete copy"))
            }
            _ => error.into(),
        })?;
        self.offset += buffer.len() as u64;
        Ok(())
    }
}
