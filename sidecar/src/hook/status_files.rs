//! Reads the files that the hook leaves in its status directory. The application owns them, so nothing is trusted.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustix::fs::{Mode, OFlags};

/// How long a file is reported after the hook last wrote it.
pub(super) const LIFETIME: Duration = Duration::from_secs(3600);
/// Limits on the directory's entries, and on the files of one kind among them.
const MAX_ENTRIES: usize = 4096;
const MAX_FILES: usize = 128;
const MAX_BYTES: u64 = 600;

/// The start of a file.
pub(super) struct Report {
    pub(super) text: String,
    pub(super) written: SystemTime,
}

/// The reports whose names begin with `prefix`, sorted by name. Expired files are deleted, so that those of many
/// processes do not add up.
pub(super) fn current(directory: &Path, prefix: &str) -> impl Iterator<Item = Report> {
    list(directory, prefix).into_iter().filter_map(|path| read(&path))
}

/// Removes the reports of an earlier run, which may have had other code.
pub(super) fn clear(directory: &Path, prefix: &str) {
    for path in list(directory, prefix) {
        // One that stays expires by itself.
        let _ = fs::remove_file(path);
    }
}

fn list(directory: &Path, prefix: &str) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };
    let named = entries
        .take(MAX_ENTRIES)
        .flatten()
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
    let mut paths: Vec<_> = named.take(MAX_FILES).map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// A link must not publish one of the sidecar's own files, and a pipe must not block it.
pub(super) fn open(path: &Path) -> Option<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    rustix::fs::open(path, flags, Mode::empty()).ok().map(File::from)
}

fn read(path: &Path) -> Option<Report> {
    let file = open(path)?;
    let written = file.metadata().ok()?.modified().ok()?;
    if written.elapsed().is_ok_and(|age| age >= LIFETIME) {
        let _ = fs::remove_file(path);
        return None;
    }
    let mut bytes = Vec::new();
    file.take(MAX_BYTES).read_to_end(&mut bytes).ok()?;
    let text = String::from_utf8_lossy(&bytes).trim().replace(char::is_control, " ");
    (!text.is_empty()).then_some(Report { text, written })
}
