//! `decree validate`: checks manifests without a cluster.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use decree_crds::engine::schedules::Schedule;
use decree_wire::schedule::Timetable;
use jiff::Timestamp;
use serde::Serialize;

use crate::manifest::{self, ENGINE, GROUP, Object, SECRET};
use crate::output::Output;

const SHOWN_DUE_TIMES: usize = 3;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Manifests: files, directories, or - for standard input
    #[arg(short, long, required = true, num_args = 1.., value_name = "FILE")]
    filename: Vec<PathBuf>,
    #[command(flatten)]
    output: Output,
}

#[derive(Serialize)]
struct Report<'a> {
    valid: bool,
    objects: Vec<Verdict<'a>>,
}

#[derive(Serialize)]
struct Verdict<'a> {
    file: &'a str,
    kind: &'a str,
    name: &'a str,
    errors: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    schedules: Vec<Upcoming>,
}

/// A schedule's next due times, in its own zone.
#[derive(Serialize)]
struct Upcoming {
    name: String,
    /// In RFC 3339 format.
    next: Vec<String>,
    #[serde(skip)]
    readable: Vec<String>,
}

pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    let mut objects = manifest::load(&options.filename)?;
    objects.retain(|object| object.kind() != SECRET);
    ensure!(!objects.is_empty(), "the manifests contain no {ENGINE} or {GROUP}");
    let objects: Vec<_> = objects.iter().map(verdict).collect();
    let report = Report { valid: objects.iter().all(|object| object.errors.is_empty()), objects };
    options.output.print(&report, |report| report.objects.iter().map(describe).collect());
    Ok(if report.valid { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn verdict(object: &Object) -> Verdict<'_> {
    let spec =
        (object.kind() == ENGINE).then(|| object.engine()).and_then(Result::ok).map(|engine| engine.spec);
    Verdict {
        file: &object.source,
        kind: object.kind(),
        name: object.name(),
        errors: if spec.is_some() { Vec::new() } else { object.errors() },
        warnings: spec.iter().flat_map(manifest::warnings).collect(),
        schedules: spec.iter().flat_map(|spec| &spec.schedules).filter_map(upcoming).collect(),
    }
}

fn upcoming(schedule: &Schedule) -> Option<Upcoming> {
    let timetable = Timetable::new(&schedule.cron, schedule.time_zone.as_deref());
    let times = timetable.parse().ok().filter(|times| !times.is_empty())?;
    let first = times.first_after(Timestamp::now().as_millisecond());
    let [next, readable] = ["%FT%T%:z", "%a %F %T %Z"].map(|format| {
        let due = std::iter::successors(first, |time| times.first_after(*time));
        due.take(SHOWN_DUE_TIMES).filter_map(|time| times.format(time, format)).collect()
    });
    Some(Upcoming { name: schedule.name.clone(), next, readable })
}

fn describe(Verdict { file, kind, name, errors, warnings, schedules }: &Verdict<'_>) -> String {
    let verdict = if errors.is_empty() { "valid" } else { "invalid" };
    let mut lines = vec![format!("{file}: {kind} {name} is {verdict}")];
    lines.extend_from_slice(errors);
    lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
    for Upcoming { name, readable, .. } in schedules {
        lines.push(format!("schedule {name} is next due: {}", readable.join(", ")));
    }
    lines.join("\n  ") + "\n"
}
