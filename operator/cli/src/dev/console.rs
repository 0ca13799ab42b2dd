//! Prints lines with the name of their source in front.

use std::collections::VecDeque;
use std::io::IsTerminal;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{LazyLock, Mutex, OnceLock};

use decree_operator::model::reasons::Group;
use regex::Regex;
use serde_json::{Map, Value};

use super::correction;
use crate::util::output;

mod recap;

pub(super) use recap::{Compared, Topic, recap};

const OWN_NAME: &str = "decree";
/// ANSI colors, chosen by an agent's number.
const COLORS: [u8; 5] = [36, 33, 35, 32, 34];
const CAPTURED_LINES: usize = 30;

static NAME_WIDTH: AtomicUsize = AtomicUsize::new(OWN_NAME.len());
static CAPTURE: OnceLock<Capture> = OnceLock::new();

/// Where lines go instead of standard output.
enum Capture {
    StandardError,
    Latest(Mutex<VecDeque<String>>),
}

/// Keeps standard output free for a report. Lines go to standard error if `verbose`, or else only the latest are kept.
pub(super) fn capture(verbose: bool) {
    CAPTURE.get_or_init(|| if verbose { Capture::StandardError } else { Capture::Latest(Mutex::default()) });
}

/// Prints the kept lines to standard error.
pub(super) fn print_captured() {
    if let Some(Capture::Latest(lines)) = CAPTURE.get()
        && let Ok(mut lines) = lines.lock()
    {
        for line in lines.drain(..) {
            output::note(&line);
        }
    }
}

/// Makes the first column wide enough for these names.
pub(super) fn align<'a>(sources: impl Iterator<Item = &'a String>) {
    NAME_WIDTH.fetch_max(sources.map(String::len).max().unwrap_or_default(), Ordering::Relaxed);
}

/// Prints a message of `decree dev` itself. One that begins with `warning: ` is repeated at the end of the run.
pub(super) fn announce(text: &str) {
    if text.starts_with("warning: ") {
        recap().add(Group::Advice, Topic::Run, text);
    }
    for line in text.lines() {
        correction::collect(line);
        print(OWN_NAME, line);
    }
}

/// Prints a finding about the application or the flags, and repeats it at the end of the run.
pub(super) fn report(group: Group, text: &str) {
    announce(text);
    recap().add(group, Topic::Run, text);
}

/// Prints the findings of this run again, if it had any.
pub(super) fn repeat_findings() {
    let lines = recap().lines();
    for line in lines {
        print(OWN_NAME, &line);
    }
}

/// Some programs write colors even to a pipe. Those are dropped, and other escape sequences are shown as text.
pub(super) fn print(source: &str, line: &str) {
    static COLOR: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(r"\x1b\[[0-9;]*m").ok());
    let plain = COLOR.as_ref().map(|color| color.replace_all(line, ""));
    let line = plain.as_deref().unwrap_or(line);
    match CAPTURE.get() {
        None => print_aligned(source, line),
        Some(Capture::StandardError) => output::note(&format!("{source} | {line}")),
        Some(Capture::Latest(lines)) => {
            let Ok(mut lines) = lines.lock() else { return };
            if lines.len() == CAPTURED_LINES {
                lines.pop_front();
            }
            lines.push_back(format!("{source} | {line}"));
        }
    }
}

fn print_aligned(source: &str, line: &str) {
    let is_colored =
        std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|v| v.is_empty());
    let number = source.bytes().rfind(u8::is_ascii_digit);
    let style = number.map_or(1, |digit| COLORS[usize::from(digit - b'0') % COLORS.len()]);
    let width = NAME_WIDTH.load(Ordering::Relaxed);
    if is_colored {
        output::styled(&format!("\x1b[{style}m{source:width$} |\x1b[0m {}", output::escape(line)));
    } else {
        output::line(&format!("{source:width$} | {line}"));
    }
}

/// Rewrites a sidecar's JSON log line for reading.
pub(super) fn sidecar_line(line: &str) -> String {
    let Ok(mut fields) = serde_json::from_str::<Map<String, Value>>(line) else {
        return format!("sidecar: {line}");
    };
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let [level, message, ..] = ["level", "message", "timestamp", "target"]
        .map(|name| fields.remove(name).as_ref().map(text).unwrap_or_default());
    let rest: String = fields.iter().map(|(name, value)| format!(" {name}={}", text(value))).collect();
    format!("sidecar: {level} {message}{rest}")
}
