//! Reads the warnings that the hook leaves in its status directory.

use std::path::Path;

use decree_wire::heartbeat::{Trouble, reason};

use super::status_files;

pub(super) const PREFIX: &str = "warning-";
const MAX_WARNINGS: usize = 3;

/// All current warnings, in one message.
pub(crate) fn current(directory: &Path) -> Option<Trouble> {
    let reports = status_files::current(directory, PREFIX).take(MAX_WARNINGS);
    let messages: Vec<_> = reports.map(|report| report.text).collect();
    (!messages.is_empty())
        .then(|| Trouble { reason: reason::HOOK_WARNING.into(), message: messages.join(" ") })
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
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
        File::open(path("warning-a"))
            .unwrap()
            .set_modified(SystemTime::now() - status_files::LIFETIME)
            .unwrap();
        assert_eq!(current(directory.path()).unwrap().message, "Second.");
        status_files::clear(directory.path(), PREFIX);
        assert!(current(directory.path()).is_none() && path("loaded").exists());
    }

    #[test]
    fn other_reports_do_not_hide_a_warning() {
        let directory = tempfile::tempdir().unwrap();
        for index in 0..500 {
            let kind = if index % 200 == 0 { "warning" } else { "direct" };
            fs::write(directory.path().join(format!("{kind}-{index}")), index.to_string()).unwrap();
        }
        assert_eq!(current(directory.path()).unwrap().message, "0 200 400");
    }
}
