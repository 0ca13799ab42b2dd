//! Finds files that the commands of several copies write, from the lists that their hooks keep.
//!
//! Such a file is open only for a moment, and can have any name, so [`super::shared_files`] does not see it. Each copy
//! has its own `{dir}`, so a path that two copies list is outside both.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use decree_wire::shown::{truncate, with_wildcards};

const MAX_LIST_BYTES: u64 = 1 << 20;

/// The files that exist and are in several of the `lists`, each with the route of a command that wrote it.
pub(super) fn find(lists: &[PathBuf]) -> BTreeMap<PathBuf, String> {
    let mut seen = BTreeMap::new();
    let mut shared = BTreeMap::new();
    for (file, route) in lists.iter().filter_map(|list| read(list)).flatten() {
        if let Some(earlier) = seen.insert(file.clone(), route) {
            shared.entry(file).or_insert(earlier);
        }
    }
    shared
}

/// Each line is `METHOD PATH ABSOLUTE_FILE`. A copy that has restarted lists a file again.
fn read(list: &Path) -> Option<BTreeMap<PathBuf, String>> {
    let mut bytes = Vec::new();
    File::open(list).ok()?.take(MAX_LIST_BYTES).read_to_end(&mut bytes).ok()?;
    let parse = |line: &str| {
        let mut fields = line.strip_suffix('\n')?.splitn(3, ' ');
        let route = format!("{} {}", fields.next()?, truncate(&with_wildcards(fields.next()?)));
        Some((Path::new(fields.next()?).canonicalize().ok()?, route))
    };
    Some(String::from_utf8_lossy(&bytes).split_inclusive('\n').filter_map(parse).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_is_shared_if_two_copies_list_it_and_it_still_exists() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        for name in ["my session.json", "own.json"] {
            fs::write(root.join(name), "{}").unwrap();
        }
        let list = |name: &str, files: &[&str]| {
            let lines: String =
                files.iter().map(|file| format!("POST /chats/7 {}/{file}\n", root.display())).collect();
            fs::write(root.join(name), lines).unwrap();
            root.join(name)
        };
        let lists = [
            list("0", &["own.json", "my session.json", "deleted", "own.json"]),
            list("1", &["./my session.json", "deleted"]),
            root.join("missing"),
        ];
        assert_eq!(find(&lists), [(root.join("my session.json"), "POST /chats/*".into())].into());
    }
}
