//! Asks Cargo which crates each released program links.
//!
//! The graph comes from `cargo tree`. That of `cargo metadata` has the features of the whole workspace, according to which
//! the `decree` command would link librdkafka.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use decree_e2e::install;
use serde::Deserialize;

const PROGRAMS: [&str; 3] = ["decree-cli", "decree-operator", "decree-sidecar"];
const TARGETS: [&str; 2] = ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu"];

/// A package in the output of `cargo metadata`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) authors: Vec<String>,
    /// `None` for Decree's own crates.
    pub(crate) source: Option<String>,
    /// The native library that it links.
    pub(crate) links: Option<String>,
    license: Option<String>,
    manifest_path: PathBuf,
}

impl Package {
    pub(crate) fn directory(&self) -> PathBuf {
        self.manifest_path.with_file_name("")
    }

    /// The SPDX expression. Older crates write `/` for `OR`.
    pub(crate) fn license(&self) -> Result<String> {
        let license = self.license.as_ref().with_context(|| format!("{} declares no license", self.name))?;
        Ok(license.split('/').map(str::trim).collect::<Vec<_>>().join(" OR "))
    }
}

#[derive(Debug)]
pub(crate) struct Program {
    pub(crate) root: Package,
    /// Every linked package, including the root, with its direct dependencies.
    pub(crate) graph: BTreeMap<Package, BTreeSet<Package>>,
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

pub(crate) fn read(checkout: &Path) -> Result<Vec<Program>> {
    let cargo = |arguments: &[&str], target_flag: &str| {
        let mut cargo = Command::new("cargo");
        cargo.args(arguments).args(["--locked", "--color=never"]).current_dir(checkout);
        stdout(cargo.args(TARGETS.map(|target| format!("{target_flag}={target}"))), "cargo")
    };
    let metadata = cargo(&["metadata", "--format-version=1"], "--filter-platform")?;
    let metadata: Metadata = serde_json::from_str(&metadata).context("parse the output of cargo metadata")?;
    let program = |name: &str| {
        let tree =
            ["tree", "--package", name, "--edges=normal,no-proc-macro", "--prefix=depth", "--format= {p}"];
        parse_tree(&cargo(&tree, "--target")?, &metadata.packages)
    };
    PROGRAMS.into_iter().map(program).collect()
}

/// Parses lines such as `2 serde v1.0.0`, which start with their depth. There is one tree for each target.
fn parse_tree(tree: &str, packages: &[Package]) -> Result<Program> {
    let mut graph: BTreeMap<Package, BTreeSet<Package>> = BTreeMap::new();
    let mut ancestors: Vec<&Package> = Vec::new();
    for line in tree.lines().filter(|line| !line.is_empty()) {
        let (depth, package) =
            parse_line(line, packages).with_context(|| format!("parse {line:?} from cargo tree"))?;
        ancestors.truncate(depth);
        if let Some(&parent) = ancestors.last() {
            graph.entry(parent.clone()).or_default().insert(package.clone());
        }
        graph.entry(package.clone()).or_default();
        ancestors.push(package);
    }
    let root = ancestors.first().copied().context("cargo tree printed nothing")?;
    Ok(Program { root: root.clone(), graph })
}

fn parse_line<'a>(line: &str, packages: &'a [Package]) -> Option<(usize, &'a Package)> {
    let mut words = line.split(' ');
    let depth = words.next()?;
    let name = words.next()?;
    let version = words.next()?.strip_prefix('v')?;
    let package = packages.iter().find(|package| package.name == name && package.version == version)?;
    Some((depth.parse().ok()?, package))
}

/// The directory in which the toolchain keeps the standard library's notices.
pub(crate) fn rust_documents(checkout: &Path) -> Result<PathBuf> {
    let sysroot = stdout(Command::new("rustc").arg("--print=sysroot").current_dir(checkout), "rustc")?;
    Ok(Path::new(sysroot.trim()).join("share/doc/rust"))
}

fn stdout(command: &mut Command, what: &str) -> Result<String> {
    let file = tempfile::NamedTempFile::new()?;
    install::check(command.stdout(file.reopen()?), what)?;
    Ok(fs::read_to_string(file.path())?)
}
