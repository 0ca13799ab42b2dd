//! `decree replay`: delivers an export's history to a program, and reports which outcomes differ.
//!
//! ```text
//!   export ─┬─▶ sidecar ─▶ program  ─▶ outcome file ─┐
//!           ├─▶ sidecar ─▶ baseline ─▶ outcome file ─┼─▶ outcomes, queries ─▶ report
//!           └─▶ recorded statuses ───────────────────┘
//! ```
//!
//! Each program runs as the only agent of a `decree dev` in a temporary directory.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};
use decree_sidecar::backup::RecordedStatuses;
use decree_wire::entropy::EntropyKey;
use futures::future::{join_all, try_join_all};
use tokio_util::sync::CancellationToken;

mod html;
mod isolation;
mod options;
mod outcomes;
mod progress;
mod queries;
mod report;
pub(crate) mod response;
mod subject;

use super::compare::swap::{Swap, count_overtaken};
use super::console;
use super::import::Export;
use super::ports::Ports;
use super::program::Program;
use super::spec::LocalSpec;
use crate::util::input::Input;
use crate::util::output;
use crate::util::signals::signaled;
use options::Format;
pub(crate) use options::Options;
use report::{KeyCheck, Report};
use subject::{Backtest, Subject, Variant};

/// The exit status after an error, which a script must be able to tell from a difference.
const ERROR: u8 = 2;
const INTERRUPTED: u8 = 130;

/// No child process survives it.
pub(crate) async fn run(options: Options) -> ExitCode {
    console::capture(options.verbose);
    match Box::pin(replay(&options)).await {
        Ok(Some(report)) => {
            if report.has_failure() {
                console::print_captured();
            }
            match options.output {
                Format::Text => output::line(report.describe().trim_end()),
                Format::Json => output::json_line(&serde_json::to_string(&report).unwrap_or_default()),
                Format::Html => output::line(&html::render(&report)),
            };
            if report.differs() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
        }
        Ok(None) => INTERRUPTED.into(),
        Err(error) => {
            console::print_captured();
            output::note(&format!("error: {error:#}"));
            ERROR.into()
        }
    }
}

/// Returns `None` after a signal.
async fn replay(options: &Options) -> Result<Option<Report>> {
    let queries = options.queries.as_deref().map(queries::open).transpose()?;
    let baseline = options.baseline().map(|program| Variant { name: "baseline", program, reorders: false });
    let mut recorded = RecordedStatuses::default();
    let export = Export::open(&options.file, &mut |entry| {
        if baseline.is_none() {
            recorded.observe(&entry);
        }
    })?;
    let mut local = options.for_local_run(&export.summary);
    let mut spec = LocalSpec::of(&local, Some(&export), |engine| isolation::isolate(engine, options))?;

    let stop = CancellationToken::new();
    let signaled = signaled()?;
    let mut ports = Ports::default();
    let backtest = Backtest {
        export: &export,
        key: EntropyKey::random(),
        max_calls: options.max_calls,
        whole_outcome: None,
    };
    let program = Variant {
        name: "program",
        program: Program(options.command.clone()),
        reorders: options.checks_keys(),
    };
    let mut subjects = Vec::new();
    for variant in [program].into_iter().chain(baseline) {
        subjects.push(Subject::prepare(variant, &backtest, &mut local, &mut spec, &mut ports)?);
    }
    let supervise = subjects.iter().map(|subject| Box::pin(subject.supervise(&local, &stop)));
    let work = async {
        let _stop_all = stop.clone().drop_guard();
        tokio::select! {
            biased;
            () = stop.cancelled() => Ok(None),
            () = signaled => Ok(None),
            report = Box::pin(compare(&subjects, &export, &recorded, queries.as_ref(), options)) => report.map(Some),
        }
    };
    let (supervised, report) = tokio::join!(join_all(supervise), work);
    supervised.into_iter().collect::<Result<()>>().and(report)
}

/// `subjects` are the program and, if there is one, the baseline.
async fn compare(
    subjects: &[Subject],
    export: &Export,
    recorded: &RecordedStatuses,
    queries: Option<&Input>,
    options: &Options,
) -> Result<Report> {
    let timeout = Duration::from_secs(options.command_timeout);
    let replays = try_join_all(subjects.iter().map(|subject| Box::pin(subject.replay(export, timeout))));
    let failures = tokio::select! {
        failures = replays => failures?,
        never = progress::show(subjects, export, options.verbose) => match never {},
    };
    let mut report = outcomes::compare(subjects, &failures, export, recorded).await?;
    if let Some(file) = queries
        && let [program, baseline] = subjects
        && !report.has_failure()
    {
        Box::pin(queries::compare(file, [baseline, program], timeout, &mut report)).await?;
    }
    report.calls = subjects
        .iter()
        .filter_map(|subject| Some((subject.agent.name.clone(), subject.calls_made()?)))
        .collect();
    ensure!(!report.is_empty(), "there is nothing to compare. {}", report.caveats().join(" "));
    if let Some(file) = subjects.iter().find_map(|subject| subject.agent.order_file()) {
        let reordered = count_overtaken(&file);
        ensure!(
            reordered > 0 || report.differs(),
            "the key was not checked, because no commands could be reordered. The history needs consecutive commands \
             with different keys. Check that the rules and the key match its requests."
        );
        let swap = report.first_position().and_then(|position| Swap::find(&file, position));
        report.keys = Some(KeyCheck { reordered, swap, compares_versions: options.compares_versions() });
    }
    Ok(report)
}
