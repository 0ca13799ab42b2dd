//! The table in which the hook marks the commands whose connections it has refused. See [`decree_wire::hook`].

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use decree_wire::position::Position;

const SLOTS: u64 = 4096;
const SLOT_BYTES: u64 = 24;

pub(crate) fn is_marked(table: &Path, command: Position) -> bool {
    let mark = format!("{command}\n");
    let mut found = vec![0; mark.len()];
    let read =
        File::open(table).and_then(|file| file.read_exact_at(&mut found, command.0 % SLOTS * SLOT_BYTES));
    read.is_ok() && found == mark.as_bytes()
}

/// Creates or empties the table. The application may have it open.
pub(crate) fn clear(table: &Path) -> io::Result<()> {
    File::create(table).map(drop)
}
