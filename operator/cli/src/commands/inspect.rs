//! `decree inspect`: verifies an export and describes it.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use decree_sidecar::backup::{self, ClassRevisions, Crossing, RevisionRange, SnapshotSummary, Summary};
use decree_wire::delivery::format_time;

use crate::util::input;
use crate::util::output::{Output, excerpt, size, table};
use crate::util::progress::Progress;

/// The number of characters shown of a value, which comes from the file.
const VALUE_LENGTH: usize = 200;

/// Verify an export and show what it holds
///
/// It prints the export's engine, last position, snapshots and `spec.import.firstPosition`, as `decree export`
/// does on standard error. `Classes` lists the classes at the export's end, and `Commands` counts the commands
/// after its oldest snapshot. It fails if the file is truncated, damaged, malformed or from a newer version.
///
/// With handovers, each `Revision` line has the positions that one revision applied, and `Active revision` is
/// the one at the export's end. In JSON, `revisions.CLASS` has `applied`, `active` and `crossedHandover`. Its
/// `crossed` lists each `position` at which a replay misses a `change` of the state: `firstStart`, `handover`
/// or `resync`. A snapshot with `initial` is the state in which its class began. See
/// docs/how-to/backup.md#restore-after-a-handover.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The export, or - for standard input
    file: PathBuf,
    #[command(flatten)]
    output: Output,
}

pub(crate) fn run(Options { file, output }: &Options) -> Result<()> {
    output.print(&verify(file, &input::name(file))?, describe);
    Ok(())
}

/// Reads a whole export and checks it. Errors call it `name`.
pub(crate) fn verify(path: &Path, name: &str) -> Result<Summary> {
    let read = || -> Result<Summary> {
        let plain = path.metadata().ok().filter(|file| file.is_file() && input::packaging(path).is_none());
        let progress = Progress::new("Verifying", plain.map(|file| file.len()));
        Ok(backup::verify(progress.reader(input::open(path)?))?)
    };
    read().with_context(|| format!("cannot read {name}"))
}

pub(crate) fn describe(summary: &Summary) -> String {
    let mut rows = vec![("Created", format_time(summary.created)), ("Size", size(summary.bytes))];
    match &summary.engine {
        Some(engine) => rows.extend([
            ("Engine", engine.to_string()),
            ("Classes", summary.classes.join(", ")),
            ("Last position", format!("{} at {}", summary.last, format_time(summary.time))),
            ("Read-only", String::from(if summary.read_only { "yes" } else { "no" })),
        ]),
        None => rows.push(("Engine", "none; built from an application's data".into())),
    }
    rows.push(("Commands", summary.commands.to_string()));
    if summary.snapshots.is_empty() {
        rows.push(("Snapshot", "none".into()));
    }
    for SnapshotSummary { class, position, source, .. } in &summary.snapshots {
        let class = class.as_deref().unwrap_or("the only class");
        rows.push(("Snapshot", format!("{class} at position {position} ({source})")));
    }
    for (class, revisions) in &summary.revisions {
        for RevisionRange { revision, first, last, .. } in &revisions.applied {
            rows.push(("Revision", format!("{revision} of {class} applied positions {first} to {last}")));
        }
        rows.extend(
            revisions.active.iter().map(|revision| ("Active revision", format!("{revision} of {class}"))),
        );
    }
    for (class, cursor) in &summary.cursors {
        rows.push(("Events", format!("{class} continues at position {cursor}")));
    }
    rows.push(("spec.import.firstPosition", summary.first_position.to_string()));
    let rows: Vec<_> =
        rows.iter().map(|(name, value)| [format!("{name}:"), excerpt(value, VALUE_LENGTH)]).collect();
    table(&rows)
        + &handover_warning(summary).unwrap_or_default()
        + &refusals_warning(summary).unwrap_or_default()
        + &unfinished_warning(summary).unwrap_or_default()
}

/// Names the code that each class needs. A new engine cannot check it, because its revisions have other names.
pub(crate) fn restore_advice(summary: &Summary) -> impl Iterator<Item = String> {
    summary.revisions.iter().filter_map(|(class, revisions)| {
        let [class, revision] = [class, revisions.active.as_ref()?].map(|name| excerpt(name, VALUE_LENGTH));
        Some(format!(
            "Class {class} ran revision {revision} at the export's end. Restore it with the same code."
        ))
    })
}

fn handover_warning(summary: &Summary) -> Option<String> {
    let crossings = summary.revisions.values().filter_map(ClassRevisions::last_crossing);
    let Crossing { position, change, .. } = crossings.max_by_key(|crossing| crossing.position)?;
    Some(format!(
        "warning: the export crosses a {change} at position {position}, so it suits only a backtest. For a restore, \
         export without --since.\n"
    ))
}

fn refusals_warning(summary: &Summary) -> Option<String> {
    let count = summary.omitted_refusals?;
    Some(format!(
        "warning: the export lacks {count} of the refused events. A new engine cannot resend those from before the \
         snapshot. Resend them from the exported engine with `decree events`, or upgrade it and export again.\n"
    ))
}

fn unfinished_warning(summary: &Summary) -> Option<String> {
    let position = summary.unfinished?;
    Some(match position > summary.last {
        true => format!(
            "warning: the export ends before the command at position {position}, which could still make recorded calls. \
             Export again to include it and the later ones."
        ),
        false => format!(
            "warning: a class may have stopped in the command at position {position}. A new engine makes the calls that \
             have no recorded response."
        ),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_export_that_lacks_refused_events_has_their_warning() {
        let mut summary = json!({
            "id": "x", "created": 0, "classes": [], "snapshots": [], "commands": 0, "last": 9, "time": 0,
            "readOnly": false, "cursors": {}, "firstPosition": 10, "bytes": 1,
        });
        let text = describe(&serde_json::from_value(summary.clone()).unwrap());
        assert!(!text.contains("warning"), "{text}");

        summary["omittedRefusals"] = json!(2);
        let text = describe(&serde_json::from_value(summary).unwrap());
        assert!(text.contains("warning: the export lacks 2 of the refused events"), "{text}");
    }
}
