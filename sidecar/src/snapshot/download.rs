//! Writes and hashes a file in the background, while its next chunks arrive.

use std::io;
use std::path::Path;

use bytes::{Bytes, BytesMut};
use tokio::task::{JoinHandle, spawn_blocking};

use super::hashed_file::{CHUNK_BYTES, HashedFile};

/// A file that is being received. A failed write is reported by a later call.
#[derive(Debug)]
pub(crate) struct Download {
    /// Returns the file once the last write has ended.
    writing: JoinHandle<io::Result<HashedFile>>,
    /// Collects small chunks, because each write wakes two threads.
    buffer: BytesMut,
}

impl Download {
    pub(crate) async fn create(path: &Path) -> io::Result<Self> {
        let path = path.to_owned();
        // Awaited, so that an abandoned download cannot truncate the next attempt's file.
        let file = spawn_blocking(move || HashedFile::create(&path)).await??;
        Ok(Self { writing: spawn_blocking(|| Ok(file)), buffer: BytesMut::new() })
    }

    pub(crate) async fn append(mut self, mut chunk: Bytes) -> io::Result<Self> {
        if !self.buffer.is_empty() || chunk.len() < CHUNK_BYTES {
            self.buffer.extend_from_slice(&chunk);
            if self.buffer.len() < CHUNK_BYTES {
                return Ok(self);
            }
            chunk = self.buffer.split().freeze();
        }
        let mut file = self.writing.await??;
        let writing = spawn_blocking(move || file.append(chunk).map(|()| file));
        Ok(Self { writing, buffer: self.buffer })
    }

    /// Completes the file, which the caller must still verify.
    pub(crate) async fn finish(self) -> io::Result<()> {
        let mut file = self.writing.await??;
        spawn_blocking(move || {
            file.append(self.buffer.freeze())?;
            file.finish().map(drop)
        })
        .await?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn small_and_large_chunks_stay_in_order() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lengths = [CHUNK_BYTES, 1, 2 * CHUNK_BYTES, 0, CHUNK_BYTES - 1, 1, 5];
        let chunks: Vec<Vec<u8>> = (0..).zip(lengths).map(|(byte, length)| vec![byte; length]).collect();
        let mut download = Download::create(file.path()).await.unwrap();
        for chunk in &chunks {
            download = download.append(chunk.clone().into()).await.unwrap();
        }
        download.finish().await.unwrap();
        assert!(std::fs::read(file.path()).unwrap() == chunks.concat());
    }
}
