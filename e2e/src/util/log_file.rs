//! Reads the log files of builds and test cluster processes.

use std::path::Path;

/// The last lines of a log. Empty if it cannot be read.
pub(crate) fn tail(log: &Path, lines: usize) -> String {
    let text = read_from(log, 0);
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

/// The log's content from byte offset `start`.
pub(crate) fn read_from(log: &Path, start: usize) -> String {
    let bytes = std::fs::read(log).unwrap_or_default();
    String::from_utf8_lossy(bytes.get(start..).unwrap_or_default()).into_owned()
}

/// The log's length in bytes, for use as a later `read_from` offset.
pub(crate) fn length(log: &Path) -> usize {
    std::fs::metadata(log).map_or(0, |metadata| usize::try_from(metadata.len()).unwrap_or(usize::MAX))
}
