//! Runs the selected tests, one stage at a time.

use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};
use decree_e2e::TestCluster;
use decree_e2e::parts::progress::Progress;

use crate::binaries::Binary;
use crate::nextest::Nextest;
use crate::results::Results;
use crate::selection::Stage;

/// The selected tests and what they run on.
#[derive(Debug, Clone)]
pub(crate) struct Runner<'a> {
    pub(crate) cluster: &'a TestCluster,
    pub(crate) nextest: &'a Nextest,
    /// Each lists only its selected tests.
    pub(crate) binaries: &'a [Binary],
    /// Additional environment variables for the tests.
    pub(crate) environment: Vec<(&'static str, String)>,
    pub(crate) progress: &'a Progress,
    pub(crate) results: &'a Results,
}

impl Runner<'_> {
    /// Whether a selected test is in a stage that `wanted` accepts.
    pub(crate) fn has(&self, wanted: impl Fn(Stage) -> bool) -> bool {
        self.binaries.iter().flat_map(|binary| &binary.tests).any(|test| wanted(test.stage))
    }

    /// Runs a stage's tests in one queue, even after a failure, and reports all failures.
    pub(crate) fn run(&self, stage: Stage) -> Result<()> {
        let mut binaries: Vec<Binary> = self.binaries.iter().map(|binary| binary.only(stage)).collect();
        binaries.retain(|binary| !binary.tests.is_empty());
        if binaries.is_empty() {
            return Ok(());
        }
        let mut command = match stage {
            Stage::Local => Command::new(&self.nextest.program),
            _ => self.cluster.command_inside(&self.nextest.program),
        };
        command.envs(self.environment.iter().cloned());
        let run = || self.nextest.run(command, stage, &binaries, self.results);
        self.progress.step(stage.title(), None, run).context(stage.title())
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
