//! Reads the warnings that the hook leaves in its status directory.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use decree_wire::heartbeat::{Trouble, reason};
use rustix::fs::{Mode, OFlags};

const PREFIX: &str = "warning-";
/// How long a warning is reported after the hook last wrote it.
const WARNING_TIME: Duration = Duration::from_secs(3600);
const MAX_FILES: usize = 64;
const MAX_WARNINGS: usize = 3;
const MAX_BYTES: u64 = 600;

/// All current warnings, in one message.
pub(crate) fn current(directory: &Path) -> Option<Trouble> {
    let messages: Vec<_> = files(directory).iter().filter_map(|path| read(path)).take(MAX_WARNINGS).collect();
    (!messages.is_empty())
        .then(|| Trouble { reason: reason::HOOK_WARNING.into(), message: messages.join(" ") })
}

/// Removes the warnings of an earlier run, which may have had other code.
pub(super) fn clear(directory: &Path) {
    for path in files(directory) {
        // One that stays expires by itself.
        let _ = fs::remove_file(path);
    }
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };
    let warnings = entries
        .take(MAX_FILES)
        .flatten()
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX));
    let mut paths: Vec<_> = warnings.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

fn read(path: &Path) -> Option<String> {
    // The application owns these files. A link must not publish one of the sidecar's own.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty()).ok()?);
    if file.metadata().ok()?.modified().ok()?.elapsed().is_ok_and(|age| age >= WARNING_TIME) {
        return None;
    }
    let mut bytes = Vec::new();
    file.take(MAX_BYTES).read_to_end(&mut bytes).ok()?;
    let message = String::from_utf8_lossy(&bytes).trim().replace(char::is_control, " ");
    (!message.is_empty()).then_some(message)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn a_warning_is_reported_until_it_expires_or_is_cleared() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        for (name, text) in [("warning-b", "Second.\n"), ("warning-a", "The\tfirst."), ("loaded", "Other.")] {
            fs::write(path(name), text).unwrap();
        }
        std::os::unix::fs::symlink(path("loaded"), path("warning-link")).unwrap();
        assert_eq!(current(directory.path()).unwrap().message, "The first. Second.");
        File::open(path("warning-a")).unwrap().set_modified(SystemTime::now() - WARNING_TIME).unwrap();
        assert_eq!(current(directory.path()).unwrap().message, "Second.");
        clear(directory.path());
        assert!(current(directory.path()).is_none() && path("loaded").exists());
    }
}
