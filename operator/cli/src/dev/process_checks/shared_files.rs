//! Finds data files that several copies write, such as a SQLite database in the project's folder.
//!
//! Every copy applies each command to such a file, and so does every replay. A file counts only once it has changed, so
//! the copies may share reference data.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::open_files::OpenFiles;
use crate::dev::state;
use crate::util::output::escape;

/// The extensions of databases that a framework may open only during a request, as Django does.
const DATABASE_EXTENSIONS: [&str; 3] = ["db", "sqlite", "sqlite3"];
/// The extensions of JSON Lines files, which hold either records or a log.
const LINES_EXTENSIONS: [&str; 2] = ["jsonl", "ndjson"];
/// Words in the names of files that are open like a database, but hold no state.
const STATELESS_WORDS: [&str; 6] = ["lck", "lock", "log", "pid", "shm", "tmp"];
const SKIPPED_DIRECTORIES: [&str; 5] = ["__pycache__", "node_modules", "site-packages", "target", "venv"];
/// Limit on the entries that one search of the project reads. It reads the shallowest first.
const MAX_ENTRIES: usize = 2000;

#[derive(Debug)]
pub(super) struct SharedFiles {
    /// Earlier changes belong to the start-up.
    pub(super) since: SystemTime,
    /// The directory to search for files that no copy keeps open.
    pub(super) project: Option<PathBuf>,
    pub(super) allowed: Vec<PathBuf>,
}

impl SharedFiles {
    /// `foreign` files belong to another program of this run.
    pub(super) fn find(&self, copies: &[OpenFiles], foreign: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
        let mut holders: BTreeMap<PathBuf, usize> = BTreeMap::new();
        for copy in copies {
            let appended = copy.outputs.iter().filter(|file| may_be_log(file));
            let files = copy.data_files.iter().chain(&copy.databases).chain(appended);
            for file in files.map(|file| main_file(file)).collect::<BTreeSet<_>>() {
                *holders.entry(file).or_default() += 1;
            }
        }
        let held = holders.iter().filter(|(file, count)| **count > 1 && may_hold_state(file));
        let mut found: BTreeSet<PathBuf> = held.map(|(file, _)| file.clone()).collect();
        if let Some(project) = self.project.as_deref().filter(|_| copies.len() > 1) {
            let is_private = |file: &Path| {
                let name = file.strip_prefix(project).unwrap_or(file).to_string_lossy();
                let names_copy = |copy: &OpenFiles| {
                    name.contains(&copy.target.name) || name.contains(&copy.target.port.to_string())
                };
                holders.get(file) == Some(&1) || foreign.contains(file) || copies.iter().any(names_copy)
            };
            let is_data = |file: &Path| is_database(file) || may_be_log(file) && may_hold_state(file);
            found.extend(files_in(project).into_iter().filter(|file| is_data(file) && !is_private(file)));
        }
        found.into_iter().filter(|file| !is_allowed(file, &self.allowed) && self.has_changed(file)).collect()
    }

    fn has_changed(&self, file: &Path) -> bool {
        let mut write_ahead_log = file.as_os_str().to_owned();
        write_ahead_log.push("-wal");
        // A reader creates an empty write-ahead log.
        [file, Path::new(&write_ahead_log)].into_iter().filter_map(|file| file.metadata().ok()).any(|file| {
            file.is_file() && file.len() > 0 && file.modified().is_ok_and(|time| time > self.since)
        })
    }
}

pub(super) fn is_allowed(file: &Path, allowed: &[PathBuf]) -> bool {
    // The file may have been deleted since it was reported.
    let resolve = |path: &PathBuf| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
    allowed.iter().filter_map(resolve).any(|path| file.starts_with(path))
}

pub(super) fn explain(file: &Path) -> String {
    let path = file.to_string_lossy();
    let quoted = shlex::try_quote(&path).unwrap_or_default();
    format!(
        "the copies share {}, so each command changes it once for every copy and every replay. Keep that file in \
         {{dir}} or $DECREE_DIR, and run decree dev again with --reset. If it holds none of the application's state, pass \
         --allow-shared {}",
        escape(&path),
        escape(&quoted)
    )
}

/// The warning about a file that [may be a log](may_be_log).
pub(super) fn explain_possible_log(file: &Path) -> String {
    let path = file.to_string_lossy();
    let quoted = shlex::try_quote(&path).unwrap_or_default();
    format!(
        "{} has changed, and is outside {{dir}}. If the copies store records in it, each command adds them once for \
         every copy and every replay, so keep it in {{dir}} or $DECREE_DIR. If it is only a log, pass --allow-shared {}",
        escape(&path),
        escape(&quoted)
    )
}

/// Whether sharing the file may be harmless, so that it forbids no replay.
pub(super) fn may_be_log(file: &Path) -> bool {
    file.extension().is_some_and(|found| LINES_EXTENSIONS.iter().any(|known| found == *known))
}

/// Whether a directory has a file with content, other than logs and locks.
pub(super) fn holds_data(directory: &Path) -> bool {
    let has_content = |file: &Path| file.metadata().is_ok_and(|file| file.len() > 0);
    files_in(directory).iter().any(|file| may_hold_state(file) && has_content(file))
}

