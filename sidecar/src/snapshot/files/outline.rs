//! The files, tables and columns that a hash has covered. No I/O.
//!
//! If a changed volume still has its earlier hash within the earlier outline, the change has only added to it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::schema::Schema;

const MAX_FILES: usize = 32_768;
/// Limit on the tables, indexes and other objects that are kept for all databases together.
pub(super) const MAX_OBJECTS: usize = 16_384;

/// Beyond its limits, and by default, it recognizes nothing as an addition.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Outline {
    /// The hashes of all paths, if they are known.
    files: Option<BTreeSet<u64>>,
    schemas: BTreeMap<PathBuf, Arc<Schema>>,
    objects: usize,
    schema_sum: u32,
    /// What the records of migration tools add to the hash of all files.
    pub(super) migrations_sum: u128,
}

impl Outline {
    pub(super) fn of_empty_volume() -> Self {
        Self { files: Some(BTreeSet::new()), ..Self::default() }
    }

    pub(super) fn add_file(&mut self, path: &Path) {
        self.files.take_if(|files| files.len() == MAX_FILES);
        if let Some(files) = &mut self.files {
            files.insert(key(path));
        }
    }

    pub(super) fn add_schema(&mut self, path: &Path, schema: Arc<Schema>) {
        self.schema_sum = self.schema_sum.wrapping_add(schema.hash as u32);
        self.objects += schema.objects.len().max(1);
        if self.objects <= MAX_OBJECTS {
            self.schemas.insert(path.to_owned(), schema);
        }
    }

    pub(super) fn lacks(&self, path: &Path) -> bool {
        self.files.as_ref().is_some_and(|files| !files.contains(&key(path)))
    }

    pub(super) fn schema(&self, path: &Path) -> Option<&Arc<Schema>> {
        self.schemas.get(path)
    }

    /// A short hash of the schemas of all databases. It is 0 without any.
    pub(crate) fn schema_sum(&self) -> u32 {
        self.schema_sum
    }
}

fn key(path: &Path) -> u64 {
    xxh3_64(path.as_os_str().as_encoded_bytes())
}
