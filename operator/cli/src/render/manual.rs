//! What the manual says about a reason, as plain text. The pages are embedded, so that no checkout is needed.

use std::sync::LazyLock;

use decree_operator::model::reasons;
use regex::{Captures, Regex};

/// A symbolic link to the page in `docs/`. `cargo package` replaces it with a copy.
const TROUBLESHOOTING: &str = include_str!("troubleshooting.md");
/// Has a line `@Reason cause` for each production check.
const PRODUCTION_CHECKS: &str = include_str!("../manifest/production/checks.md.in");

/// The reason and the cause of each production check, in Markdown.
fn production_checks() -> impl Iterator<Item = (&'static str, &'static str)> {
    PRODUCTION_CHECKS.lines().filter_map(|line| line.strip_prefix('@')?.split_once(' '))
}

pub(crate) fn production_reasons() -> impl Iterator<Item = &'static str> {
    production_checks().map(|(reason, _)| reason)
}

/// When the production check with this reason reports.
pub(crate) fn production_cause(reason: &str) -> Option<String> {
    let (_, cause) = production_checks().find(|(name, _)| *name == reason)?;
    Some(plain_text(cause, "docs/reference"))
}

/// The reason's entry on the troubleshooting page.
pub(crate) fn troubleshooting_entry(reason: &str) -> Option<String> {
    find_entry(TROUBLESHOOTING, reason).map(|entry| plain_text(&entry, "docs"))
}

/// The section with the reason as its title, or else the table row or the section that has its anchor.
fn find_entry(page: &str, reason: &str) -> Option<String> {
    let sections = || page.split("\n##").filter_map(|section| section.split_once('\n'));
    let is_titled = |heading: &str| heading.trim_start_matches(['#', ' ']) == reason;
    if let Some((_, body)) = sections().find(|(heading, _)| is_titled(heading)) {
        return Some(body.to_owned());
    }
    let anchor = format!("<a id=\"{}\">", reason.to_lowercase());
    let (_, body) = sections().find(|(_, body)| body.contains(&anchor))?;
    let line = body.lines().find(|line| line.contains(&anchor))?;
    let Some(mut cells) = cells(line) else { return Some(body.to_owned()) };
    if cells.first().is_some_and(|first| first.contains(&format!("`{reason}`"))) {
        cells.remove(0);
    }
    Some(cells.join(" "))
}

/// `None` unless the line is a row of a table.
fn cells(line: &str) -> Option<Vec<&str>> {
    Some(line.strip_prefix("| ")?.strip_suffix(" |")?.split(" | ").collect())
}

/// Turns tables into lists, and drops the markup other than backticks. `directory` is where the page is.
fn plain_text(markdown: &str, directory: &str) -> String {
    let mut lines = Vec::new();
    let mut is_code = false;
    for line in markdown.lines() {
        if line.trim_start().starts_with("```") {
            is_code = !is_code;
        } else if is_code {
            lines.push(format!("  {line}"));
        } else if line.starts_with("| ---") {
            // The previous line was the table's header.
            lines.pop();
        } else if let Some([first, rest @ ..]) = cells(line).as_deref() {
            lines.push(format!("- {first}: {}", rest.join(" ")));
        } else {
            lines.push(line.to_owned());
        }
    }
    without_inline_markup(lines.join("\n").trim_matches('\n'), directory)
}

fn without_inline_markup(text: &str, directory: &str) -> String {
    static MARKUP: LazyLock<Option<Regex>> = LazyLock::new(|| {
        Regex::new(r#"<a id="[^"]*"></a>|\*\*|\[(?<label>(?:[^\[\]]|\[\])+)\]\((?<target>[^)\s]+)\)"#).ok()
    });
    let Some(markup) = MARKUP.as_ref() else { return text.to_owned() };
    let replace = |found: &Captures<'_>| match found.name("label").zip(found.name("target")) {
        Some((label, target)) => describe_link(label.as_str(), target.as_str(), directory),
        None => String::new(),
    };
    markup.replace_all(text, replace).into_owned()
}

/// Names the reason or the page that a link leads to.
fn describe_link(label: &str, target: &str, directory: &str) -> String {
    if let Some(anchor) = target.strip_prefix('#') {
        return match reasons::all().find(|row| row.name.eq_ignore_ascii_case(anchor)) {
            Some(row) if !label.contains(row.name) => format!("{label} (see {})", row.name),
            _ => label.to_owned(),
        };
    }
    if target.contains("://") {
        return format!("{label} ({target})");
    }
    let mut path: Vec<&str> = directory.split('/').collect();
    for segment in target.split('/') {
        if segment == ".." {
            path.pop();
        } else {
            path.push(segment);
        }
    }
    format!("{label} ({})", path.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = r#"# Troubleshooting

## Index

| Reason | Meaning |
| --- | --- |
| [`Lagging`](#lagging) | Not this. |

## Agents

| Reason | Meaning and fix |
| --- | --- |
| <a id="lagging"></a>`Lagging`, <a id="slow"></a>`Slow` | **Wait**, or [reset the digests](#diverged). |

### AgentHalted

For <a id="poisoned"></a>`Poisoned`, see [`agents[].app`](../README.md#app) and [Diverged](#diverged).

| Cause | Action |
| --- | --- |
| A bug | Fix it. |

```sh
kubectl logs $POD
```

### Next

Not this.
"#;

    fn entry(reason: &str) -> Option<String> {
        find_entry(PAGE, reason).map(|entry| plain_text(&entry, "docs"))
    }

    #[test]
    fn an_entry_is_a_row_or_a_section_without_markup() {
        assert_eq!(entry("Slow").unwrap(), "Wait, or reset the digests (see Diverged).");
        assert_eq!(entry("Lagging"), entry("Slow"));
        assert_eq!(
            entry("AgentHalted").unwrap(),
            "For `Poisoned`, see `agents[].app` (README.md#app) and Diverged.\n\n- A bug: Fix it.\n\n  kubectl logs $POD"
        );
        assert_eq!(entry("Poisoned"), entry("AgentHalted"));
        assert_eq!(entry("Agent"), None);
    }

    #[test]
    fn every_anchored_reason_of_the_real_page_has_an_entry_without_markup() {
        assert!(troubleshooting_entry("HistoryMismatch").unwrap().contains("decree.dev/accept-replay"));
        for reason in reasons::all().map(|row| row.name) {
            let entry = troubleshooting_entry(reason);
            let is_anchored = TROUBLESHOOTING.contains(&format!("id=\"{}\"", reason.to_lowercase()));
            assert!(entry.is_some() || !is_anchored, "{reason}");
            let has_markup =
                |text: &String| ["](", "<a ", "| ---", "```"].iter().any(|mark| text.contains(mark));
            assert!(!entry.iter().any(|text| text.is_empty() || has_markup(text)), "{reason}: {entry:?}");
        }
    }
}
