//! Connects the blocking encoder and decoder to asynchronous streams.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

/// The number of writes that may wait for a slow reader.
const CAPACITY: usize = 4;

/// Runs `write` on a blocking thread, and streams what it writes. Writes fail once the stream is dropped.
pub(crate) fn stream_of(write: impl FnOnce(&mut dyn Write) + Send + 'static) -> BoxStream<'static, Bytes> {
    let (sender, mut receiver) = mpsc::channel(CAPACITY);
    tokio::task::spawn_blocking(move || write(&mut ChannelWriter(sender)));
    futures::stream::poll_fn(move |context| receiver.poll_recv(context)).boxed()
}

struct ChannelWriter(mpsc::Sender<Bytes>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Bytes::copy_from_slice(bytes)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a stream from a blocking thread. The stream must enforce its own timeout.
pub(super) struct StreamReader {
    stream: futures::stream::Fuse<BoxStream<'static, io::Result<Bytes>>>,
    chunk: Bytes,
}

impl StreamReader {
    pub(super) fn new(stream: BoxStream<'static, io::Result<Bytes>>) -> Self {
        Self { stream: stream.fuse(), chunk: Bytes::new() }
    }
}

impl Read for StreamReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let Some(chunk) = Handle::current().block_on(self.stream.next()) else { return Ok(0) };
            self.chunk = chunk?;
        }
        let length = buffer.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
