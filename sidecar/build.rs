//! Lists the hooks' source files, so that the sidecar embeds all of them.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let mut entries = Vec::new();
    for language in ["node", "python"] {
        let source = format!("hooks/{language}/src");
        println!("cargo::rerun-if-changed={source}");
        list(Path::new(&source), Path::new(language), &mut entries)?;
    }
    entries.sort();
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?);
    fs::write(out.join("hook_files.rs"), format!("&[{}]", entries.join(",")))
}

/// Adds a tuple expression for each source file in `directory`: its path below `installed`, and its content.
fn list(directory: &Path, installed: &Path, entries: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        let installed = installed.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            list(&path, &installed, entries)?;
        } else if path
            .extension()
            .is_some_and(|kind| ["py", "js", "cjs", "mjs"].map(AsRef::as_ref).contains(&kind))
        {
            entries.push(format!("({:?}, {:?})", installed.to_string_lossy(), fs::read_to_string(path)?));
        }
    }
    Ok(())
}
