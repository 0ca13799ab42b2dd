//! A message that shares its large fields with their source, so that a record sent to many peers is in memory once.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::iter::Peekable;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use postcard::ser_flavors::{Flavor, Size};
use serde::Serialize;

use super::framing::PREFIX_BYTES;

/// Shorter fields are cheaper to copy.
const MIN_SHARED_BYTES: usize = 1 << 10;

/// Consecutive buffers. Each one is released as soon as it has been read.
#[derive(Debug, Default)]
pub(crate) struct Segments {
    /// Empty only if `rest` is.
    first: Bytes,
    rest: VecDeque<Bytes>,
    remaining: usize,
}

impl Segments {
    /// Encodes the same bytes as [`Frame::encode`](super::framing::Frame::encode). `fields` are byte strings in
    /// `message`, in their order there.
    pub(crate) fn frame<'a>(
        message: &impl Serialize,
        fields: impl Iterator<Item = &'a Bytes> + Clone,
    ) -> postcard::Result<Self> {
        let size = postcard::serialize_with_flavor(message, Size::default())?;
        let length = u32::try_from(size).map_err(|_| postcard::Error::SerializeBufferFull)?;
        let shared = fields.filter(|field| field.len() >= MIN_SHARED_BYTES);
        let shared_bytes: usize = shared.clone().map(Bytes::len).sum();
        let mut copied = BytesMut::with_capacity(PREFIX_BYTES + size.saturating_sub(shared_bytes));
        copied.put_u32(length);
        let encoder = Encoder { shared: shared.peekable(), copied, segments: Self::default() };
        postcard::serialize_with_flavor(message, encoder)
    }

    /// The message of a frame.
    pub(crate) fn into_message(mut self) -> Self {
        self.advance(PREFIX_BYTES);
        self
    }

    fn push(&mut self, segment: Bytes) {
        self.remaining += segment.len();
        if self.first.is_empty() {
            self.first = segment;
        } else if !segment.is_empty() {
            self.rest.push_back(segment);
        }
    }
}

impl From<Bytes> for Segments {
    fn from(bytes: Bytes) -> Self {
        Self { remaining: bytes.len(), first: bytes, rest: VecDeque::new() }
    }
}

impl Buf for Segments {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        &self.first
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let segments = std::iter::once(&self.first).chain(&self.rest).filter(|segment| !segment.is_empty());
        let mut count = 0;
        for (slice, segment) in slices.iter_mut().zip(segments) {
            *slice = IoSlice::new(segment);
            count += 1;
        }
        count
    }

    fn advance(&mut self, mut count: usize) {
        self.remaining = self.remaining.checked_sub(count).expect("invariant: only what remains is read");
        while count > 0 && count >= self.first.len() {
            count -= self.first.len();
            self.first = self.rest.pop_front().unwrap_or_default();
        }
        self.first.advance(count);
    }
}

/// Recognizes each shared field by its address, and copies everything else.
struct Encoder<I: Iterator> {
    shared: Peekable<I>,
    copied: BytesMut,
    segments: Segments,
}

impl<'a, I: Iterator<Item = &'a Bytes>> Flavor for Encoder<I> {
    type Output = Segments;

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.copied.extend_from_slice(&[byte]);
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        if bytes.len() >= MIN_SHARED_BYTES
            && let Some(field) = self.shared.next_if(|field| std::ptr::eq(&field[..], bytes))
        {
            self.segments.push(self.copied.split().freeze());
            self.segments.push(field.clone());
        } else {
            self.copied.extend_from_slice(bytes);
        }
        Ok(())
    }

    fn finalize(mut self) -> postcard::Result<Segments> {
        self.segments.push(self.copied.freeze());
        Ok(self.segments)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::raft::peers::framing::Frame;

    #[test]
    fn segments_have_the_bytes_of_a_frame_however_they_are_read() {
        let fields = [0, MIN_SHARED_BYTES, 5000, 7, MIN_SHARED_BYTES - 1, 3000];
        let fields = fields.map(|length| (0..length).map(|byte| (byte % 251) as u8).collect::<Bytes>());
        let message = ("head", &fields);
        let expected = Frame::encode(&message).unwrap().0;
        for step in [1, 100, 1024, 4000, usize::MAX] {
            let mut segments = Segments::frame(&message, fields.iter()).unwrap();
            let mut read = Vec::new();
            while segments.has_remaining() {
                let mut slices = [IoSlice::new(&[]); 3];
                let count = segments.chunks_vectored(&mut slices);
                assert_eq!(&*slices[0], segments.chunk());
                let before = read.len();
                read.extend(slices[..count].iter().flat_map(|slice| slice.iter().copied()).take(step));
                segments.advance(read.len() - before);
            }
            assert_eq!(read, expected);
            assert!(fields[1..].iter().all(Bytes::is_unique), "what has been read is released");
        }
    }
}
