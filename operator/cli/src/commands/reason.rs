//! `decree reason`: prints what the catalog and the manual say about a reason.

use anyhow::{Result, bail};
use decree_operator::model::reasons::{self, Group, Reason};

use crate::render::diagnosis::production_group;
use crate::render::manual;
use crate::util::output::{self, excerpt, table};

const MAX_TYPOS: usize = 3;
const MAX_SUGGESTIONS: usize = 5;
const NAME_LENGTH: usize = 80;

/// Explain a reason, such as `Diverged`, and what to do about it
///
/// It prints the reason's group, meaning and remedy, and then its entry in the manual. It needs no cluster.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The reason of a finding, a condition or an Event, in upper or lower case [default: list all reasons by group]
    reason: Option<String>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let text = match &options.reason {
        Some(typed) => describe(resolve(typed)?),
        None => list(),
    };
    output::line(text.trim_end());
    Ok(())
}

/// The reasons that only the production checks report.
fn production_only() -> impl Iterator<Item = &'static str> {
    manual::production_reasons().filter(|name| reasons::find(name).is_none())
}

fn names() -> impl Iterator<Item = &'static str> {
    reasons::all().map(|row| row.name).chain(production_only())
}

/// The reason as it is spelled.
fn resolve(typed: &str) -> Result<&'static str> {
    if let Some(name) = names().find(|name| name.eq_ignore_ascii_case(typed)) {
        return Ok(name);
    }
    let shown = excerpt(typed, NAME_LENGTH);
    if let Some(group) = Group::ALL.iter().find(|group| group.name().eq_ignore_ascii_case(typed)) {
        bail!(
            "{} is a group of reasons. Each line of that condition's message begins with one.",
            group.name()
        );
    }
    match similar(&shown.to_lowercase()).as_slice() {
        [] => bail!(
            "there is no reason {shown:?}. `decree reason` lists all that this version knows, and a newer operator or \
             sidecar can have more."
        ),
        names => bail!("there is no reason {shown:?}. Did you mean {}?", names.join(" or ")),
    }
}

/// The reasons that `typed` is a part of or a misspelling of, closest first.
fn similar(typed: &str) -> Vec<&'static str> {
    let max_typos = MAX_TYPOS.min(typed.len() / 3);
    let mut found = Vec::new();
    for name in names() {
        let lowercase = name.to_lowercase();
        let typos = strsim::damerau_levenshtein(typed, &lowercase);
        if typos <= max_typos || (typed.len() > MAX_TYPOS && lowercase.contains(typed)) {
            found.push((typos, name));
        }
    }
    found.sort_unstable();
    found.into_iter().take(MAX_SUGGESTIONS).map(|(_, name)| name).collect()
}

fn heading(group: Option<Group>) -> String {
    match group {
        Some(group) => format!("{} ({})", group.title(), group.question()),
        None => "Normal states".into(),
    }
}

fn describe(name: &str) -> String {
    let row = reasons::find(name);
    let mut text = format!("{name}\n  Group: {}\n", heading(Group::of(name).or(production_group(name))));
    if let Some(Reason { meaning, remedy, .. }) = row {
        text += &format!("  Meaning: {meaning}\n  Fix: {}\n", remedy.unwrap_or("None is needed."));
    }
    if let Some(cause) = manual::production_cause(name) {
        text += &format!("  Production check: {cause}\n");
    }
    match row {
        Some(row) => {
            if let Some(entry) = manual::troubleshooting_entry(name).filter(|entry| adds_to(row, entry)) {
                text += &format!("\n{entry}\n");
            }
        }
        None => {
            text += "  Fix: Its finding in `decree check --production` or `decree validate --production` has one.\n"
        }
    }
    text
}

/// Some entries are generated from the row.
fn adds_to(row: &Reason, entry: &str) -> bool {
    let rest = entry.replace(row.meaning, "");
    let rest = row.remedy.map_or_else(|| rest.clone(), |remedy| rest.replace(remedy, ""));
    rest.contains(char::is_alphanumeric)
}

fn list() -> String {
    let mut text = String::new();
    for group in Group::ALL.iter().copied().map(Some).chain([None]) {
        let members = reasons::all().filter(|row| Group::of(row.name) == group);
        let rows: Vec<_> = members.map(|row| [format!("  {}", row.name), row.meaning.to_owned()]).collect();
        text += &format!("{}\n{}\n", heading(group), table(&rows));
    }
    text += "Production checks\n";
    for name in production_only() {
        text += &format!("  {name}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_reason_is_found_in_any_case() {
        let list = list();
        for name in names() {
            assert_eq!(resolve(&name.to_uppercase()).unwrap(), name);
            assert_eq!(list.lines().filter(|line| line.split(' ').nth(2) == Some(name)).count(), 1, "{name}");
            assert!(describe(name).contains("\n  Fix: "), "{name}");
        }
    }

    #[test]
    fn a_typo_or_a_part_of_a_name_gets_suggestions() {
        let error = |typed: &str| resolve(typed).unwrap_err().to_string();
        assert!(error("divreged").ends_with("Did you mean Diverged?"));
        assert!(error("mismatch").contains("HistoryMismatch"));
        assert!(error("dataatrisk").starts_with("DataAtRisk is a group"));
        for typed in ["", "x", "SomethingFromTheFuture"] {
            assert!(error(typed).contains("`decree reason` lists"), "{typed}");
        }
    }

    #[test]
    fn an_entry_that_repeats_the_catalog_is_left_out() {
        let row = reasons::find("Draining").unwrap();
        assert!(!adds_to(row, &format!("{} {}", row.meaning, row.remedy.unwrap())));
        assert!(adds_to(row, &format!("{} Wait for it.", row.meaning)));
    }
}
