//! `decree check`: diagnoses the installation and the engines.

use std::process::ExitCode;

use anyhow::Result;
use decree_crds::DecisionEngine;
use futures::StreamExt;
use kube::ResourceExt;
use serde::Serialize;

mod installation;
mod production;
mod scope;
mod token_keys;
mod voters;
mod workloads;

use crate::client::cluster::Cluster;
use crate::client::health::finding::{Finding, Level, Section};
use crate::client::health::{self, engine};
use crate::render::diagnosis::{Diagnosis, PROBLEMS};
use crate::util::output::Output;
use workloads::{Workloads, unexamined};

const CONCURRENT_ENGINES: usize = 4;

/// Diagnose the installation and every engine, or those in one namespace
///
/// It first answers four questions for everything that it has checked, and then lists the findings, worst first.
/// See docs/reference/cli-usage.md#the-four-questions.
///
/// Each finding has a reason, a cause and a fix, and `decree reason` explains it further. Only failures change
/// the exit status. Missing Secrets, pods without a sidecar and halted agents are found even while the operator
/// is down.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// Also run the production checks
    ///
    /// See docs/reference/production-checks.md.
    #[arg(long)]
    production: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(Serialize)]
struct Report {
    failures: usize,
    warnings: usize,
    sections: Vec<Section>,
}

pub(super) async fn run(cluster: &Cluster, options: &Options) -> Result<ExitCode> {
    let mut findings = installation::check(cluster).await?;
    let (engines, namespace) = health::engines(cluster, &mut findings).await?;
    let workloads = &Box::pin(Workloads::fetch(cluster, namespace, &mut findings)).await;
    // An error here is among the installation's findings.
    let operators = &installation::operators(cluster).await.unwrap_or_default();
    if options.production {
        for operator in operators {
            findings.extend(Box::pin(production::operator(cluster, operator)).await);
        }
    }
    let orphaned = workloads.without_engine(&engines);
    let is_operator_down = findings.iter().any(means_operator_down);
    let mut sections = vec![Section { subject: "Installation".into(), diagnosis: findings.into() }];
    let check = |object: DecisionEngine| async move {
        let subject = format!("Engine {}/{}", object.namespace().unwrap_or_default(), object.name_any());
        if let Some(finding) = scope::check(operators, &object.namespace().unwrap_or_default()) {
            return Section { subject, diagnosis: unexamined(vec![finding]) };
        }
        let diagnosis = Box::pin(engine::check(cluster, &object, workloads.failures(&object))).await;
        let mut diagnosis =
            diagnosis.unwrap_or_else(|error| vec![Finding::unchecked("the engine", PROBLEMS, &error)].into());
        if is_operator_down {
            diagnosis.add_gap(PROBLEMS, "The operator is down, so the engine's conditions are out of date.");
        }
        let pods = workloads.pods(&object);
        diagnosis.findings.extend(Box::pin(token_keys::check(cluster, &object, &pods)).await);
        if options.production {
            Box::pin(production::extend(cluster, &object, &pods, &mut diagnosis.findings)).await;
        }
        Section { subject, diagnosis }
    };
    sections.extend(
        futures::stream::iter(engines).map(check).buffered(CONCURRENT_ENGINES).collect::<Vec<_>>().await,
    );
    sections.extend(orphaned);
    let report = Report::new(sections);
    options.output.print(&report, Report::describe);
    Ok(if report.failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn means_operator_down(finding: &Finding) -> bool {
    finding.level == Level::Failure
        && matches!(finding.reason(), "OperatorMissing" | "OperatorStopped" | "OperatorNotReady")
}

impl Report {
    fn new(sections: Vec<Section>) -> Self {
        let count = |level| {
            let findings = sections.iter().flat_map(|section| &section.diagnosis.findings);
            findings.filter(|finding| finding.level == level).count()
        };
        Self { failures: count(Level::Failure), warnings: count(Level::Warning), sections }
    }

    fn describe(&self) -> String {
        let Self { failures, warnings, sections } = self;
        let mut overall = Diagnosis::default();
        for section in sections {
            overall.extend(section.diagnosis.clone());
        }
        let mut sorted: Vec<_> = sections.iter().collect();
        sorted.sort_by_cached_key(|section| section.diagnosis.rank());
        let details: String = sorted.iter().map(|section| format!("{section}\n")).collect();
        format!("{}\n{details}Failures: {failures}, warnings: {warnings}", overall.describe_answers())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::client::health::finding::SERVING;

    fn report() -> Report {
        let unchecked =
            Finding { left_open: SERVING, ..Finding::warning("NotChecked", "Forbidden.", "Ask.") };
        let mut engine =
            Diagnosis::from(vec![Finding::ok("Ready."), Finding::failure("Diverged", "Two.", "One.")]);
        engine.notes.push(Finding::warning("ArchiveStalled", "No bucket.", "Restore it."));
        Report::new(vec![
            Section { subject: "Installation".into(), diagnosis: vec![unchecked].into() },
            Section { subject: "Engine shop/tally".into(), diagnosis: engine },
        ])
    }

    #[test]
    fn the_text_answers_for_all_sections_and_begins_with_the_worst() {
        let expected = "\
Do requests or events fail or wait?      Unknown
Is some result wrong?                    Yes: Diverged
Would the next failure lose something?   Yes: ArchiveStalled
Is there something to improve?           Yes: NotChecked

Engine shop/tally
Copies differ:
  FAIL  Diverged: Two.
        Fix: One.
Data at risk:
  note  ArchiveStalled: No bucket.
        Fix: Restore it.
Passed:
  ok    Ready.

Installation
Advice:
  warn  NotChecked: Forbidden.
        Fix: Ask.

Failures: 1, warnings: 1";
        assert_eq!(report().describe(), expected);
    }

    #[test]
    fn the_json_has_the_released_fields_and_order() {
        let expected = json!({"failures": 1, "warnings": 1, "sections": [
            {"subject": "Installation", "findings": [
                {"level": "warning", "reason": "NotChecked", "message": "Forbidden.", "fix": "Ask."},
            ]},
            {"subject": "Engine shop/tally", "findings": [
                {"level": "ok", "message": "Ready."},
                {"level": "failure", "reason": "Diverged", "message": "Two.", "fix": "One."},
            ]},
        ]});
        assert_eq!(json!(report()), expected);
    }
}
