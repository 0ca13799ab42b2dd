//! cargo-nextest for a machine without conda-forge's package: the one on `PATH`, or a build from crates.io.

use std::process::Command;

use anyhow::Result;

use super::cache::{BuildContext, Recipe};
use super::cargo;

pub(super) const PROGRAM: &str = "cargo-nextest";
pub(super) const VERSION: &str = "0.9.132";
/// It only starts processes, so optimizing it is not worth the wait.
const FLAGS: [&str; 4] = ["--locked", "--debug", "--no-default-features", "--features=default-no-update"];

/// Whether [`VERSION`] or a later one is on `PATH`.
pub(super) fn is_on_path() -> bool {
    let output = Command::new(PROGRAM).arg("--version").output();
    output.is_ok_and(|output| is_recent(&String::from_utf8_lossy(&output.stdout)))
}

fn is_recent(version_output: &str) -> bool {
    let numbers = |version: &str| -> Vec<u32> { version.split('.').map_while(|n| n.parse().ok()).collect() };
    version_output.split_whitespace().nth(1).is_some_and(|version| numbers(version) >= numbers(VERSION))
}

pub(super) fn recipe() -> Recipe {
    Recipe { name: PROGRAM, version: VERSION, files: Vec::new(), flags: FLAGS.map(String::from).into() }
}

pub(super) fn build(context: &BuildContext<'_>) -> Result<()> {
    cargo::install(context, &recipe())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        let versions = ["", "0.9.99", VERSION, "0.10.0 (abc 2027-01-01)"];
        let accepted = versions.map(|version| is_recent(&format!("{PROGRAM} {version}\n")));
        assert_eq!(accepted, [false, false, true, true]);
    }
}
