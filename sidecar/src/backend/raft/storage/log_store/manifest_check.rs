//! Verifies each keyspace's list of tables before fjall opens it.
//!
//! fjall stores a checksum of that list, but never reads it. With a wrong list, it could delete tables or prefer outdated rows.
//!
//! ```text
//!   current   version u64 · XXH3 of the file `v<version>` u128 · 0     little endian
//! ```

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use xxhash_rust::xxh3::xxh3_128;

use super::error::Error;

/// Fails with proof of damage if a list differs from its checksum, or is missing.
pub(super) fn verify(store: &Path) -> Result<(), Error> {
    for keyspace in fs::read_dir(store.join("keyspaces")).map_err(Error::io("open"))? {
        let path = keyspace.map_err(Error::io("open"))?.path();
        if !is_intact(&path).map_err(Error::io("open"))? {
            return Err(Error::damage(format!("the list of tables in {} is damaged", path.display())));
        }
    }
    Ok(())
}

fn is_intact(keyspace: &Path) -> io::Result<bool> {
    // fjall discards a keyspace whose creation was interrupted.
    let Some(current) = read(&keyspace.join("current"))? else { return Ok(true) };
    let Some((version, rest)) = current.split_first_chunk() else { return Ok(false) };
    let list = read(&keyspace.join(format!("v{}", u64::from_le_bytes(*version))))?;
    Ok(list.is_some_and(|list| rest.starts_with(&xxh3_128(&list).to_le_bytes())))
}

fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        read => read.map(Some),
    }
}
