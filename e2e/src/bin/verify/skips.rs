//! Skips the tests that cannot run on this machine or cluster, or fails a run that may not skip them.

use anyhow::{Result, bail, ensure};
use decree_e2e::parts::progress::Progress;
use decree_start::machine::{BROKERS, IPV6, KUBERNETES, Machine, Missing};

use crate::binaries::{Binary, tests};
use crate::results::Results;
use crate::selection::{Selection, Test};

const NOTHING_TO_RUN: &str = "this machine can run none of the selected tests";

/// What this machine lacks, and whether the run may skip tests for that.
#[derive(Debug)]
pub(crate) struct Skips {
    machine: Machine,
    /// The setting that forbids skipping.
    forbidden_by: Option<&'static str>,
}

impl Skips {
    /// Probes the machine and prints the result. Fails if it is already known that the run cannot pass.
    pub(crate) fn probe(selection: &Selection) -> Result<Self> {
        let is_for_cluster = |capability: &_| [KUBERNETES, BROKERS].contains(capability);
        let machine =
            Machine::probe(|capability| selection.has_cluster_tests() || !is_for_cluster(capability));
        eprintln!("{}", machine.report());
        let is_ci = std::env::var("CI").is_ok_and(|value| value == "true" || value == "1");
        let forbidden_by = if is_ci { Some("CI=true") } else { selection.full.then_some("--full") };
        let skips = Self { machine, forbidden_by };
        // What a filter selects is known only after the build.
        if selection.filter.is_some() {
            return Ok(skips);
        }
        for missing in &skips.machine.missing {
            if selection.has_local_tests() || is_for_cluster(missing.capability) {
                skips.ensure_allowed(missing)?;
            }
            ensure!(selection.has_local_tests() || *missing.capability != BROKERS, NOTHING_TO_RUN);
        }
        Ok(skips)
    }

    /// Whether the machine can install everything that the tests use.
    pub(crate) fn can_fetch_all_parts(&self) -> bool {
        self.machine.missing.iter().all(|missing| *missing.capability == IPV6)
    }

    /// Drops and reports the tests that this machine cannot run. Fails if that is forbidden, or leaves none.
    pub(crate) fn apply(
        &self,
        binaries: &mut [Binary],
        progress: &Progress,
        results: &Results,
    ) -> Result<()> {
        for missing in &self.machine.missing {
            let is_affected = |test: &Test| test.needs(missing.capability);
            if tests(binaries).into_iter().any(is_affected) {
                self.ensure_allowed(missing)?;
            }
            let reason = format!("needs {}", missing.capability.name);
            skip(binaries, |test| is_affected(test).then_some(reason.as_str()), progress, results);
        }
        ensure!(!tests(binaries).is_empty(), NOTHING_TO_RUN);
        Ok(())
    }

    fn ensure_allowed(&self, missing: &Missing) -> Result<()> {
        let Missing { capability, problem } = *missing;
        // Many CI machines have no IPv6.
        if let Some(setting) = self.forbidden_by
            && *capability != IPV6
        {
            bail!("{setting} does not allow skipping the tests that need {}: {problem}", capability.name);
        }
        Ok(())
    }
}

/// Drops the tests for which `reason` returns one, and reports them as skipped.
pub(crate) fn skip<'a>(
    binaries: &mut [Binary],
    reason: impl Fn(&Test) -> Option<&'a str>,
    progress: &Progress,
    results: &Results,
) {
    for binary in binaries {
        binary.tests.retain(|test| {
            let Some(reason) = reason(test) else { return true };
            progress.print_line(&format!("skipping {}: it {reason}", test.title()));
            results.count_skipped();
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names of the tests that remain on a machine without IPv6 and brokers, and the number of skipped ones.
    fn remaining(reasons: &[&str], forbidden_by: Option<&'static str>) -> Result<(Vec<String>, usize)> {
        let missing = [&IPV6, &BROKERS].map(|capability| Missing { capability, problem: "why" }).into();
        let skips = Skips { machine: Machine { missing, ..Machine::default() }, forbidden_by };
        let listed = reasons.iter().filter_map(|reason| Test::new("any", reason, Some(reason))).collect();
        let mut binaries = [Binary { tests: listed, ..Binary::default() }];
        let results = Results::default();
        skips.apply(&mut binaries, &Progress::new(), &results)?;
        Ok((tests(&binaries).iter().map(|test| test.title()).collect(), results.skipped()))
    }

    #[test]
    fn a_test_that_cannot_run_is_counted_once_and_the_others_remain() {
        let result = remaining(&["needs Kafka and IPv6", "needs Pulsar", "needs Redis"], None);
        assert_eq!(result.unwrap(), (vec!["needs Redis".to_owned()], 2));
    }

    #[test]
    fn ci_may_skip_only_for_ipv6() {
        assert_eq!(remaining(&["needs IPv6", "needs Redis"], Some("CI=true")).unwrap().1, 1);
        let error = remaining(&["needs Kafka", "needs Redis"], Some("CI=true")).unwrap_err();
        assert_eq!(error.to_string(), "CI=true does not allow skipping the tests that need brokers: why");
    }

    #[test]
    fn a_run_that_would_skip_every_test_fails() {
        assert_eq!(remaining(&["needs Kafka"], None).unwrap_err().to_string(), NOTHING_TO_RUN);
    }
}
