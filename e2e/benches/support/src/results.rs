//! The results file, which has one line of JSON for each comparison.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::ratio::Ratios;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Quantity {
    /// Operations per second.
    Rate,
    /// Seconds.
    Time,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub(crate) work: String,
    pub(crate) baseline: String,
    pub(crate) quantity: Quantity,
    pub(crate) ratios: Ratios,
}

pub fn read(path: &Path) -> Result<Vec<Record>> {
    let text = fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
    let records: Result<_, _> = serde_json::Deserializer::from_str(&text).into_iter().collect();
    records.with_context(|| format!("parse {}", path.display()))
}

/// Replaces the record of the same work, or appends this one.
pub(crate) fn save(path: &Path, record: Record) -> Result<()> {
    let mut records = if path.exists() { read(path)? } else { Vec::new() };
    match records.iter_mut().find(|stored| stored.work == record.work) {
        Some(stored) => *stored = record,
        None => records.push(record),
    }
    let mut text = String::new();
    for record in &records {
        text += &serde_json::to_string(record)?;
        text.push('\n');
    }
    fs::write(path, text).with_context(|| format!("write {}", path.display()))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn record(work: &str, ratios: &[f64]) -> Record {
        let ratios = ratios.to_vec().try_into().unwrap();
        Record { work: work.into(), baseline: "etcd".into(), quantity: Quantity::Rate, ratios }
    }

    #[test]
    fn measuring_again_replaces_a_record_in_place() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("results.jsonl");
        for (work, ratio) in [("write", 0.5), ("read", 1.0), ("write", 0.75)] {
            save(&path, record(work, &[ratio])).unwrap();
        }
        assert_eq!(read(&path).unwrap(), [record("write", &[0.75]), record("read", &[1.0])]);
    }

    #[test]
    fn an_invalid_file_is_not_overwritten() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let invalid = r#"{"work":"read","baseline":"etcd","quantity":"rate","ratios":[]}"#;
        fs::write(&file, invalid).unwrap();
        assert!(save(file.path(), record("write", &[1.0])).is_err());
        assert_eq!(fs::read_to_string(&file).unwrap(), invalid);
    }
}
