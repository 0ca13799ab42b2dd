//! Collects the files that the installed Python needs in an image.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::libraries;

const LOCATE: &str = "import os, sys, sysconfig
print(os.path.realpath(sys.executable), sys.base_prefix, sysconfig.get_path('stdlib'), sep='\\n')";
/// Large folders that no program imports.
const UNUSED: [&str; 6] = ["__pycache__", "ensurepip", "idlelib", "site-packages", "test", "tests"];

/// The `python3` on `PATH`. Its files keep their paths in the image.
#[derive(Debug)]
pub(super) struct Python {
    pub(super) interpreter: PathBuf,
    pub(super) home: String,
    /// The standard library, the packages, and the shared libraries that their extension modules load.
    pub(super) files: BTreeSet<PathBuf>,
}

impl Python {
    pub(super) fn with_packages(packages: &Path) -> Result<Self> {
        let output = Command::new("python3").args(["-c", LOCATE]).output().context("run python3")?;
        ensure!(output.status.success(), "python3: {}", String::from_utf8_lossy(&output.stderr));
        let output = String::from_utf8(output.stdout)?;
        let lines: Result<[&str; 3], _> = output.lines().collect::<Vec<_>>().try_into();
        let [interpreter, home, standard_library] = lines.ok().context("locate Python")?;
        let mut files = BTreeSet::new();
        add_files(Path::new(standard_library), &mut files)?;
        add_files(packages, &mut files)?;
        files.extend(libraries::needed_by(&files, packages)?);
        Ok(Self { interpreter: interpreter.into(), home: home.into(), files })
    }
}

fn add_files(directory: &Path, files: &mut BTreeSet<PathBuf>) -> Result<()> {
    for entry in directory.read_dir().with_context(|| format!("read {}", directory.display()))? {
        let entry = entry?;
        let path = entry.path();
        let name = entry.file_name();
        if path.is_dir() && !UNUSED.iter().any(|unused| name == *unused) {
            add_files(&path, files)?;
        } else if path.is_file() && path.extension().is_none_or(|end| end != "a") {
            files.insert(path);
        }
    }
    Ok(())
}
