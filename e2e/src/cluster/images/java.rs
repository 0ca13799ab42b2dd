//! Uses the installed JDK to build what images need of Java: the hook's jar, and a runtime without a compiler.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::libraries;
use crate::util::command::finish;

const TIMEOUT: Duration = Duration::from_secs(600);

/// Whether the compiler on `PATH` can build the hook.
pub(crate) fn has_jdk() -> bool {
    run("javac", Command::new("javac").args(["--release", "17", "--version"])).is_ok()
}

/// The jar that `sidecar` compiles from its embedded sources.
pub(super) fn hook_jar(sidecar: &Path) -> Result<Vec<u8>> {
    let jar = tempfile::NamedTempFile::new()?;
    run("decree-sidecar java-hook", Command::new(sidecar).arg("java-hook").arg(jar.path()))?;
    Ok(std::fs::read(jar.path())?)
}

/// Creates a runtime with `modules` in `home`. Returns its files and the shared libraries that they load.
pub(super) fn link_runtime(home: &Path, modules: &[&str]) -> Result<BTreeSet<PathBuf>> {
    let mut jlink = Command::new("jlink");
    jlink.args(["--strip-debug", "--no-header-files", "--no-man-pages", "--add-modules", &modules.join(",")]);
    run("jlink", jlink.arg("--output").arg(home))?;
    let mut files = BTreeSet::new();
    add_files(home, &mut files)?;
    files.extend(libraries::needed_by(&files, home)?);
    Ok(files)
}

fn add_files(directory: &Path, files: &mut BTreeSet<PathBuf>) -> Result<()> {
    for entry in directory.read_dir().with_context(|| format!("read {}", directory.display()))? {
        let path = entry?.path();
        if path.is_dir() {
            add_files(&path, files)?;
        } else {
            files.insert(path);
        }
    }
    Ok(())
}

fn run(name: &str, command: &mut Command) -> Result<()> {
    let output = finish(name, command, "", TIMEOUT)?;
    let text = [output.stdout, output.stderr].concat();
    ensure!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&text));
    Ok(())
}
