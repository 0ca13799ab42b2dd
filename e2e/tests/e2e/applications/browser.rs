//! Runs the web page's Playwright tests in `e2e/browser/`, and checks the page's and the tests' JavaScript.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;

use super::{programs, run};

const TESTS: &str = "e2e/browser";

/// Copies the files that the tools read, so that they leave nothing in the work tree.
fn copy(parts: &Parts) -> Result<tempfile::TempDir> {
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let copy = tempfile::tempdir()?;
    for folder in [TESTS, "operator/cli/src/ui/assets", "docs/examples/payments"] {
        let target = copy.path().join(folder);
        std::fs::create_dir_all(&target)?;
        for entry in checkout.join(folder).read_dir()? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                std::fs::copy(entry.path(), target.join(entry.file_name()))?;
            }
        }
    }
    let tools = parts.ensure_browser_tools(&Progress::new())?;
    std::os::unix::fs::symlink(tools, copy.path().join(TESTS).join("node_modules"))?;
    Ok(copy)
}

fn npm(copy: &Path, script: &str) -> Command {
    let mut command = Command::new("timeout");
    command.args(["900", "npm", "run", script]).current_dir(copy.join(TESTS));
    command
}

#[test]
#[ignore = "needs Chromium, Playwright, OPA and scikit-learn: cargo verify --full"]
fn the_page_passes_its_tests_in_chromium() -> Result<()> {
    let parts = Parts::locate()?;
    let progress = Progress::new();
    Parts::ensure_chromium(&progress)?;
    parts.ensure_opa(&progress)?;
    let copy = copy(&parts)?;
    let packages = parts.ensure_payments(&progress)?;
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let path = [programs()?, parts.opa.clone()].into_iter().chain(std::env::split_paths(&inherited));
    run(npm(copy.path(), "test").env("PATH", std::env::join_paths(path)?).env("PYTHONPATH", packages))?;
    Ok(())
}

#[test]
#[ignore = "needs ESLint and TypeScript: cargo verify --full"]
fn the_scripts_pass_the_linter_and_the_type_checker() -> Result<()> {
    let copy = copy(&Parts::locate()?)?;
    ["lint", "typecheck"].iter().try_for_each(|script| run(&mut npm(copy.path(), script)).map(drop))
}
