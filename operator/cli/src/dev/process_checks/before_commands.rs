//! Finds the shared files that a command could write without the hook noticing, before any command has arrived.
//!
//! A hook sees a command open a file. It sees no write to a file that is already open, and only the Python hook sees what
//! SQLite writes.

use std::collections::BTreeSet;
use std::path::PathBuf;

use decree_wire::hook::Runtime;

use super::open_files::{OpenFiles, Target};
use super::shared_files::{files_in, is_database};
use crate::dev::agent::Agent;
use crate::dev::writable::{self, Writable};

/// Explains why the application must not run, if the project has a database that it could write.
pub(in crate::dev) fn find_database(hook: Option<Runtime>, writable: &Writable) -> Option<String> {
    if hook == Some(Runtime::Python) {
        return None;
    }
    let is_at_risk = |file: &PathBuf| {
        is_database(file)
            && !writable.allows(file)
            && file.metadata().is_ok_and(|file| !file.permissions().readonly())
    };
    let found = files_in(&std::env::current_dir().ok()?).into_iter().find(is_at_risk)?;
    Some(writable::explain_database(&found))
}

/// Explains why the application must not get commands, if it has a shared file open as a database would be.
pub(in crate::dev) fn find_open(agent: &Agent, writable: &Writable) -> Option<String> {
    let opened = OpenFiles::of_copies(vec![Target::of(agent)?]).pop()?;
    let mut guarded = BTreeSet::new();
    for database in &opened.databases {
        let path = database.display();
        guarded
            .extend(["", "-wal", "-shm", "-journal"].map(|suffix| PathBuf::from(format!("{path}{suffix}"))));
    }
    let mut unguarded = opened.data_files.difference(&guarded);
    unguarded.find(|file| file.is_file() && !writable.allows(file)).map(|file| writable::explain_open(file))
}
