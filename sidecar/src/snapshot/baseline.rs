//! The snapshot that was stored or restored ahead of a handover. Its pause handles only what has changed since.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;

use super::manifest::Blocks;
use super::staging::Staging;
use super::volume::version::KnownFiles;

#[derive(Clone, Debug)]
pub(crate) struct Baseline {
    pub(crate) blocks: Blocks,
    /// Has the index, which thus needs no download, and outlives the snapshot.
    pub(crate) staging: Staging,
}

impl Baseline {
    /// Gives another staging directory the index.
    pub(crate) fn linked_into(&self, staging: Staging) -> io::Result<Self> {
        let name = &self.blocks.index.name;
        fs::hard_link(self.staging.path(name), staging.path(name))?;
        Ok(Self { blocks: self.blocks.clone(), staging })
    }
}

/// What a frozen copy has in common with its baseline.
#[derive(Debug)]
pub(crate) struct Common {
    pub(crate) baseline: Baseline,
    pub(crate) files: BTreeMap<PathBuf, CommonBlocks>,
}

#[derive(Debug)]
pub(crate) struct CommonBlocks {
    /// For each block of the file, whether it holds more than zeros and is the same as in the baseline.
    pub(crate) is_common: Vec<bool>,
    /// What those blocks add to the file's fingerprint.
    pub(crate) fingerprint: u128,
}

/// The files of a volume that were restored from a baseline.
#[derive(Debug)]
pub(crate) struct Prefetched {
    pub(crate) baseline: Baseline,
    pub(crate) files: KnownFiles,
}
