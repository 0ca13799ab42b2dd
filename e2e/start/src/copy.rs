//! Syncs a checkout into the target directory, so that all clones build from the same path.
//!
//! Cargo detects changes by modification time, and every file in a fresh clone is new. In the copy, a file
//! keeps its time until its content changes, so Cargo rebuilds only what differs.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Error, Result};
use std::path::Path;

/// Build output, Git history and the state of `decree dev` are not copied.
const EXCLUDED: [&str; 5] = ["target", "dist", ".git", ".decree", "node_modules"];

/// Makes `copy` match `original` without touching unchanged files. Skips the path `except`.
///
/// # Errors
/// If a file cannot be read or written. The error names the file.
pub(crate) fn sync(original: &Path, copy: &Path, except: &Path) -> Result<()> {
    fs::create_dir_all(copy).map_err(|error| with_path(copy, &error))?;
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(original).map_err(|error| with_path(original, &error))? {
        let entry = entry?;
        let from = entry.path();
        let name = entry.file_name();
        if from == except || EXCLUDED.iter().any(|excluded| name == *excluded) {
            continue;
        }
        let to = copy.join(&name);
        // Follow symbolic links.
        let is_directory = fs::metadata(&from).map_err(|error| with_path(&from, &error))?.is_dir();
        if to.exists() && to.is_dir() != is_directory {
            remove(&to)?;
        }
        if is_directory {
            sync(&from, &to, except)?;
        } else if !is_same(&from, &to) {
            fs::copy(&from, &to).map_err(|error| with_path(&from, &error))?;
        }
        names.insert(name);
    }
    for entry in fs::read_dir(copy).map_err(|error| with_path(copy, &error))? {
        let entry = entry?;
        if !names.contains(&entry.file_name()) {
            remove(&entry.path())?;
        }
    }
    Ok(())
}

fn is_same(from: &Path, to: &Path) -> bool {
    let mode = |path| fs::metadata(path).map(|file| file.permissions());
    let text = |path| fs::read(path);
    matches!((mode(from), mode(to)), (Ok(a), Ok(b)) if a == b)
        && matches!((text(from), text(to)), (Ok(a), Ok(b)) if a == b)
}

fn remove(path: &Path) -> Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    removed.map_err(|error| with_path(path, &error))
}

pub(crate) fn with_path(path: &Path, error: &Error) -> Error {
    Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    #[test]
    fn unchanged_files_keep_their_modification_time_and_deleted_files_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let original = directory.path().join("a");
        let copy = directory.path().join("b");
        let write = |name: &str, text: &str| {
            let file = original.join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        };
        let out = original.join("out");
        let sync = || sync(&original, &copy, &out).unwrap();
        for name in ["src/same.rs", "src/other.rs", "src/gone.rs", "was/file", "target/x", "out/x", ".git/x"]
        {
            write(name, "1");
        }
        sync();
        let old = SystemTime::now() - Duration::from_secs(3600);
        let time = |name: &str| fs::metadata(copy.join(name)).unwrap().modified().unwrap();
        for name in ["src/same.rs", "src/other.rs"] {
            fs::File::options().append(true).open(copy.join(name)).unwrap().set_modified(old).unwrap();
        }
        // A fresh clone has the same content with new modification times.
        write("src/same.rs", "1");
        write("src/other.rs", "2");
        fs::remove_file(original.join("src/gone.rs")).unwrap();
        fs::remove_dir_all(original.join("was")).unwrap();
        write("was", "a folder");
        sync();
        assert_eq!((time("src/same.rs"), time("src/other.rs") > old), (old, true));
        assert_eq!(fs::read_to_string(copy.join("src/other.rs")).unwrap(), "2");
        assert_eq!(fs::read_to_string(copy.join("was")).unwrap(), "a folder");
        let exists = |name: &str| copy.join(name).exists();
        assert_eq!(["src/gone.rs", "target", "out", ".git"].map(exists), [false; 4]);
    }
}
