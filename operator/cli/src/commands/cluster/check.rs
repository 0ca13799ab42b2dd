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
use crate::util::output::Output;
use workloads::Workloads;

const CONCURRENT_ENGINES: usize = 4;

/// Diagnose the installation and every engine, or those in one namespace
///
/// Each finding has a reason, a cause and a fix. Only failures change the exit status. Missing Secrets, pods
/// without a sidecar and halted agents are found even while the operator is down. For the reasons, see
/// docs/troubleshooting.md.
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
    let mut sections = vec![Section { subject: "Installation".into(), findings }];
    let check = |object: DecisionEngine| async move {
        let subject = format!("Engine {}/{}", object.namespace().unwrap_or_default(), object.name_any());
        if let Some(finding) = scope::check(operators, &object.namespace().unwrap_or_default()) {
            return Section { subject, findings: vec![finding] };
        }
        let findings = Box::pin(engine::check(cluster, &object, workloads.failures(&object))).await;
        let mut findings = findings.unwrap_or_else(|error| vec![Finding::unchecked("the engine", &error)]);
        let pods = workloads.pods(&object);
        findings.extend(Box::pin(token_keys::check(cluster, &object, &pods)).await);
        if options.production {
            Box::pin(production::extend(cluster, &object, &pods, &mut findings)).await;
        }
        Section { subject, findings }
    };
    sections.extend(
        futures::stream::iter(engines).map(check).buffered(CONCURRENT_ENGINES).collect::<Vec<_>>().await,
    );
    sections.extend(orphaned);
    let count = |level| {
        sections.iter().flat_map(|section| &section.findings).filter(|one| one.level == level).count()
    };
    let report = Report { failures: count(Level::Failure), warnings: count(Level::Warning), sections };
    options.output.print(&report, |Report { failures, warnings, sections }| {
        let sections: String = sections.iter().map(|section| format!("{section}\n")).collect();
        format!("{sections}Failures: {failures}, warnings: {warnings}")
    });
    Ok(if report.failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
