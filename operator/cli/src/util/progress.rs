//! A line on the terminal that shows how much of a file has been transferred.

use std::io::{self, IsTerminal, Read, Write};
use std::time::{Duration, Instant};

use crate::util::output::size;

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
const CLEAR_LINE: &str = "\r\x1b[K";

/// Prints nothing unless standard error is a terminal. Dropping it erases the line.
pub(crate) struct Progress {
    verb: &'static str,
    total: Option<u64>,
    updated: Instant,
    is_drawn: bool,
}

impl Progress {
    pub(crate) fn new(verb: &'static str, total: Option<u64>) -> Self {
        Self { verb, total, updated: Instant::now(), is_drawn: false }
    }

    pub(crate) fn set(&mut self, bytes: u64) {
        if self.updated.elapsed() < REDRAW_INTERVAL {
            return;
        }
        self.updated = Instant::now();
        self.is_drawn = io::stderr().is_terminal();
        if self.is_drawn {
            let total = self.total.map(|total| format!(" of {}", size(total))).unwrap_or_default();
            let _ = write!(io::stderr(), "{CLEAR_LINE}{}: {}{total}", self.verb, size(bytes));
        }
    }

    /// Shows how much has been read from `from`.
    pub(crate) fn reader<R: Read>(self, from: R) -> Reader<R> {
        Reader { from, bytes: 0, progress: self }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_drawn {
            let _ = write!(io::stderr(), "{CLEAR_LINE}");
        }
    }
}

pub(crate) struct Reader<R> {
    from: R,
    bytes: u64,
    progress: Progress,
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(buffer)?;
        self.bytes += length as u64;
        self.progress.set(self.bytes);
        Ok(length)
    }
}
