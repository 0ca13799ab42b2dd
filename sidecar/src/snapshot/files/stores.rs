//! Recognizes the files that can differ between replicas although their data is equal. No I/O.
//!
//! These stores write timestamps or random IDs, or compact in the background, and only their own code can read them.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

/// How much of a file [`of_file`] needs.
pub(super) const HEAD_BYTES: u64 = 32;

/// The offset and the bytes that identify a file of each store.
const FILES: [(usize, &[u8], &str); 7] = [
    (0, b"H:2,", "H2"),
    (0, b"REDIS00", "Redis"),
    (0, b"redb\x1a\x0a", "redb"),
    (8, b"DUCK", "DuckDB"),
    (16, &0xBEEF_C0DE_u32.to_ne_bytes(), "LMDB"),
    (24, &0xBEEF_C0DE_u32.to_ne_bytes(), "LMDB"),
    (16, &0xED0C_DAED_u32.to_ne_bytes(), "bbolt"),
];

/// The beginnings of names that each store's directory has.
const FOLDERS: [(&[&str], &str); 7] = [
    (&["KEYREGISTRY", "MANIFEST"], "Badger"),
    (&["CURRENT", "MANIFEST-"], "LevelDB or RocksDB"),
    (&["marker.manifest.", "MANIFEST-"], "Pebble"),
    (&["service.properties", "seg0"], "Derby"),
    (&["PG_VERSION"], "PostgreSQL"),
    (&["WiredTiger"], "WiredTiger"),
    (&["segments_", "write.lock"], "Lucene"),
];

/// Chroma's database, which has random IDs and timestamps. Each collection's index is in a directory beside it.
pub(super) const CHROMA: &str = "chroma.sqlite3";
const CHROMA_INDEX: [&str; 5] =
    ["data_level0.bin", "header.bin", "index_metadata.pickle", "length.bin", "link_lists.bin"];

/// What stores add to a database's name for its write-ahead log, journal or lock.
const COMPANIONS: [&str; 5] = ["-wal", "-shm", "-journal", "-lock", ".wal"];
/// Names that hold process IDs and lock tables, and H2's error log.
const AUXILIARY: [&str; 5] = [".pid", ".lock", "lock.mdb", ".lock.db", ".trace.db"];

pub(super) fn of_file(head: &[u8]) -> Option<&'static str> {
    let has = |offset: usize, magic| head.get(offset..).is_some_and(|rest| rest.starts_with(magic));
    FILES.into_iter().find(|(offset, magic, _)| has(*offset, magic)).map(|(.., store)| store)
}

pub(super) fn of_folder(names: &[OsString]) -> Option<&'static str> {
    let has = |start: &&str| names.iter().any(|name| name.as_bytes().starts_with(start.as_bytes()));
    FOLDERS.into_iter().find(|(starts, _)| starts.iter().all(has)).map(|(_, store)| store)
}

/// Whether the directory `name` with these entries is a table of LanceDB, or its catalog.
pub(super) fn is_lance(name: &OsStr, names: &[OsString]) -> bool {
    (name.as_bytes().ends_with(b".lance") || name == "__manifest")
        && names.iter().any(|name| name == "_versions")
}

/// Whether a directory with these entries is one of Chroma's indexes. Its `siblings` are sorted.
pub(super) fn is_chroma_index(names: &[OsString], siblings: &[OsString]) -> bool {
    exists(CHROMA.as_bytes(), siblings)
        && names.iter().all(|name| CHROMA_INDEX.iter().any(|known| name == known))
}

/// The one of the sorted `siblings` whose write-ahead log would have this name.
pub(super) fn owner_of_log<'a>(name: &'a OsStr, siblings: &[OsString]) -> Option<&'a OsStr> {
    let name = name.as_bytes();
    let owner = name.strip_suffix(b"-wal").or(name.strip_suffix(b".wal"))?;
    exists(owner, siblings).then(|| OsStr::from_bytes(owner))
}

/// Whether a file holds no data of its own. `siblings` are sorted.
pub(super) fn is_auxiliary(name: &OsStr, siblings: &[OsString]) -> bool {
    let name = name.as_bytes();
    AUXILIARY.iter().any(|end| name.ends_with(end.as_bytes()))
        || COMPANIONS
            .iter()
            .any(|end| name.strip_suffix(end.as_bytes()).is_some_and(|owner| exists(owner, siblings)))
}

fn exists(name: &[u8], siblings: &[OsString]) -> bool {
    siblings.binary_search_by(|other| other.as_bytes().cmp(name)).is_ok()
}
