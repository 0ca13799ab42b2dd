//! Printing that tolerates a closed pipe, tables, and escaping of text that comes from users.

use std::io::Write;
use std::path::Path;

use serde::Serialize;

/// The `-o` option.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Output {
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Format::Text, value_name = "FORMAT")]
    output: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    Text,
    Json,
}

impl Output {
    pub(crate) fn is_json(self) -> bool {
        self.output == Format::Json
    }

    /// Prints `value` as one line of JSON, or else prints `text`. Returns `false` if nobody reads the output.
    pub(crate) fn print<T: Serialize>(self, value: &T, text: impl FnOnce(&T) -> String) -> bool {
        match self.output {
            Format::Json => json_line(&serde_json::to_string(value).unwrap_or_default()),
            Format::Text => line(text(value).trim_end()),
        }
    }
}

/// Prints a line to standard output, with escape sequences as text. Returns `false` if nobody reads it.
pub(crate) fn line(text: &str) -> bool {
    styled(&escape(text))
}

/// Like [`line()`], for JSON. Its value stays the same.
pub(crate) fn json_line(json: &str) -> bool {
    styled(&escape_json(json))
}

/// Prints a line with the command's own escape sequences. Any other text in it must have passed [`escape`].
pub(crate) fn styled(text: &str) -> bool {
    writeln!(std::io::stdout().lock(), "{text}").is_ok()
}

/// Prints a line to standard error, with escape sequences as text.
pub(crate) fn note(text: &str) {
    let _ = writeln!(std::io::stderr().lock(), "{}", escape(text));
}

/// Control characters, and those that change the direction of the following text.
fn is_interpreted(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// `text` without anything that a terminal would interpret, apart from line feeds and tabs.
pub(crate) fn escape(text: &str) -> String {
    escape_with(text, |character| character.escape_default().to_string())
}

/// JSON requires escapes only below U+0020, but terminals also interpret characters such as U+009B.
fn escape_json(json: &str) -> String {
    escape_with(json, |character| format!("\\u{:04x}", u32::from(character)))
}

fn escape_with(text: &str, replacement: fn(char) -> String) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if is_interpreted(character) && !matches!(character, '\n' | '\t') {
            shown += &replacement(character);
        } else {
            shown.push(character);
        }
    }
    shown
}

/// At most `limit` characters of `text`, on one line and without anything that a terminal would interpret.
pub(crate) fn excerpt(text: &str, limit: usize) -> String {
    let mut shown = String::new();
    for character in text.chars().take(limit) {
        if is_interpreted(character) {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    if text.chars().nth(limit).is_some() {
        shown.push_str("...");
    }
    shown
}

/// A number of bytes, for people.
pub(crate) fn size(bytes: u64) -> String {
    let unit = [(30_u32, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(shift, _)| bytes >> shift > 0);
    match unit {
        Some((shift, unit)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{bytes} bytes"),
    }
}

/// Aligns rows in columns.
pub(crate) fn table<R: AsRef<[String]>>(rows: &[R]) -> String {
    let width =
        |column: usize| rows.iter().filter_map(|row| Some(row.as_ref().get(column)?.chars().count())).max();
    let widths: Vec<usize> = (0..).map_while(width).collect();
    let line = |row: &R| {
        let cells: String =
            row.as_ref().iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}   ")).collect();
        format!("{}\n", cells.trim_end())
    };
    rows.iter().map(line).collect()
}

/// The command that repairs a class of the `decree dev` whose state directory is `root`.
pub(crate) fn resync_command(root: &Path) -> String {
    let path = root.to_string_lossy();
    match shlex::try_quote(&path) {
        Ok(quoted) if path != ".decree" => format!("decree resync --from AGENT --state-dir {quoted}"),
        _ => "decree resync --from AGENT".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escape_sequences_become_text_and_json_keeps_its_value() {
        let text = "a\n\t\r\u{1b}[2J\u{9b}\u{202e}é";
        assert_eq!(escape(text), "a\n\t\\r\\u{1b}[2J\\u{9b}\\u{202e}é");
        let json = escape_json(&serde_json::to_string(text).unwrap());
        assert!(!json.contains(is_interpreted), "{json:?}");
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }

    #[test]
    fn an_excerpt_is_one_short_line_without_escape_sequences() {
        assert_eq!(excerpt("a\r\n\u{1b}[2Jé", 20), "a\\r\\n\\u{1b}[2Jé");
        assert_eq!(excerpt("ééé", 2), "éé...");
        assert_eq!(excerpt("éé", 2), "éé");
    }
}
