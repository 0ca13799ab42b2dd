//! The framing of a stream: each message follows its length, which has four bytes in big-endian order.

use bytes::{Buf, Bytes, BytesMut};
use futures::{Stream, StreamExt};
use postcard::ser_flavors::Size;
use serde::Serialize;

pub(super) const PREFIX_BYTES: usize = 4;

/// A message with its length.
#[derive(Debug)]
pub(crate) struct Frame(pub(super) Bytes);

impl Frame {
    /// Measures the message first, because a growing buffer would copy its entries several times.
    pub(crate) fn encode(message: &impl Serialize) -> postcard::Result<Self> {
        let size = postcard::serialize_with_flavor(message, Size::default())?;
        let length = u32::try_from(size).map_err(|_| postcard::Error::SerializeBufferFull)?;
        let mut frame = Vec::with_capacity(PREFIX_BYTES + size);
        frame.extend_from_slice(&length.to_be_bytes());
        Ok(Self(postcard::to_extend(message, frame)?.into()))
    }

    /// The message alone.
    pub(crate) fn into_message(self) -> Bytes {
        self.0.slice(PREFIX_BYTES..)
    }
}

/// Reads messages from the chunks of a body. The length is a separate step, so that the caller can reserve memory.
pub(super) struct FrameReader<S> {
    chunks: S,
    /// The unread part of the latest chunk.
    rest: Bytes,
}

impl<S: Stream<Item = Result<Bytes, String>> + Unpin> FrameReader<S> {
    pub(super) fn new(chunks: S) -> Self {
        Self { chunks, rest: Bytes::new() }
    }

    /// Reads the length of the next message, which must not exceed `max_bytes`.
    pub(super) async fn length(&mut self, max_bytes: usize) -> Result<usize, String> {
        let length = self.message(PREFIX_BYTES).await?.get_u32() as usize;
        if length > max_bytes {
            return Err(format!("a message of {length} bytes exceeds the limit of {max_bytes}"));
        }
        Ok(length)
    }

    /// Reads `length` bytes, without a copy if they are in one chunk.
    pub(super) async fn message(&mut self, length: usize) -> Result<Bytes, String> {
        let mut message = BytesMut::new();
        while message.len() < length {
            if self.rest.is_empty() {
                self.rest = self.chunks.next().await.ok_or("the stream has ended")??;
            }
            let missing = length - message.len();
            let part = self.rest.split_to(missing.min(self.rest.len()));
            if part.len() == length {
                return Ok(part);
            }
            message.reserve(missing);
            message.extend_from_slice(&part);
        }
        Ok(message.freeze())
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    fn reader(bytes: &[u8], chunk: usize) -> FrameReader<impl Stream<Item = Result<Bytes, String>> + Unpin> {
        let chunks: Vec<_> = bytes.chunks(chunk).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
        FrameReader::new(stream::iter(chunks))
    }

    #[tokio::test]
    async fn messages_are_read_whatever_the_size_of_the_chunks() {
        let bytes = ["a", "", "longer"].map(|text| Frame::encode(&text).unwrap().0).concat();
        assert_eq!(bytes[..6], [0, 0, 0, 2, 1, b'a']);
        for chunk in 1..=bytes.len() {
            let mut reader = reader(&bytes, chunk);
            for text in ["a", "", "longer"] {
                let length = reader.length(7).await.unwrap();
                let message = reader.message(length).await.unwrap();
                assert_eq!(postcard::from_bytes(&message), Ok(text));
            }
            assert_eq!(reader.length(7).await.unwrap_err(), "the stream has ended");
        }
    }

    #[tokio::test]
    async fn a_message_above_the_limit_is_rejected_before_it_is_read() {
        let error = reader(&[0, 0, 1, 0], 4).length(255).await.unwrap_err();
        assert_eq!(error, "a message of 256 bytes exceeds the limit of 255");
    }
}
