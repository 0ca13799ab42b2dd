//! Finds manifest files, decodes their text and splits them into documents.

use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::Value;

use super::{pasted, yaml};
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

/// The documents in YAML or JSON text. A `List` is replaced with its items.
pub(super) fn documents(text: &str) -> Result<Vec<Value>> {
    let mut documents = Vec::new();
    for mut document in parse(text)? {
        let is_list = document["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
        match document.get_mut("items") {
            Some(Value::Array(items)) if is_list => documents.append(items),
            _ => documents.push(document),
        }
    }
    Ok(documents)
}

/// Tries JSON first, because concatenated objects are not YAML.
fn parse(text: &str) -> Result<Vec<Value>> {
    let json: Result<Vec<Value>, _> = serde_json::Deserializer::from_str(text).into_iter().collect();
    match json {
        Ok(mut documents) => {
            for document in &mut documents {
                make_whole_floats_integers(document);
            }
            Ok(documents)
        }
        Err(_) => yaml::documents(text).map_err(|error| pasted::explain(text, &error)),
    }
}

fn make_whole_floats_integers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(make_whole_floats_integers),
        Value::Object(fields) => fields.values_mut().for_each(make_whole_floats_integers),
        Value::Number(number) if number.is_f64() => {
            *value = yaml::number(number.as_f64().unwrap_or_default())
        }
        _ => {}
    }
}
