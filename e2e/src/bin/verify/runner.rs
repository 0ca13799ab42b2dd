//! Runs the selected tests, one stage at a time.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use decree_e2e::parts::progress::Progress;
use decree_e2e::test_run::{self, OutputMode, Tally};
use decree_e2e::{TestCluster, install};

use crate::binaries::Binary;
use crate::selection::Stage;

/// Timeout for one binary's tests in one stage, generous enough for a slow machine.
const TIMEOUT: Duration = Duration::from_secs(2 * 60 * 60);
/// The same with `DECREE_LONG`, which lengthens the fault-injection tests.
const LONG_TIMEOUT: Duration = Duration::from_secs(3 * 60 * 60);
/// Tests that run at once, even on fewer cores: most of their time is spent waiting.
const THREADS: usize = 4;
/// The same for tests that start their own pods. With four on two cores, sidecars miss probes and heartbeats.
const PARALLEL_THREADS: usize = 3;
/// The sidecar's integration tests wait for real timeouts, and four of them leave most of two cores idle.
const SIDECAR_TESTS: &str = "sidecar/tests/integration/";
const SIDECAR_THREADS: usize = 8;
/// The local tests that start sidecars and applications. They would starve a test cluster, and it would slow them down.
const START_PROCESSES: [&str; 3] = ["e2e/tests/e2e/", "operator/cli/tests/", SIDECAR_TESTS];
/// The local tests that run beside those: they have the lowest CPU priority, or mostly wait for timeouts.
const USE_IDLE_TIME: [&str; 2] = ["e2e/simulation/", "sidecar/kafka/"];

/// The titles of the two steps that run local tests.
pub(crate) const LONG_LOCAL_TESTS: &str = "local tests with processes, and the simulation";
pub(crate) const SHORT_LOCAL_TESTS: &str = "unit tests and other short local tests";

/// The selected tests and what they run on.
#[derive(Debug, Clone)]
pub(crate) struct Runner<'a> {
    pub(crate) cluster: &'a TestCluster,
    /// Each lists only its selected tests.
    pub(crate) binaries: &'a [Binary],
    /// Additional environment variables for the tests.
    pub(crate) environment: Vec<(&'static str, String)>,
    pub(crate) progress: &'a Progress,
    pub(crate) tally: &'a Tally,
}

impl Runner<'_> {
    /// Whether a selected test is in a stage that `wanted` accepts.
    pub(crate) fn has(&self, wanted: impl Fn(Stage) -> bool) -> bool {
        self.binaries.iter().flat_map(|binary| &binary.tests).any(|test| wanted(test.stage))
    }

    /// Runs a stage's tests in every binary, even after a failure, and reports all failures.
    pub(crate) fn run(&self, stage: Stage, mode: OutputMode) -> Result<()> {
        if !self.has(|other| other == stage) {
            return Ok(());
        }
        let binaries: Vec<&Binary> = self.binaries.iter().collect();
        self.progress.step(stage.title(), None, || self.run_all(&binaries, stage, mode))
    }

    /// Runs the local tests that need all of the CPU.
    pub(crate) fn run_long_local(&self) -> Result<()> {
        let foreground = self.with_local_tests(|binary| binary.is_in(&START_PROCESSES));
        let mut background = self.with_local_tests(|binary| binary.is_in(&USE_IDLE_TIME));
        if foreground.is_empty() && background.is_empty() {
            return Ok(());
        }
        // The simulation comes last, because it may take as long as the foreground.
        background.reverse();
        self.progress.step(LONG_LOCAL_TESTS, None, || {
            let (first, second) = concurrently(
                || self.run_all(&background, Stage::Local, OutputMode::Buffered),
                || self.run_all(&foreground, Stage::Local, OutputMode::Streamed),
            );
            all([first, second])
        })
    }

    /// Runs all other local tests.
    pub(crate) fn run_short_local(&self, mode: OutputMode) -> Result<()> {
        let binaries =
            self.with_local_tests(|binary| !binary.is_in(&START_PROCESSES) && !binary.is_in(&USE_IDLE_TIME));
        if binaries.is_empty() {
            return Ok(());
        }
        self.progress.step(SHORT_LOCAL_TESTS, None, || self.run_all(&binaries, Stage::Local, mode))
    }

    fn with_local_tests(&self, wanted: impl Fn(&Binary) -> bool) -> Vec<&Binary> {
        let has_local_test = |binary: &Binary| binary.tests.iter().any(|test| test.stage == Stage::Local);
        self.binaries.iter().filter(|binary| wanted(binary) && has_local_test(binary)).collect()
    }

    fn run_all(&self, binaries: &[&Binary], stage: Stage, mode: OutputMode) -> Result<()> {
        all(binaries.iter().map(|binary| self.run_binary(binary, stage, mode)))
    }

    fn run_binary(&self, binary: &Binary, stage: Stage, mode: OutputMode) -> Result<()> {
        let names: Vec<&str> =
            binary.tests.iter().filter(|test| test.stage == stage).map(|test| test.name.as_str()).collect();
        // Given no names, the binary would run all of its tests.
        if names.is_empty() {
            return Ok(());
        }
        let (threads, output) = match stage {
            Stage::Local if binary.is_in(&[SIDECAR_TESTS]) => (SIDECAR_THREADS, "--quiet"),
            Stage::Local => (THREADS, "--quiet"),
            Stage::Installation => (THREADS, "--nocapture"),
            Stage::Kafka => (THREADS, "--show-output"),
            Stage::Parallel => (PARALLEL_THREADS, "--show-output"),
            Stage::Serial => (1, "--nocapture"),
        };
        let mut command = match stage {
            Stage::Local => Command::new(&binary.executable),
            _ => self.cluster.command_inside(&binary.executable),
        };
        command
            .args([&format!("--test-threads={threads}"), output, "--include-ignored", "--exact"])
            .args(names)
            .current_dir(&binary.package)
            .env("CARGO_MANIFEST_DIR", &binary.package)
            // An error's backtrace would push its message out of a truncated CI log.
            .env("RUST_LIB_BACKTRACE", "0")
            .env("CARGO_TARGET_DIR", install::target_directory(self.cluster)?)
            .envs(self.environment.iter().cloned());
        let timeout = test_run::short_or_long(TIMEOUT, LONG_TIMEOUT);
        let what = format!("{} of {}", stage.title(), binary.source);
        test_run::check(&what, &mut command, timeout, mode, self.tally)
    }
}

/// Runs `background` on another thread and `foreground` on this one, and waits for both.
pub(crate) fn concurrently<T>(
    background: impl FnOnce() -> Result<()> + Send,
    foreground: impl FnOnce() -> T,
) -> (Result<()>, T) {
    std::thread::scope(|scope| {
        let thread = scope.spawn(background);
        let result = foreground();
        (thread.join().unwrap_or_else(|_| Err(anyhow!("a background thread panicked"))), result)
    })
}

/// Consumes all results and combines their errors into one.
pub(crate) fn all(results: impl IntoIterator<Item = Result<()>>) -> Result<()> {
    let errors: Vec<String> =
        results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}
