//! Runs tests with cargo-nextest. It gets a description of the compiled binaries, so it never starts a build.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use decree_e2e::parts::progress::Progress;
use decree_e2e::test_run::short_or_long;
use decree_e2e::{TestCluster, install};
use serde_json::{Map, Value, json};

use crate::binaries::{Binary, output_of, tests};
use crate::results::{self, Results};
use crate::selection::Stage;

/// With more, the local tests would run out of port ranges.
const MAX_CORES: usize = 8;

/// The installed program, and what it needs to know about the workspace.
#[derive(Debug)]
pub(crate) struct Nextest {
    pub(crate) program: PathBuf,
    target: PathBuf,
    cargo_metadata: String,
    host: Value,
}

impl Nextest {
    pub(crate) fn prepare(cluster: &TestCluster, progress: &Progress) -> Result<Self> {
        let mut metadata = install::cargo(cluster, &["metadata", "--format-version=1", "--no-deps"])?;
        Ok(Self {
            program: cluster.parts().ensure_nextest(progress)?,
            target: std::path::absolute(install::target_directory(cluster)?)?,
            cargo_metadata: output_of(&mut metadata)?,
            host: describe_host()?,
        })
    }

    /// Runs the tests that `binaries` list, and adds them to `results`. `command` must start [`Self::program`].
    pub(crate) fn run(
        &self,
        mut command: Command,
        stage: Stage,
        binaries: &[Binary],
        results: &Results,
    ) -> Result<()> {
        let directory = tempfile::tempdir().context("create a directory for nextest")?;
        let write = |name: &str, content: &str| {
            let path = directory.path().join(name);
            fs::write(&path, content).with_context(|| format!("write {name} for nextest")).map(|()| path)
        };
        let profile = if stage == Stage::Local { "local" } else { "cluster" };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let settings = write("run.toml", &run_settings(directory.path()))?;
        command
            .args(["nextest", "run", "--profile", profile, "--run-ignored=all", "--retries=0"])
            .args(["--user-config-file=none", "--show-progress=counter", "--no-input-handler"])
            .arg(format!("--test-threads={}", slots(stage, cores)))
            .arg("--config-file")
            .arg(install::workspace().join("e2e/nextest.toml"))
            .arg(format!("--tool-config-file=verify:{}", settings.display()))
            .arg("--cargo-metadata")
            .arg(write("cargo.json", &self.cargo_metadata)?)
            .arg("--binaries-metadata")
            .arg(write("binaries.json", &self.describe(binaries).to_string())?)
            // An error's backtrace would push its message out of a truncated CI log.
            .env("RUST_LIB_BACKTRACE", "0")
            .env("CARGO_TARGET_DIR", &self.target)
            .stdin(Stdio::null());
        for binary in binaries {
            for test in &binary.tests {
                command.arg(format!("-Ebinary_id(={}) & test(={})", binary.id(), test.name));
            }
        }
        let status = command.status().context("start nextest")?;

        let report = fs::read_to_string(directory.path().join(profile).join("junit.xml"))
            .with_context(|| format!("read the report of nextest ({status}); see its output above"))?;
        let finished = results::parse_junit(&report).context("parse the report of nextest")?;
        let count = finished.len();
        let selected = tests(binaries).len();
        let complete = format!("{count} of {selected} tests ran");
        results.add(finished).with_context(|| complete.clone())?;
        ensure!(status.success() && count == selected, "{complete} ({status}); see the output above");
        Ok(())
    }

    /// Describes the binaries as `cargo nextest list --list-type binaries-only` does.
    fn describe(&self, binaries: &[Binary]) -> Value {
        let describe = |binary: &Binary| {
            let description = json!({
                "binary-id": binary.id(),
                "binary-name": binary.name,
                "package-id": binary.package_id,
                "kind": binary.kind,
                "binary-path": binary.executable,
                "build-platform": "target",
            });
            (binary.id(), description)
        };
        json!({
            "rust-build-meta": {
                "target-directory": self.target,
                "base-output-directories": ["debug"],
                "non-test-binaries": {},
                "linked-paths": [],
                "platforms": {"host": self.host, "targets": []},
            },
            "rust-binaries": binaries.iter().map(describe).collect::<Map<_, _>>(),
        })
    }
}

/// The compiler's platform, and the directory of its shared libraries.
fn describe_host() -> Result<Value> {
    let output = output_of(Command::new("rustc").args(["--print=host-tuple", "--print=target-libdir"]))?;
    let (triple, libraries) = output.trim().split_once('\n').context("parse the output of rustc")?;
    Ok(json!({
        "platform": {"triple": triple, "target-features": "unknown"},
        "libdir": {"status": "available", "path": libraries},
    }))
}

/// Where one run writes its report, and when it stops the tests that hang.
fn run_settings(directory: &Path) -> String {
    let timeout = short_or_long("2h", "3h");
    format!(
        "store.dir = {directory:?}\n\
         profile.default.junit.path = 'junit.xml'\n\
         profile.default.global-timeout = '{timeout}'\n"
    )
}

/// The size of a stage's queue. `e2e/nextest.toml` says how many slots each test takes.
fn slots(stage: Stage, cores: usize) -> usize {
    let cores = cores.min(MAX_CORES);
    match stage {
        Stage::Local => 8 * cores + 1,
        // All tests share three brokers and one operator, which more cores do not make larger.
        Stage::Kafka => (2 * cores).min(8),
        // With four on two cores, sidecars miss probes and heartbeats.
        Stage::Parallel => (cores + 1).min(6),
        Stage::Installation | Stage::Serial => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_cores_run_more_tests_except_those_that_need_the_cluster_alone() {
        for stage in [Stage::Local, Stage::Kafka, Stage::Parallel] {
            assert!(slots(stage, 2) < slots(stage, 4), "{stage:?}");
            assert_eq!(slots(stage, 128), slots(stage, MAX_CORES), "{stage:?}");
        }
        assert_eq!([Stage::Installation, Stage::Serial].map(|stage| slots(stage, 128)), [1, 1]);
    }
}
