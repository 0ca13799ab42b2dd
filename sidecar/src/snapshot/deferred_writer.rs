//! Holds an application's export, so that it can be hashed or compressed after commands have resumed.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;

use super::staging::{Staging, StagingArea};
use crate::util::background;

/// A smaller export needs no file.
const BUFFER_BYTES: usize = 256 << 10;
/// Bytes written between checks of the free disk space.
const SPACE_CHECK_BYTES: u64 = 16 << 20;

/// Delays the writes to a slow sink until [`Self::finish`]. Once the volume has no space to spare, it passes them on at once.
pub(crate) struct DeferredWriter<W> {
    sink: W,
    /// `None` if writes go straight to the sink.
    area: Option<StagingArea>,
    file: Option<(File, Staging)>,
    file_bytes: u64,
    /// What follows the file's content.
    buffer: Vec<u8>,
}

impl<W: Write> DeferredWriter<W> {
    pub(crate) fn new(sink: W, area: Option<StagingArea>) -> Self {
        Self { sink, area, file: None, file_bytes: 0, buffer: Vec::new() }
    }

    /// Gives the sink everything that it has not received yet.
    pub(crate) fn finish(mut self) -> io::Result<W> {
        self.drain()?;
        Ok(self.sink)
    }

    /// Moves the full buffer to the file.
    fn spill(&mut self, area: &StagingArea) -> io::Result<()> {
        let (file, staging) = match &mut self.file {
            Some(open) => open,
            absent => {
                let staging = area.create()?;
                absent.insert((File::create_new(staging.path("deferred"))?, staging))
            }
        };
        if self.file_bytes.is_multiple_of(SPACE_CHECK_BYTES) && !staging.has_spare(SPACE_CHECK_BYTES)? {
            return Err(io::ErrorKind::StorageFull.into());
        }
        file.write_all(&self.buffer)?;
        self.file_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    fn drain(&mut self) -> io::Result<()> {
        if let Some((file, _staging)) = self.file.take() {
            let mut chunk = vec![0; BUFFER_BYTES];
            for offset in (0..self.file_bytes).step_by(BUFFER_BYTES) {
                background::checkpoint()?;
                file.read_exact_at(&mut chunk, offset)?;
                self.sink.write_all(&chunk)?;
            }
        }
        self.sink.write_all(&std::mem::take(&mut self.buffer))
    }
}

impl<W: Write> Write for DeferredWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == BUFFER_BYTES
            && let Some(area) = self.area.take()
        {
            match self.spill(&area) {
                Ok(()) => self.area = Some(area),
                Err(error) => {
                    tracing::debug!(%error, "cannot buffer the state on disk; commands wait while it is processed");
                    self.drain()?;
                }
            }
        }
        if self.area.is_none() {
            return self.sink.write(bytes);
        }
        let count = bytes.len().min(BUFFER_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many bytes the sink received before the end.
    fn early_bytes(length: usize, volume_bytes: Option<u64>) -> usize {
        let state = tempfile::tempdir().unwrap();
        let mut content = (0..251).collect::<Vec<u8>>().repeat(length / 251 + 1);
        content.truncate(length);
        let mut writer = DeferredWriter::new(Vec::new(), Some(StagingArea::new(state.path(), volume_bytes)));
        for chunk in content.chunks(100_003) {
            writer.write_all(chunk).unwrap();
        }
        let early = writer.sink.len();
        assert!(writer.finish().unwrap() == content);
        early
    }

    #[test]
    fn the_sink_receives_everything_at_the_end() {
        for length in [0, 1, BUFFER_BYTES, BUFFER_BYTES + 1, 3 * BUFFER_BYTES] {
            assert_eq!(early_bytes(length, None), 0);
        }
    }

    #[test]
    fn an_export_that_outgrows_the_volume_reaches_the_sink_at_once_and_in_order() {
        for volume_bytes in [1 << 20, 40 << 20] {
            assert_eq!(early_bytes(20 << 20, Some(volume_bytes)), 20 << 20);
        }
    }
}
