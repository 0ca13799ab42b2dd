//! Lists the hooks' source files, so that the sidecar embeds all of them.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

const SCRIPTS: &[&str] = &["py", "js", "cjs", "mjs"];

fn main() -> io::Result<()> {
    let mut scripts = Vec::new();
    for language in ["node", "python"] {
        list(Path::new(&format!("hooks/{language}/src")), Path::new(language), SCRIPTS, &mut scripts)?;
    }
    write("hook_files.rs", scripts)?;
    let mut java = Vec::new();
    list(Path::new("hooks/java/src/main"), Path::new(""), &["java", "MF"], &mut java)?;
    write("java_hook_files.rs", java)
}

/// Adds a tuple expression for each file in `directory` that has one of the `extensions`: its path below `installed`,
/// and its content.
fn list(
    directory: &Path,
    installed: &Path,
    extensions: &[&str],
    entries: &mut Vec<String>,
) -> io::Result<()> {
    println!("cargo::rerun-if-changed={}", directory.display());
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        let installed = installed.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            list(&path, &installed, extensions, entries)?;
        } else if path.extension().is_some_and(|found| extensions.iter().any(|wanted| found == *wanted)) {
            entries.push(format!("({:?}, {:?})", installed.to_string_lossy(), fs::read_to_string(path)?));
        }
    }
    Ok(())
}

fn write(name: &str, mut entries: Vec<String>) -> io::Result<()> {
    entries.sort();
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?);
    fs::write(out.join(name), format!("&[{}]", entries.join(",")))
}
