//! The series that Prometheus would store after scraping the programs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::query::{self, Selector};

/// The labels that the Prometheus Operator gives each target of a PodMonitor or ServiceMonitor.
const TARGET_LABELS: [&str; 7] = ["job", "instance", "namespace", "pod", "container", "endpoint", "service"];
/// The reasons that only the previous release's sidecars report. They run beside this release's alerts during an upgrade.
const PREVIOUS_REASONS: [&str; 1] = ["UnreplicatedWrites"];

#[derive(Debug, Default)]
pub(super) struct Exported {
    /// The values of each label of each metric.
    metrics: BTreeMap<String, BTreeMap<String, BTreeSet<String>>>,
    /// A result, condition or reason is exported only once it has occurred, so the others are looked up in the source code.
    sources: String,
}

impl Exported {
    /// Adds the response of one program's `/metrics`. `sources` is the directory of its source code.
    pub(super) fn add_target(&mut self, job: &str, exposition: &str, sources: &Path) -> Result<()> {
        for sample in exposition.lines().filter(|line| !line.starts_with('#')).chain(["up 1"]) {
            let (series, _) = sample.rsplit_once(' ').with_context(|| format!("parse {sample}"))?;
            let Selector { metric, labels, .. } =
                query::parse(series)?.selectors.pop().context(sample.to_owned())?;
            let clash = labels.iter().find(|(label, _)| TARGET_LABELS.contains(label));
            ensure!(clash.is_none(), "Prometheus would rename the label {clash:?} of {metric}");
            let known = self.metrics.entry(metric.to_owned()).or_default();
            for (label, value) in
                labels.into_iter().chain([("job", job), ("namespace", "any"), ("pod", "any")])
            {
                known.entry(label.to_owned()).or_default().insert(value.to_owned());
            }
        }
        self.add_sources(sources)
    }

    pub(super) fn add_sources(&mut self, path: &Path) -> Result<()> {
        if path.is_dir() {
            return fs::read_dir(path)?.try_for_each(|entry| self.add_sources(&entry?.path()));
        }
        self.sources.push_str(&String::from_utf8_lossy(&fs::read(path)?));
        Ok(())
    }

    /// Fails if the expression, or the Grafana legend of its result, uses anything that is not exported.
    pub(super) fn check(&self, expression: &str, legend: &str) -> Result<()> {
        let query = query::parse(expression)?;
        ensure!(!query.selectors.is_empty(), "the expression has no metric");
        let shown: Vec<&str> =
            legend.split("{{").skip(1).filter_map(|rest| rest.split("}}").next()).collect();
        for label in &shown {
            ensure!(query.groupings.iter().all(|kept| kept.contains(label)), "`by` drops the label {label}");
        }
        for Selector { metric, labels, is_filter } in &query.selectors {
            let known = self.metrics.get(*metric).with_context(|| format!("{metric} is not exported"))?;
            let values =
                |label: &str| known.get(label).with_context(|| format!("{metric} has no label {label}"));
            let grouped = query.groupings.iter().flatten().filter(|_| !is_filter);
            for label in grouped.chain(&query.joined_on).chain(&shown) {
                values(label)?;
            }
            for (label, pattern) in labels {
                let values = values(label)?;
                // A value that starts with `$` is a variable of the dashboard.
                for value in pattern.split('|').filter(|value| !value.starts_with('$')) {
                    let can_occur = ["result", "type", "reason", "group", "ready"].contains(label)
                        && (self.sources.contains(&format!("\"{value}\""))
                            || PREVIOUS_REASONS.contains(&value));
                    ensure!(
                        values.contains(value) || can_occur,
                        "{label} of {metric} never has the value {value}"
                    );
                }
            }
        }
        Ok(())
    }
}
