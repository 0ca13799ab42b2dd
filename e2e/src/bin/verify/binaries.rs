//! Compiles the test binaries and lists their tests.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use decree_e2e::{TestCluster, install};
use serde_json::Value;

use crate::selection::{Stage, Test};

/// A compiled test binary.
#[derive(Debug, Clone, Default)]
pub(crate) struct Binary {
    /// The path of its root source file in the workspace.
    pub(crate) source: String,
    pub(crate) executable: PathBuf,
    /// Its package's directory, which is where Cargo would run it.
    pub(crate) package: PathBuf,
    pub(crate) tests: Vec<Test>,
}

impl Binary {
    /// Whether its source is in one of these directories.
    pub(crate) fn is_in(&self, directories: &[&str]) -> bool {
        directories.iter().any(|directory| self.source.starts_with(directory))
    }

    /// Two copies that list the first and the second half of a stage's tests.
    pub(crate) fn halves(&self, stage: Stage) -> (Self, Self) {
        let mut front: Vec<Test> = self.tests.iter().filter(|test| test.stage == stage).cloned().collect();
        let back = front.split_off(front.len() / 2);
        (Self { tests: front, ..self.clone() }, Self { tests: back, ..self.clone() })
    }

    /// Lists the runs on the newest Kubernetes too.
    pub(crate) fn add_newest(&mut self) {
        let repeated: Vec<Test> = self.tests.iter().filter_map(Test::on_newest).collect();
        self.tests.extend(repeated);
    }

    /// Moves those runs to a copy.
    pub(crate) fn take_newest(&mut self) -> Self {
        let tests = self.tests.extract_if(.., |test| test.is_on_newest).collect();
        Self { tests, ..self.clone() }
    }
}

pub(crate) fn tests(binaries: &[Binary]) -> Vec<&Test> {
    binaries.iter().flat_map(|binary| &binary.tests).collect()
}

/// Runs `cargo build` for `targets` and returns the test binaries among them, in a stable order.
pub(crate) fn compile(cluster: &TestCluster, targets: &[&str]) -> Result<Vec<Binary>> {
    let messages = tempfile::NamedTempFile::new().context("create a file for Cargo's messages")?;
    let mut build = install::cargo(cluster, &["build", "--locked", "--quiet"])?;
    build.args(targets).arg("--message-format=json-render-diagnostics").stdout(messages.reopen()?);
    install::check(&mut build, "cargo build")?;

    let workspace = build.get_current_dir().context("find the workspace")?;
    let mut binaries = Vec::new();
    for line in std::fs::read_to_string(messages.path())?.lines() {
        let message: Value = serde_json::from_str(line).context("parse a message from Cargo")?;
        if message["reason"] == "compiler-artifact" && message["profile"]["test"] == true {
            binaries.push(Binary::of_artifact(&message, workspace)?);
        }
    }
    binaries.sort_by(|a, b| a.source.cmp(&b.source));
    Ok(binaries)
}

impl Binary {
    fn of_artifact(artifact: &Value, workspace: &Path) -> Result<Self> {
        let field = |pointer: &str| {
            artifact
                .pointer(pointer)
                .and_then(Value::as_str)
                .with_context(|| format!("find {pointer} in {artifact}"))
        };
        let target = field("/target/name")?;
        let executable = Path::new(field("/executable")?);
        let source = Path::new(field("/target/src_path")?);
        let ignored = ignore_reasons(executable)?;
        let test = |name: String| Test::new(target, &name, ignored.get(&name).map(String::as_str));
        Ok(Self {
            source: source.strip_prefix(workspace).unwrap_or(source).display().to_string(),
            executable: executable.to_owned(),
            package: Path::new(field("/manifest_path")?).with_file_name(""),
            tests: list(executable, &[])?.into_iter().filter_map(test).collect(),
        })
    }
}

fn list(executable: &Path, options: &[&str]) -> Result<BTreeSet<String>> {
    let listing = output_of(Command::new(executable).args(["--list", "--format=terse"]).args(options))?;
    Ok(listing.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// The reason of each ignored test. A listing omits them, but a run that selects only ignored tests prints them.
fn ignore_reasons(executable: &Path) -> Result<BTreeMap<String, String>> {
    let names = list(executable, &["--ignored"])?;
    // Given no names, the binary would run all of its tests.
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }
    let output = output_of(Command::new(executable).args(["--color=never", "--exact"]).args(&names))?;
    let with_reason = |name: String| {
        let prefix = format!("test {name} ... ignored, ");
        let reason = output.lines().find_map(|line| line.strip_prefix(&prefix));
        let reason = reason.with_context(|| format!("{name} must say what it needs in its #[ignore]"))?;
        Ok((name, reason.to_owned()))
    };
    names.into_iter().map(with_reason).collect()
}

fn output_of(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("start {program}"))?;
    ensure!(output.status.success(), "{program} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
