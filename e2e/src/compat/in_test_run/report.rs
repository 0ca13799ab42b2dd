//! Incremental parser for libtest output.

use std::collections::VecDeque;

/// Lines of failure output to repeat. The last lines are kept, because a test prints its error last.
const MAX_FAILURE_LINES: usize = 80;

/// The running tests and the output of failed ones.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// libtest names a test when it starts if tests run serially, and otherwise after it has run for a
    /// minute.
    running: Vec<String>,
    /// Lines between `failures:` and the result line.
    failures: VecDeque<String>,
    in_failures: bool,
    /// Inside a stack backtrace, which is omitted because it would push the error out.
    in_backtrace: bool,
    /// Passed and failed tests in the last result line. Earlier ones come from child processes of tests.
    counts: (usize, usize),
    /// The current, incomplete line.
    line: Vec<u8>,
}

impl Report {
    pub(super) fn feed(&mut self, output: &[u8]) {
        for byte in output {
            match byte {
                b'\n' => {
                    let line = String::from_utf8_lossy(&std::mem::take(&mut self.line)).into_owned();
                    self.feed_line(&line);
                }
                byte => self.line.push(*byte),
            }
        }
    }

    fn feed_line(&mut self, line: &str) {
        self.counts = counts(line).unwrap_or(self.counts);
        let ends = |text: &str| text == "ok" || text == "FAILED";
        self.in_failures = (self.in_failures || line == "failures:") && !line.starts_with("test result: ");
        self.in_backtrace =
            line.eq_ignore_ascii_case("stack backtrace:") || (self.in_backtrace && line.starts_with(' '));
        if self.in_failures {
            if !self.in_backtrace {
                self.failures.push_back(line.to_owned());
            }
            if self.failures.len() > MAX_FAILURE_LINES {
                self.failures.pop_front();
            }
        } else if let Some((name, rest)) = parse_status_line(line) {
            self.running.retain(|other| other != name);
            if !ends(rest) && !rest.starts_with("ignored") {
                self.running.push(name.to_owned());
            }
        } else if ends(line) {
            // A serial test printed output, so its result is on a separate line.
            self.running.pop();
        }
    }

    /// The numbers of passed and failed tests.
    pub(super) fn counts(&self) -> (usize, usize) {
        self.counts
    }

    /// Names of the running tests.
    pub(super) fn running(&self) -> String {
        let line = String::from_utf8_lossy(&self.line);
        let mut names = self.running.clone();
        names.extend(parse_status_line(&line).map(|(name, _)| name.to_owned()));
        if names.is_empty() { "none that has run for a minute".into() } else { names.join(", ") }
    }

    /// The last lines of failure output, each preceded by a newline. Empty if no test failed.
    pub(super) fn failures(&self) -> String {
        self.failures.iter().flat_map(|line| ["\n", line]).collect()
    }
}

/// Parses a line such as `test result: ok. 3 passed; 0 failed; …`.
fn counts(line: &str) -> Option<(usize, usize)> {
    let (_, numbers) = line.strip_prefix("test result: ")?.split_once(". ")?;
    let (passed, rest) = numbers.split_once(" passed; ")?;
    let (failed, _) = rest.split_once(" failed")?;
    Some((passed.parse().ok()?, failed.parse().ok()?))
}

/// Splits a test's status line into its name and the remainder.
fn parse_status_line(line: &str) -> Option<(&str, &str)> {
    let line = line.strip_prefix("test ")?;
    line.split_once(" ... ").or_else(|| line.split_once(" has been running for "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(output: &str) -> Report {
        let mut report = Report::default();
        report.feed(output.as_bytes());
        report
    }

    #[test]
    fn a_test_without_a_result_is_reported_as_running() {
        let names = |output: &str| report(output).running();
        assert_eq!(names("\nrunning 2 tests\ntest a::b ... ok\n"), "none that has run for a minute");
        let parallel =
            "test a has been running for over 60 seconds\ntest b has been running for over 60 seconds\n";
        assert_eq!(names(parallel), "a, b");
        assert_eq!(names(&format!("{parallel}test a ... ok\n")), "b");
        assert_eq!(names("test a ... seed 7\nok\ntest b ... FAILED\ntest c ... "), "c");
        assert_eq!(names("test a ... seed 7: ok\nmore\n"), "a");
    }

    #[test]
    fn the_last_result_line_gives_the_counts() {
        assert_eq!(report("running 2 tests\n").counts(), (0, 0));
        let child = "test result: ok. 1 passed; 0 failed; 0 ignored\n";
        assert_eq!(report(child).counts(), (1, 0));
        let parent = "test result: FAILED. 4 passed; 2 failed; 9 ignored\n";
        assert_eq!(report(&format!("{child}{parent}")).counts(), (4, 2));
    }

    #[test]
    fn the_end_of_the_failure_output_is_kept_without_backtraces() {
        let failed = |lines: usize| {
            let before = "successes:\n\n---- a stdout ----\nwell\n\nfailures:\n\n---- b stdout ----\n";
            let calls = "Stack backtrace:\n   0: main\n             at main.rs\n";
            let error = format!("Error: torn\n\nCaused by:\n    0: why\n\n{calls}");
            let after = "\nfailures:\n    b\n\ntest result: FAILED. 1 passed; 1 failed\nafter\n";
            format!("{before}{}{error}{after}", "more\n".repeat(lines))
        };
        let expected = "Error: torn\n\nCaused by:\n    0: why\n\n\nfailures:\n    b\n";
        let output = report(&failed(1)).failures();
        assert_eq!(output, format!("\nfailures:\n\n---- b stdout ----\nmore\n{expected}"));
        let output = report(&failed(1000)).failures();
        assert!(output.ends_with(expected), "{output}");
        assert_eq!(output.matches('\n').count(), MAX_FAILURE_LINES);
        assert_eq!(report("test a ... ok\n\ntest result: ok. 1 passed\n").failures(), "");
    }
}
