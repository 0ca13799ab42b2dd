//! Compares the program's outcomes with the baseline's or with the recorded statuses, one command at a time.

use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind};

use anyhow::{Context, Result, ensure};
use decree_sidecar::backup::RecordedStatuses;
use decree_wire::document::backtest::{ABORTED_BODY, CommandOutcome};
use decree_wire::entry::Body;
use decree_wire::position::Position;

use super::report::{Origin, Reference, Report};
use super::subject::Subject;
use crate::dev::import::Export;
use crate::render::compare::response::Response;

/// After this many commands, signals and the children's output get a turn.
const YIELD_INTERVAL: u64 = 1000;

/// `subjects` are the program and, if there is one, the baseline. `failures` says for each why it stopped early.
pub(super) async fn compare(
    subjects: &[Subject],
    failures: &[Option<String>],
    export: &Export,
    recorded: &RecordedStatuses,
) -> Result<Report> {
    let class = &subjects.first().context("no program runs")?.launch.class;
    let mut previous = export.snapshot(class).map(|snapshot| snapshot.position);
    let reference = if subjects.len() > 1 { Reference::Baseline } else { Reference::Recorded };
    // The snapshot of an export that was built from data replaces no commands, and neither does a class's start.
    let is_initial = export.snapshot(class).is_some_and(|snapshot| snapshot.initial);
    let replaced = if export.summary.engine.is_none() || is_initial { None } else { previous };
    let mut report = Report::new(reference, replaced);
    report.crossed = export.crossed(class).to_vec();
    if let Some(revisions) = export.summary.revisions.get(export.class(class)) {
        report.set_revisions(&revisions.applied);
    }
    let files = subjects.iter().map(|subject| read(subject, export.summary.last));
    let mut files = files.collect::<Result<Vec<_>>>()?;
    loop {
        let lines = files.iter_mut().map(|file| file.next().transpose()).collect::<Result<Vec<_>>>()?;
        let (outcome, expected) = match lines.as_slice() {
            [Some(outcome)] => {
                let status = recorded.get(export.class(class), outcome.position);
                let is_aborted = recorded.is_aborted(export.class(class), outcome.position);
                let data = if is_aborted { ABORTED_BODY.into() } else { String::new() };
                (outcome, status.map(|status| Response { status, data, ..Response::default() }))
            }
            [Some(outcome), Some(baseline)] => {
                ensure!(outcome.position == baseline.position, "the programs received different commands");
                (outcome, response(baseline))
            }
            _ => {
                let mut ended = subjects.iter().zip(failures).zip(&lines).filter(|(_, line)| line.is_none());
                let failure = ended.find_map(|((subject, failure), _)| Some((subject, failure.as_ref()?)));
                if let Some((subject, failure)) = failure {
                    // The entries that the replica passed without an outcome, such as another class's events.
                    let passed =
                        if subject.exceeded_calls().is_none() { subject.position.get() } else { None };
                    let command = next_command(export, previous.max(passed.map(Position)))?;
                    report.add_failure(
                        Origin::Position(command.position),
                        &command,
                        &subject.agent.name,
                        failure,
                    );
                }
                return Ok(report);
            }
        };
        report.commands += 1;
        match (expected, response(outcome)) {
            (Some(expected), Some(actual)) => {
                report.compare(Origin::Position(outcome.position), outcome, [expected, actual]);
            }
            (None, Some(_)) => report.unrecorded += 1,
            (_, None) => report.excluded += 1,
        }
        previous = Some(outcome.position);
        if report.commands.is_multiple_of(YIELD_INTERVAL) {
            tokio::task::yield_now().await;
        }
    }
}

/// The outcomes up to `last`. Later ones belong to commands that the program itself has proposed.
fn read(subject: &Subject, last: Position) -> Result<impl Iterator<Item = Result<CommandOutcome>>> {
    let last = last.min(Position(subject.cutoff.get()));
    let file = match File::open(&subject.outcome_file) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        file => Some(file.context("cannot read the outcomes")?),
    };
    let lines = file.into_iter().flat_map(|file| BufReader::new(file).split(b'\n'));
    let outcomes =
        lines.map_while(|line| match line.map(|line| serde_json::from_slice::<CommandOutcome>(&line)) {
            // The sidecar is still writing this line.
            Ok(Err(error)) if error.is_eof() => None,
            Ok(parsed) => Some(parsed.context("cannot parse an outcome")),
            Err(error) => Some(Err(error).context("cannot read the outcomes")),
        });
    Ok(outcomes.take_while(move |line| !line.as_ref().is_ok_and(|line| line.position > last)))
}

/// The first command after `previous`, which is the one that a failed program was given.
fn next_command(export: &Export, previous: Option<Position>) -> Result<CommandOutcome> {
    let mut found = None;
    Export::open(export.file.path(), &mut |entry| match &entry.body {
        Body::Command(command) if found.is_none() && Some(entry.position) > previous => {
            found = Some(CommandOutcome::new(entry.position, command));
        }
        _ => {}
    })?;
    let position = export.summary.last;
    let request = "(after the last command)".into();
    Ok(found.unwrap_or(CommandOutcome { position, request, ..CommandOutcome::default() }))
}

fn response(outcome: &CommandOutcome) -> Option<Response> {
    Some(Response { status: outcome.status?, data: outcome.body.clone(), ..Response::default() })
}
