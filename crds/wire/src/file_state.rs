//! The result of a state check on the snapshot volume, as the [`StateHash`](crate::comparison::StateHash) carries it.
//!
//! The hash of all files comes first. A short hash of each file and table follows, so that whoever compares two results
//! can name what differs:
//!
//! ```text
//!   9f2c…e1 shop.db#orders=5d1e07aa shop.db#sqlite_schema=0b44c2f1 uploads/=77a0e3d9
//! ```

use std::collections::BTreeSet;
use std::fmt;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use crate::digest_ignore::is_pointer;
use crate::shown::truncate;

/// The value of `app.stateCheck.path` that selects the files of `snapshot.volume`.
pub const VOLUME: &str = "volume";

/// Whether files are checked under load if only their interval is configured.
pub fn implies_under_load(every_ms: u64) -> bool {
    every_ms == 1000
}

/// Why `path` cannot be an entry of `snapshot.volume.exclude`, as words that follow it.
pub fn exclusion_error(path: &str) -> Option<&'static str> {
    let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
    if !path.starts_with('/') {
        Some("must begin with /, which is the volume's root, as in /logs or /*.log")
    } else if !is_pointer(path) {
        Some("must have ~0 in place of ~")
    } else if matches!(names.as_slice(), [] | ["*"]) {
        Some("must not match the whole volume")
    } else if names.iter().any(|name| matches!(*name, "." | "..")) {
        Some("must not have the segment . or ..")
    } else if names.iter().any(|name| name.matches('*').count() > 1) {
        Some("must have at most one * in each segment")
    } else {
        None
    }
}

/// Further parts are covered only by the hash of all files, so that a heartbeat stays small.
const MAX_BYTES: usize = 4096;
const MAX_DESCRIBED_PARTS: usize = 3;
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'#').add(b'=');

/// A file, a directory with many files, or a table in a SQLite database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Part {
    /// The path within the volume. That of a directory ends with `/`.
    pub file: String,
    /// The table's name.
    pub table: Option<String>,
}

impl Part {
    /// Combines the fields, in their order.
    pub fn new(file: String, table: Option<String>) -> Self {
        Self { file, table }
    }

    /// The entry of `app.stateCheckIgnore` that leaves this part out, or only one `column` of it.
    pub fn pointer(&self, column: Option<&str>) -> String {
        let segments = self.file.split_terminator('/').chain(self.table.as_deref()).chain(column);
        segments.map(|segment| format!("/{}", segment.replace('~', "~0").replace('/', "~1"))).collect()
    }

    fn parse(entry: &str) -> Option<Self> {
        let decode = |text| percent_decode_str(text).decode_utf8_lossy().replace(char::is_control, "?");
        let (name, _) = entry.split_once('=')?;
        Some(match name.split_once('#') {
            Some((file, table)) => Self::new(decode(file), Some(decode(table))),
            None => Self::new(decode(name), None),
        })
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = truncate(&self.file);
        match &self.table {
            Some(table) => write!(f, "table {} in {file}", truncate(table)),
            None if self.file.ends_with('/') => write!(f, "the files in {file}"),
            None => write!(f, "file {file}"),
        }
    }
}

/// Encodes the hash of all files, and as many `parts` as fit.
pub fn encode(total: u128, parts: &[(Part, u32)]) -> String {
    let mut text = format!("{total:032x}");
    for (Part { file, table }, hash) in parts {
        let table = table.as_ref().map(|table| format!("#{}", utf8_percent_encode(table, ESCAPED)));
        let entry =
            format!(" {}{}={hash:08x}", utf8_percent_encode(file, ESCAPED), table.unwrap_or_default());
        if text.len() + entry.len() > MAX_BYTES {
            break;
        }
        text.push_str(&entry);
    }
    text
}

/// The hash of any state check, without its parts.
pub fn total(hash: &str) -> &str {
    hash.split(' ').next().unwrap_or_default()
}

/// The parts that differ among these results, or that only some of them have.
pub fn differing_parts(hashes: &[&str]) -> Vec<Part> {
    let entries: Vec<BTreeSet<&str>> = hashes.iter().map(|hash| hash.split(' ').skip(1).collect()).collect();
    let differing =
        entries.iter().flatten().filter(|entry| entries.iter().any(|other| !other.contains(*entry)));
    let parts: BTreeSet<Part> = differing.filter_map(|entry| Part::parse(entry)).collect();
    parts.into_iter().collect()
}

/// Names the first of the [`differing_parts`] for a message.
pub fn describe(parts: &[Part]) -> String {
    let names: Vec<String> = parts.iter().take(MAX_DESCRIBED_PARTS).map(Part::to_string).collect();
    match parts.len() - names.len() {
        _ if names.is_empty() => "one of many files".into(),
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_and_missing_parts_are_named_whatever_their_characters() {
        let table = Part::new("a b/#=%.db".into(), Some("é/~ #=".into()));
        let same = Part::new("same".into(), None);
        let folder = Part::new("uploads/".into(), None);
        let left = encode(1, &[(table.clone(), 1), (same.clone(), 2), (folder.clone(), 3)]);
        let right = encode(2, &[(table.clone(), 4), (same, 2)]);
        assert_eq!(differing_parts(&[&left, &right]), [table.clone(), folder.clone()]);
        assert_eq!(differing_parts(&[&left, &left]), []);
        assert_eq!(table.pointer(Some("id")), "/a b/#=%.db/é~1~0 #=/id");
        assert_eq!(folder.pointer(None), "/uploads");
        assert_eq!(describe(&[table, folder]), "table é/~ #= in a b/#=%.db, the files in uploads/");
        assert_eq!(total(&right), format!("{:032x}", 2));
    }

    #[test]
    fn a_result_is_bounded() {
        let parts: Vec<_> = (0..10_000).map(|index| (Part::new(format!("file-{index}"), None), 0)).collect();
        let [left, right] = [1, 2].map(|total| encode(total, &parts));
        assert!(left.len() <= MAX_BYTES);
        assert_eq!(describe(&differing_parts(&[&left, &right])), "one of many files");
    }

    #[test]
    fn an_exclusion_names_a_part_of_the_volume() {
        for path in ["/*.log", "/logs/", "/*/cache", "/.cache", "/*~0"] {
            assert_eq!(exclusion_error(path), None, "{path}");
        }
        for path in ["", "logs", "/", "//", "/*", "/*/", "/../a", "/./a", "/**/a.log", "/*~"] {
            assert!(exclusion_error(path).is_some(), "{path}");
        }
    }
}
