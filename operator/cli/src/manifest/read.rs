//! Finds manifest files, decodes their text and splits them into documents.

use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_yaml::Value as Yaml;

use super::pasted;
use crate::util::input;

/// Replaces each directory with the manifests directly in it.
pub(super) fn files(paths: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in paths {
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let entries = path.read_dir().with_context(|| format!("cannot read {}", path.display()))?;
        let mut found = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
        found.retain(|file| {
            file.extension().is_some_and(|end| end == "yaml" || end == "yml" || end == "json")
        });
        found.sort();
        files.extend(found);
    }
    Ok(files)
}

pub(super) fn text(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    input::open(path)?.read_to_end(&mut bytes)?;
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>()).ok()
    };
    let text = match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes).ok(),
    };
    // Concatenated files have a byte order mark at the start of each.
    let text = text.context("it is not UTF-8 or UTF-16 text")?;
    Ok(text.split_inclusive('\n').map(|line| line.trim_start_matches('\u{feff}')).collect())
}

/// The documents whose `apiVersion` and `kind` satisfy `is_relevant`, including those in a `List`.
pub(super) fn documents(text: &str, is_relevant: fn(&str, &str) -> bool) -> Result<Vec<serde_json::Value>> {
    let mut relevant = Vec::new();
    for mut document in parse(text)? {
        document.apply_merge()?;
        let is_list = document["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
        let items = if is_list { document["items"].as_sequence() } else { None };
        for item in items.map_or(std::slice::from_ref(&document), Vec::as_slice) {
            let field = |name: &str| item[name].as_str().unwrap_or_default();
            if is_relevant(field("apiVersion"), field("kind")) {
                let object = serde_json::to_value(item)?;
                pasted::check_keys(&object)?;
                relevant.push(object);
            }
        }
    }
    Ok(relevant)
}

/// Tries JSON first, because the YAML parser rejects its surrogate pairs and concatenated objects.
fn parse(text: &str) -> Result<Vec<Yaml>> {
    let json: Result<Vec<Yaml>, _> = serde_json::Deserializer::from_str(text).into_iter::<Yaml>().collect();
    if let Ok(documents) = json {
        return Ok(documents);
    }
    let yaml: Result<Vec<Yaml>, _> =
        serde_yaml::Deserializer::from_str(text).map(Yaml::deserialize).collect();
    yaml.map_err(|error| pasted::explain(text, &error))
}
