//! Finds the shared libraries that a runtime's native modules load.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

/// The libraries that the shared objects among `files` need, other than those below `bundled`.
pub(super) fn needed_by(files: &BTreeSet<PathBuf>, bundled: &Path) -> Result<Vec<PathBuf>> {
    let modules = files.iter().filter(|file| file.extension().is_some_and(|end| end == "so"));
    let listed = String::from_utf8(Command::new("ldd").args(modules).output().context("run ldd")?.stdout)?;
    let libraries =
        listed.lines().filter_map(|line| Some(Path::new(line.split_once(" => ")?.1.split_once(" (")?.0)));
    Ok(libraries.filter(|library| !library.starts_with(bundled)).map(Path::to_owned).collect())
}
