//! `decree validate`: checks manifests without a cluster.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use decree_crds::DecisionEngine;
use decree_crds::engine::schedules::Schedule;
use decree_operator::model::validate::own_call_warnings;
use decree_wire::schedule::Timetable;
use jiff::Timestamp;
use serde::Serialize;

use crate::manifest::production::{self, Installation};
use crate::manifest::{self, ENGINE, GROUP, Object};
use crate::render::finding::{Finding, Level};
use crate::util::object_name;
use crate::util::output::Output;

const SHOWN_DUE_TIMES: usize = 3;

/// Check manifests without a cluster
///
/// It checks engines and groups against the CRDs and the operator's validation. It fails on unknown fields, or
/// if it finds neither kind. It cannot check immutable fields or Secrets.
///
/// It also shows the next three times of each schedule, which are `schedules[].next` in JSON. It warns about
/// doubtful cron expressions, unknown methods and unfiltered cycles of subscriptions. These `warnings` do not
/// change the exit status.
///
/// Manifests are YAML or JSON, in UTF-8 or UTF-16. Subdirectories are not read. Every command reads values as
/// kubectl does: `3.0` is an integer, `0400` is octal, and an unquoted `yes` or `off` is a boolean. A key with
/// two different values is an error.
///
/// To check a Kustomize directory, run `kustomize build . | decree validate -f -`.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// Manifests: files, directories, or - for standard input
    #[arg(short, long, required = true, num_args = 1.., value_name = "FILE")]
    filename: Vec<PathBuf>,
    /// Also run the production checks. Include the workloads, Services and NetworkPolicies
    ///
    /// In JSON, the results are an engine's `findings`, and a failure makes `valid` false. See
    /// docs/reference/production-checks.md.
    #[arg(long)]
    production: bool,
    /// Where the operator runs, for evaluating NetworkPolicies
    #[arg(long, value_name = "NAME", default_value = Installation::USUAL_NAMESPACE, value_parser = object_name::name)]
    operator_namespace: String,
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
    #[serde(skip_serializing_if = "Vec::is_empty")]
    findings: Vec<Finding>,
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
    let all = if options.production {
        manifest::load_all(&options.filename)?
    } else {
        manifest::load(&options.filename)?
    };
    let installation = Installation::in_namespace(&options.operator_namespace);
    let check = |engine: &DecisionEngine| {
        if !options.production {
            return Vec::new();
        }
        [production::check(engine, &all, &installation), production::check_files(&all)].concat()
    };
    let objects: Vec<_> =
        all.iter().filter(|object| object.is_decree()).map(|object| verdict(object, check)).collect();
    ensure!(!objects.is_empty(), "the manifests contain no {ENGINE} or {GROUP}");
    ensure!(
        !options.production || objects.iter().any(|object| object.kind == ENGINE),
        "the manifests contain no {ENGINE}"
    );
    let report = Report {
        valid: objects.iter().all(|object| object.errors.is_empty() && passes(&object.findings)),
        objects,
    };
    options.output.print(&report, |report| report.objects.iter().map(describe).collect());
    Ok(if report.valid { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn passes(findings: &[Finding]) -> bool {
    findings.iter().all(|finding| finding.level != Level::Failure)
}

/// `check` returns the findings about a valid engine.
fn verdict(object: &Object, check: impl Fn(&DecisionEngine) -> Vec<Finding>) -> Verdict<'_> {
    let engine = (object.kind() == ENGINE).then(|| object.engine()).and_then(Result::ok);
    let findings = engine.as_ref().map(check);
    let own_calls = engine.as_ref().map(own_call_warnings).unwrap_or_default();
    let warnings = engine.iter().flat_map(manifest::warnings).chain(own_calls).collect();
    let spec = engine.map(|engine| engine.spec);
    Verdict {
        findings: findings.unwrap_or_default(),
        file: &object.source,
        kind: object.kind(),
        name: object.name(),
        errors: if spec.is_some() { Vec::new() } else { object.errors() },
        warnings,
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

fn describe(Verdict { file, kind, name, errors, warnings, schedules, findings }: &Verdict<'_>) -> String {
    let verdict = match (errors.is_empty(), passes(findings)) {
        (true, true) => "valid",
        (true, false) => "not ready for production",
        (false, _) => "invalid",
    };
    let mut lines = vec![format!("{file}: {kind} {name} is {verdict}")];
    lines.extend_from_slice(errors);
    lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
    for Upcoming { name, readable, .. } in schedules {
        lines.push(format!("schedule {name} is next due: {}", readable.join(", ")));
    }
    let mut parts = vec![lines.join("\n  ")];
    parts.extend(findings.iter().map(Finding::to_string));
    parts.join("\n") + "\n"
}
