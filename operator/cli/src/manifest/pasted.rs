//! Names what pasting leaves in a manifest: tabs, no-break spaces, Markdown fences and templates.
//!
//! All are valid inside strings, so they are reported only after a syntax error or in a key.

use anyhow::{Error, Result, anyhow, ensure};
use serde_json::Value;

use super::yaml;

const NO_BREAK_SPACES: [char; 3] = ['\u{a0}', '\u{2007}', '\u{202f}'];
const NO_BREAK_ADVICE: &str = "has a no-break space. Replace it with an ordinary space.";
/// The parser may notice a mistake only a few lines later.
const NEARBY_LINES: usize = 3;

/// Adds the likely cause to a syntax error in `text`.
pub(super) fn explain(text: &str, error: &yaml::Error) -> Error {
    let lines: Vec<(usize, &str)> = (1..).zip(text.lines()).collect();
    let nearby = lines.iter().take(error.line).rev().take(NEARBY_LINES);
    // Such indentation changes the nesting, so the error can be anywhere.
    let misindented = lines.iter().filter(|(_, line)| line.starts_with(NO_BREAK_SPACES));
    match nearby.chain(misindented).find_map(|(number, line)| Some((number, mistake(line)?))) {
        Some((number, advice)) => anyhow!("{error}. Line {number} {advice}"),
        None => anyhow!("{error}"),
    }
}

fn mistake(line: &str) -> Option<&'static str> {
    let content = line.trim_start_matches([' ', '-']);
    if content.starts_with("```") || content.starts_with("~~~") {
        Some("is a Markdown fence. Keep only the text between the fences.")
    } else if line.contains("{{") {
        Some("looks like a template. Render it first, for example with `helm template`.")
    } else if content.starts_with('\t') {
        Some("is indented with a tab. Use spaces.")
    } else {
        line.contains(NO_BREAK_SPACES).then_some(NO_BREAK_ADVICE)
    }
}

/// A no-break space in the indentation or after a colon is often valid YAML, in which it is part of a key.
pub(super) fn check_keys(value: &Value) -> Result<()> {
    for (key, field) in value.as_object().into_iter().flatten() {
        ensure!(!key.contains(NO_BREAK_SPACES), "the key {key:?} {NO_BREAK_ADVICE}");
        check_keys(field)?;
    }
    for item in value.as_array().into_iter().flatten() {
        check_keys(item)?;
    }
    Ok(())
}