/// The database to which a journal of SQLite belongs, or else the file itself.
fn main_file(file: &Path) -> PathBuf {
    let database = file.to_str().and_then(|path| path.strip_suffix("-wal").or(path.strip_suffix("-journal")));
    database.map_or(file, Path::new).to_owned()
}

fn may_hold_state(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    let mut words = name.split(|character: char| !character.is_ascii_alphanumeric());
    let is_among_logs =
        file.parent().is_some_and(|parent| parent.ends_with("log") || parent.ends_with("logs"));
    is_database(file) || !is_among_logs && !words.any(|word| STATELESS_WORDS.contains(&word))
}

pub(super) fn is_database(file: &Path) -> bool {
    file.extension().is_some_and(|found| DATABASE_EXTENSIONS.iter().any(|known| found == *known))
}

/// Skips hidden directories, dependencies and the state directories of `decree dev`, and follows no link.
pub(super) fn files_in(root: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut directories = VecDeque::from([root.to_owned()]);
    let mut remaining = MAX_ENTRIES;
    while let Some(directory) = directories.pop_front().filter(|_| remaining > 0) {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten().take(remaining) {
            remaining -= 1;
            let path = entry.path();
            let Ok(kind) = entry.file_type() else { continue };
            if kind.is_file() {
                files.push(path);
            } else if kind.is_dir() && !is_skipped(&path) {
                directories.push_back(path);
            }
        }
    }
    files
}

fn is_skipped(directory: &Path) -> bool {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with('.') || SKIPPED_DIRECTORIES.contains(&&*name) || state::is_state_dir(directory)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::open_files::Target;
    use super::*;

    /// Creates `files` in a project, of which those named `old*` have not changed. Each copy has its list open.
    fn shared(files: &[&str], opened: [&[&str]; 2], allowed: &[&str]) -> Vec<String> {
        let directory = tempfile::tempdir().unwrap();
        let project = directory.path().canonicalize().unwrap();
        let since = SystemTime::now() - Duration::from_secs(3600);
        for name in files {
            let path = project.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, if name.contains("empty") { "" } else { "data" }).unwrap();
            if name.starts_with("old") && !name.ends_with("-wal") {
                fs::File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
            }
        }
        let paths = |names: &[&str]| names.iter().map(|name| project.join(name)).collect::<Vec<_>>();
        let copies = [0, 1].map(|index| OpenFiles {
            target: Target { name: format!("agent-{index}"), port: 20_000 + index, ..Target::default() },
            data_files: paths(opened[usize::from(index)]).into_iter().collect(),
            ..OpenFiles::default()
        });
        let search = SharedFiles { since, project: Some(project.clone()), allowed: paths(allowed) };
        let found = search.find(&copies, &[project.join("upstream.db")].into());
        found.iter().map(|file| file.strip_prefix(&project).unwrap().display().to_string()).collect()
    }

    #[test]
    fn an_open_file_is_shared_once_it_changes_unless_it_holds_no_state() {
        let both =
            ["blocks.h2", "old.h2", "app.lock", "x.log.1", ".hidden/log.db", ".hidden/log.db-shm", "cache/a"];
        let files = [&both[..], &["own.h2"]].concat();
        assert_eq!(shared(&files, [&files, &both], &["cache"]), [".hidden/log.db", "blocks.h2"]);
    }

    #[test]
    fn a_write_ahead_log_counts_for_its_database_once_it_has_content() {
        let files = ["old.db", "old.db-wal", "old-empty.db", "old-empty.db-wal"];
        assert_eq!(shared(&files, [&files, &files], &[]), ["old.db"]);
    }

    #[test]
    fn a_closed_database_in_the_project_is_shared_unless_it_belongs_to_one_program() {
        let files = [
            "db.sqlite3",
            "instance/app.db",
            "old.db",
            "agent-1.db",
            "20000/a.db",
            "own.db",
            "upstream.db",
            "node_modules/a.db",
            "state/decree.json",
            "state/a.db",
        ];
        assert_eq!(shared(&files, [&["own.db"], &[]], &[]), ["db.sqlite3", "instance/app.db"]);
    }

    #[test]
    fn the_advised_flag_can_be_pasted() {
        assert!(explain(Path::new("/my shop/a;b.db")).ends_with("--allow-shared '/my shop/a;b.db'"));
    }

    #[test]
    fn changed_json_lines_are_shared_unless_their_name_shows_a_log() {
        let files = [
            "orders.jsonl",
            "old.jsonl",
            "app.log.jsonl",
            "logs/app.ndjson",
            "agent-0.jsonl",
            "package.json",
        ];
        assert_eq!(shared(&files, [&[], &[]], &[]), ["orders.jsonl"]);
    }

    #[test]
    fn logs_and_empty_files_are_no_data() {
        let directory = tempfile::tempdir().unwrap();
        for (name, content, expected) in
            [("app.log", "a", false), ("app.db", "", false), ("app.db", "a", true)]
        {
            fs::write(directory.path().join(name), content).unwrap();
            assert_eq!(holds_data(directory.path()), expected, "{name}");
        }
    }
}
