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
    /// Cargo's ID of its package, such as `path+file:///decree/e2e#decree-e2e@0.4.0`.
    pub(crate) package_id: String,
    /// The name of its Cargo target.
    pub(crate) name: String,
    /// The kind of that target, such as `lib`, `bin` or `test`.
    pub(crate) kind: String,
    pub(crate) tests: Vec<Test>,
}

impl Binary {
    /// Its name in nextest.
    pub(crate) fn id(&self) -> String {
        let (path, fragment) = self.package_id.rsplit_once('#').unwrap_or_default();
        // Cargo omits the name if it equals that of the directory.
        let directory = path.rsplit('/').next().unwrap_or_default();
        let package = fragment.split_once('@').map_or(directory, |(name, _)| name);
        match self.kind.as_str() {
            "lib" | "proc-macro" => package.to_owned(),
            "test" => format!("{package}::{}", self.name),
            kind => format!("{package}::{kind}/{}", self.name),
        }
    }

    /// A copy that lists only one stage's tests.
    pub(crate) fn only(&self, stage: Stage) -> Self {
        let mut copy = self.clone();
        copy.tests.retain(|test| test.stage == stage);
        copy
    }

    /// Two copies that list the first and the second half of a stage's tests.
    pub(crate) fn halves(&self, stage: Stage) -> (Self, Self) {
        let mut front = self.only(stage).tests;
        let back = front.split_off(front.len() / 2);
        (Self { tests: front, ..self.clone() }, Self { tests: back, ..self.clone() })
    }

    /// Lists the runs on the newest Kubernetes too.
    pub(crate) fn add_newest(&mut self) {
        let repeated: Vec<Test> = self.tests.iter().filter_map(Test::on_newest).collect();
        self.tests.extend(repeated);
    }

    /// Moves the tests that `wanted` accepts to a copy.
    pub(crate) fn take(&mut self, wanted: impl Fn(&Test) -> bool) -> Self {
        let tests = self.tests.extract_if(.., |test| wanted(test)).collect();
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
            package_id: field("/package_id")?.to_owned(),
            name: target.to_owned(),
            kind: field("/target/kind/0")?.to_owned(),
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

pub(crate) fn output_of(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("start {program}"))?;
    ensure!(output.status.success(), "{program} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
