//! The hashes of a command and of the files that it can load.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::search;
use crate::dev::program::Program;
use crate::dev::writable::Writable;
use crate::util::output::escape;

/// A larger file, such as a model, is compared by its size and modification time.
const MAX_HASHED_BYTES: u64 = 256 << 20;
const MAX_NAMED_CHANGES: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::dev) struct Version {
    /// Only a hash, because a command may contain a secret.
    command: String,
    /// By path. Those in the project are relative, so that it can move.
    files: BTreeMap<String, String>,
}

impl Version {
    /// Hashes what is on disk now. Of the `excluded` paths, only sources count.
    pub(super) async fn of(program: &Program, excluded: &[PathBuf]) -> Result<Self> {
        let project = std::env::current_dir()?;
        let writable = Writable::of_project(&project, excluded)?;
        let command: Vec<_> = program.0.iter().map(|word| word.to_string_lossy().into_owned()).collect();
        let read = move || {
            let entry = |file: &PathBuf| {
                let name = file.strip_prefix(&project).unwrap_or(file).to_string_lossy().into_owned();
                Some((name, hash(file)?))
            };
            let files = search::find(&project, &command, &writable).iter().filter_map(entry).collect();
            Self { command: format!("{:x}", Sha256::digest(command.join("\0"))), files }
        };
        Ok(tokio::task::spawn_blocking(read).await?)
    }

    /// Names what differs, such as "the command, app.py". `None` if nothing does.
    pub(super) fn changes_since(&self, earlier: &Self) -> Option<String> {
        let names: BTreeSet<_> = self.files.keys().chain(earlier.files.keys()).collect();
        let files = names.into_iter().filter(|name| self.files.get(*name) != earlier.files.get(*name));
        let mut changes = Vec::from_iter((self.command != earlier.command).then(|| "the command".to_owned()));
        changes.extend(files.map(|name| escape(name)));
        if changes.len() > MAX_NAMED_CHANGES {
            let rest = changes.split_off(MAX_NAMED_CHANGES);
            changes.push(format!("and {} more", rest.len()));
        }
        (!changes.is_empty()).then(|| changes.join(", "))
    }
}

/// `None` if the application could not read the file either.
fn hash(file: &Path) -> Option<String> {
    let metadata = file.metadata().ok().filter(std::fs::Metadata::is_file)?;
    if metadata.len() > MAX_HASHED_BYTES {
        let modified = metadata.modified().ok()?.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        return Some(format!("{} bytes at {}", metadata.len(), modified.as_nanos()));
    }
    let mut hasher = Sha256::new();
    std::io::copy(&mut File::open(file).ok()?, &mut hasher).ok()?;
    Some(format!("{:x}", hasher.finalize()))
}
