//! Collects the tests' results from nextest's JUnit reports, and summarizes them.

use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Result, ensure};
use parking_lot::Mutex;

/// Lines of a test's error to repeat at the end of the run.
const MAX_ERROR_LINES: usize = 20;
const SLOWEST: usize = 10;

/// A test that has run.
#[derive(Debug)]
pub(crate) struct Finished {
    name: String,
    seconds: f64,
    error: Option<String>,
}

/// The results of all stages.
#[derive(Debug, Default)]
pub(crate) struct Results {
    finished: Mutex<Vec<Finished>>,
    skipped: AtomicUsize,
}

impl Results {
    /// Counts the tests, and fails with their errors if any has failed.
    pub(crate) fn add(&self, tests: Vec<Finished>) -> Result<()> {
        let describe = |test: &Finished| Some(format!("\n\n{} failed:\n{}", test.name, test.error.as_ref()?));
        let errors: String = tests.iter().filter_map(describe).collect();
        self.finished.lock().extend(tests);
        ensure!(errors.is_empty(), errors);
        Ok(())
    }

    pub(crate) fn count_skipped(&self) {
        self.skipped.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn skipped(&self) -> usize {
        self.skipped.load(Ordering::Relaxed)
    }

    /// One line for each of the slowest tests.
    pub(crate) fn slowest(&self) -> Vec<String> {
        let mut finished = self.finished.lock();
        finished.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
        finished.iter().take(SLOWEST).map(|test| format!("{:>6.1} s  {}", test.seconds, test.name)).collect()
    }

    /// One line for each test that has failed.
    pub(crate) fn failed(&self) -> Vec<String> {
        let finished = self.finished.lock();
        let failed = finished.iter().filter(|test| test.error.is_some());
        failed.map(|test| format!("FAILED: {}", test.name)).collect()
    }

    /// The run's last line. A failed check or set-up step counts as one failure, so a failed run never has "0 failed".
    pub(crate) fn counts(&self, has_run_failed: bool) -> String {
        let finished = self.finished.lock();
        let passed = finished.iter().filter(|test| test.error.is_none()).count();
        let failed = (finished.len() - passed).max(has_run_failed.into());
        format!("{passed} passed, {failed} failed, {} skipped", self.skipped())
    }
}

/// Reads a report's test cases. Nextest escapes their output, so every `<` starts a tag.
pub(crate) fn parse_junit(report: &str) -> Option<Vec<Finished>> {
    report.split("<testcase").skip(1).map(parse_case).collect()
}

fn parse_case(case: &str) -> Option<Finished> {
    let name = format!("{} {}", attribute(case, "classname")?, attribute(case, "name")?);
    let error = match case.split('<').find(|tag| tag.starts_with("failure") || tag.starts_with("error")) {
        Some(element) => Some(parse_error(element)?),
        None => None,
    };
    Some(Finished { name, seconds: attribute(case, "time")?.parse().ok()?, error })
}

fn parse_error(element: &str) -> Option<String> {
    let (tag, text) = element.split_once('>')?;
    let text = if text.trim().is_empty() { attribute(tag, "type")? } else { text };
    let lines = text.lines().take_while(|line| *line != "stack backtrace:").take(MAX_ERROR_LINES);
    let mut error = lines.collect::<Vec<_>>().join("\n");
    for (entity, character) in
        [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")]
    {
        error = error.replace(entity, character);
    }
    Some(error)
}

fn attribute<'a>(element: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = element.split_once(&format!(" {name}=\""))?;
    rest.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPORT: &str = r#"<testsuite name="a" tests="3" errors="0" failures="2">
        <testcase name="passes" classname="a" timestamp="2027-01-01T00:00:00Z" time="9.000"></testcase>
        <testcase name="panics" classname="a" time="0.200">
            <failure message="m" type="test failure">1 &lt; 2
stack backtrace:
   0: main</failure>
        </testcase>
        <testcase name="hangs" classname="a" time="60.000"><failure type="test timeout"/></testcase>
    </testsuite>"#;

    #[test]
    fn a_report_gives_the_counts_the_errors_and_the_slowest_tests() {
        let results = Results::default();
        let error = results.add(parse_junit(REPORT).unwrap()).unwrap_err();
        assert_eq!(error.to_string(), "\n\na panics failed:\n1 < 2\n\na hangs failed:\ntest timeout");
        assert_eq!(results.counts(true), "1 passed, 2 failed, 0 skipped");
        assert_eq!(results.failed(), ["FAILED: a panics", "FAILED: a hangs"]);
        assert_eq!(results.slowest(), ["  60.0 s  a hangs", "   9.0 s  a passes", "   0.2 s  a panics"]);
    }

    #[test]
    fn a_run_that_fails_outside_the_tests_counts_one_failure() {
        assert_eq!(Results::default().counts(true), "0 passed, 1 failed, 0 skipped");
    }
}
