//! Connects the blocking encoder and decoder to asynchronous streams.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::util::task;

/// The number of writes that may wait for a slow reader.
const CAPACITY: usize = 4;
/// The number of chunks that are received ahead of their reader. Those of a request add up to one frame.
const READ_AHEAD: usize = 16;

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
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    chunk: Bytes,
    _receiving: AbortOnDropHandle<()>,
}

impl StreamReader {
    pub(super) fn new(mut stream: BoxStream<'static, io::Result<Bytes>>) -> Self {
        let (sender, chunks) = mpsc::channel(READ_AHEAD);
        let receiving = task::spawn(async move {
            while let Some(chunk) = stream.next().await {
                let has_failed = chunk.is_err();
                if sender.send(chunk).await.is_err() || has_failed {
                    break;
                }
            }
        });
        Self { chunks, chunk: Bytes::new(), _receiving: AbortOnDropHandle::new(receiving) }
    }
}

impl Read for StreamReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let Some(chunk) = self.chunks.blocking_recv() else { return Ok(0) };
            self.chunk = chunk?;
        }
        let length = buffer.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
