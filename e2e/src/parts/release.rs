//! The released programs and charts, built from Git history for the upgrade tests and the benchmarks.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::cache::{BuildContext, Recipe};

/// A released commit.
#[derive(Debug, Clone, Copy)]
pub struct Release {
    pub commit: &'static str,
    /// The protocol level that its sidecars report.
    pub level: u32,
    /// Whether the tests use its `decree` command.
    has_cli: bool,
}

impl Release {
    /// The first commit of 0.1.0.
    pub(crate) const FIRST: Self = Self { commit: "768797b", level: 2, has_cli: false };
    /// The second commit of 0.1.0, which adds snapshots.
    pub const WITH_SNAPSHOTS: Self = Self { commit: "b4f0fd5", level: 6, has_cli: false };
    pub const V0_2: Self = Self { commit: "04099b7a", level: 10, has_cli: true };
    pub const V0_3: Self = Self { commit: "0106faee", level: 15, has_cli: true };
    pub const V0_4: Self = Self { commit: "68199348", level: 19, has_cli: true };
    pub const V0_5: Self = Self { commit: "3dc00f3a", level: 20, has_cli: true };
    pub const V0_6: Self = Self { commit: "9baffeab", level: 21, has_cli: true };
    pub const V0_7: Self = Self { commit: "187255a3", level: 22, has_cli: true };

    /// The only release that this checkout's programs run beside.
    pub const PREVIOUS: Self = Self::V0_7;
    /// The releases whose stored data this checkout opens, oldest first.
    pub const ALL: [Self; 8] = [
        Self::FIRST,
        Self::WITH_SNAPSHOTS,
        Self::V0_2,
        Self::V0_3,
        Self::V0_4,
        Self::V0_5,
        Self::V0_6,
        Self::V0_7,
    ];

    /// The package and the name of each program that the tests run.
    fn programs(self) -> Vec<(&'static str, &'static str)> {
        let mut programs = vec![("decree-operator", "decree-operator"), ("decree-sidecar", "decree-sidecar")];
        if self.has_cli {
            programs.push(("decree-cli", "decree"));
        }
        programs
    }
}

/// The quickest build. The releases' locked dependencies are older than this checkout's, so they share them only with each
/// other, and only if all have the same settings.
const PROFILE: [&str; 5] = [
    "profile.dev.opt-level=0",
    r#"profile.dev.lto="off""#,
    "profile.dev.debug=false",
    "profile.dev.debug-assertions=false",
    r#"profile.dev.package."*".codegen-units=1"#,
];
/// Cargo's arguments for a sidecar with the profile of released images.
const SIDECAR_BUILD: [&str; 4] = ["build", "--locked", "--profile=dist", "--package=decree-sidecar"];

pub(super) fn recipe(release: Release) -> Recipe {
    let programs = release.programs().into_iter().map(|(_, program)| program);
    Recipe {
        name: "decree",
        version: release.commit,
        files: Vec::new(),
        flags: PROFILE.into_iter().chain(programs).map(str::to_owned).collect(),
    }
}

pub(super) fn sidecar_recipe(commit: &'static str) -> Recipe {
    Recipe {
        name: "sidecar",
        version: commit,
        files: Vec::new(),
        flags: SIDECAR_BUILD.map(str::to_owned).into(),
    }
}

/// Builds the commit's sidecar for a benchmark. Its crates have the same artifact names as this checkout's, so `target`
/// must not be the checkout's target directory.
pub(super) fn build_sidecar(context: &BuildContext<'_>, commit: &str, target: &Path) -> Result<()> {
    check_out(context, commit)?;
    let mut cargo = Command::new("cargo");
    cargo.args(SIDECAR_BUILD).current_dir(context.source);
    context.run(cargo.env("CARGO_TARGET_DIR", target).env("CARGO_BUILD_BUILD_DIR", target))?;
    fs::copy(target.join("dist/decree-sidecar"), context.output.join("decree-sidecar"))?;
    Ok(())
}

/// Unpacks the commit from the repository in the working directory.
fn check_out(context: &BuildContext<'_>, commit: &str) -> Result<()> {
    let archive = context.source.join("release.tar");
    let export = r#"git -C "$(git rev-parse --show-toplevel)" archive --output "$0" "$1""#;
    context.run(Command::new("sh").args(["-c", export]).arg(&archive).arg(commit)).with_context(|| {
        format!("export commit {commit}; in a shallow clone, run `git fetch --unshallow`")
    })?;
    tar::Archive::new(fs::File::open(&archive)?).unpack(context.source)?;

    // Releases share artifact names, and Cargo would take files with the commit's time for unchanged.
    context.run(Command::new("find").arg(context.source).args(["-name", "*.rs", "-exec", "touch", "{}", "+"]))
}

/// Builds the release's programs for tests. Keeps their dependencies in `compiled`, for the other releases.
pub(super) fn build(context: &BuildContext<'_>, release: Release, compiled: &Path) -> Result<()> {
    check_out(context, release.commit)?;
    let target = context.source.join("target");
    let mut cargo = Command::new("cargo");
    cargo.args(["build", "--locked"]).current_dir(context.source);
    let programs = release.programs();
    for &(package, program) in &programs {
        cargo.args(["--package", package, "--bin", program]);
    }
    for setting in PROFILE {
        cargo.args(["--config", setting]);
    }
    cargo
        .env("CARGO_TARGET_DIR", &target)
        .env("CARGO_BUILD_BUILD_DIR", compiled)
        // Each of these gives the release's crates other artifact names than this checkout's.
        .env_remove("RUSTC_WORKSPACE_WRAPPER")
        .env("CARGO_INCREMENTAL", "0");
    decree_start::remove_package_variables(&mut cargo);
    context.run(&mut cargo)?;

    for (_, program) in programs {
        fs::copy(target.join("debug").join(program), context.output.join(program))?;
    }
    Ok(fs::rename(context.source.join("charts"), context.output.join("charts"))?)
}
