//! Writes the directory without overwriting a file.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::manifest::{KUSTOMIZATION_FILES, Object, dialect};

/// Writes nothing if any of the files exists.
pub(super) fn write(directory: &Path, files: &[(&str, Vec<Object>)]) -> Result<()> {
    // Kustomize refuses a directory with two kustomizations.
    for name in files.iter().map(|(name, _)| *name).chain(KUSTOMIZATION_FILES) {
        let path = directory.join(name);
        ensure!(path.symlink_metadata().is_err(), "{} already exists. Choose another --dir.", path.display());
    }
    std::fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    for (name, objects) in files {
        let documents =
            objects.iter().map(|object| dialect::to_yaml(&object.value)).collect::<Result<Vec<_>>>()?;
        let path = directory.join(name);
        let written =
            File::create_new(&path).and_then(|mut file| file.write_all(documents.join("---\n").as_bytes()));
        written.with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}
