//! Flips bits in stored files, and copies a member's state as a backup does.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// All files below `folder`, sorted.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> =
        paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    files.sort();
    files
}

/// The length of a file without the zeros that were preallocated at its end.
pub(crate) fn written(file: &Path) -> u64 {
    fs::read(file).unwrap().iter().rposition(|byte| *byte != 0).map_or(0, |at| at as u64 + 1)
}

pub(crate) fn flip(file: &Path, at: u64) {
    let file = OpenOptions::new().read(true).write(true).open(file).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 4], at).unwrap();
}

/// Damages the write-ahead journal of the Raft store in `log`, so that the store cannot be opened.
pub(crate) fn damage_journal(log: &Path) {
    let journal = log.join("store/0.jnl");
    // Offsets 5 to 12 of a batch have no checksum. Overwriting more than that always hits one.
    let middle = written(&journal) / 2;
    for at in middle..middle + 16 {
        flip(&journal, at);
    }
}

/// The table files with the entries of the Raft store in `log`, oldest first.
pub(crate) fn tables(log: &Path) -> Vec<PathBuf> {
    files(&log.join("store/keyspaces/1/tables"))
}

pub(crate) fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Bytes that do not compress, so that they fill tables.
pub(crate) fn noise(seed: u64, size: usize) -> bytes::Bytes {
    let mut random = crate::replica::counter::Rng::new(seed);
    (0..size).map(|_| u8::try_from(random.below(256)).unwrap()).collect()
}
