//! `code.json` in the state directory: the code that applied each class's commands.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::version::Version;
use crate::dev::options::OnCodeChange;
use crate::dev::state::write;
use crate::util::input::read_json;

const FILE: &str = "code.json";
const FORMAT: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    format: u32,
    /// The ID of the log that `classes` describe.
    id: String,
    /// The remembered answer. It outlives a reset.
    pub(super) on_change: OnCodeChange,
    pub(super) classes: BTreeMap<String, Applied>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Applied {
    pub(super) version: Version,
    pub(super) commands: Commands,
    /// The revision under which that code runs, in a class with handovers.
    pub(super) revision: Option<u64>,
    /// The highest revision of any class at that time. If a higher one has started since, it may be the active one.
    pub(super) last_revision: u64,
}

/// What a class has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Commands {
    None,
    /// A snapshot of the application's state covers them all.
    Saved,
    /// The next start may deliver some again.
    Unsaved,
}

impl Record {
    /// A new log has no classes in it, and neither has one of 0.7.0.
    pub(super) fn read(root: &Path, id: &str) -> Result<Self> {
        let path = root.join(FILE);
        let mut record =
            Self { format: FORMAT, id: id.into(), on_change: OnCodeChange::Ask, classes: BTreeMap::new() };
        if let Some(stored) = read_json::<Self>(&path)? {
            ensure!(stored.format == FORMAT, "another version of decree wrote {}", path.display());
            record.on_change = stored.on_change;
            if stored.id == id {
                record.classes = stored.classes;
            }
        }
        Ok(record)
    }

    pub(super) fn save(&self, root: &Path) -> Result<()> {
        // After a power loss, an earlier record could let other code replay the log.
        let written = write(root, FILE, self).and_then(|()| Ok(File::open(root)?.sync_all()?));
        written.with_context(|| format!("cannot write {FILE}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const FIXTURE: &str = r#"{"format":1,"id":"dev-0a1b2c3d","onChange":"reset","classes":{"app":{
        "version":{"command":"c0","files":{"app.py":"f0"}},"commands":"saved","revision":2,"lastRevision":3}}}"#;

    #[test]
    fn format_1_opens_whole_and_only_its_answer_applies_to_another_log() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join(FILE), FIXTURE).unwrap();
        let record = Record::read(root.path(), "dev-0a1b2c3d").unwrap();
        assert_eq!(json!(record), serde_json::from_str::<Value>(FIXTURE).unwrap());
        let other = Record::read(root.path(), "dev-ffffffff").unwrap();
        assert_eq!((other.on_change, other.classes.len()), (OnCodeChange::Reset, 0));
    }
}
