//! Runs the linters, type checkers and unit tests of the hooks in `sidecar/hooks/`.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;

/// Copies a hook's folder, so that the tools leave nothing in the work tree.
fn copy(language: &str) -> Result<tempfile::TempDir> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../sidecar/hooks").join(language);
    let copy = tempfile::tempdir()?;
    for entry in source.read_dir()? {
        let entry = entry?;
        if entry.file_name() != "node_modules" && entry.file_name() != "target" {
            run(Command::new("cp").arg("-R").arg(entry.path()).arg(copy.path()))?;
        }
    }
    Ok(copy)
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    let text = [output.stdout, output.stderr].concat();
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&text));
    Ok(())
}

fn python(commands: &[&[&str]]) -> Result<()> {
    let hook = copy("python")?;
    let parts = Parts::locate()?;
    let python = parts.ensure_python_hook_tools(&Progress::new())?;
    commands.iter().try_for_each(|arguments| {
        let mut command = Command::new("timeout");
        command.arg("600").arg(&python).arg("-m").args(*arguments);
        run(command.envs(parts.mypy_cache("hook")).current_dir(&hook))
    })
}

fn npm(scripts: &[&str]) -> Result<()> {
    let hook = copy("node")?;
    let tools = Parts::locate()?.ensure_node_hook_tools(&Progress::new())?;
    std::os::unix::fs::symlink(tools, hook.path().join("node_modules"))?;
    scripts.iter().try_for_each(|script| {
        run(Command::new("timeout").args(["600", "npm", "run", script]).current_dir(&hook))
    })
}

fn maven(arguments: &[&str]) -> Result<()> {
    let hook = copy("java")?;
    Parts::ensure_jdk(&Progress::new())?;
    let mut maven = Command::new("timeout");
    maven.args(["1800", "mvn", "--quiet", "--batch-mode", "verify"]).args(arguments);
    run(maven.env("MAVEN_OPTS", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC").current_dir(&hook))
}

#[test]
#[ignore = "needs ruff and mypy: cargo verify"]
fn the_python_hook_passes_the_linter_and_the_type_checker() -> Result<()> {
    python(&[&["ruff", "check"], &["ruff", "format", "--check"], &["mypy"]])
}

#[test]
#[ignore = "needs pytest and Python servers: cargo verify"]
fn the_python_hook_passes_its_unit_tests() -> Result<()> {
    python(&[&["pytest", "--quiet", "--tb=short"]])
}

#[test]
#[ignore = "needs ESLint and TypeScript: cargo verify"]
fn the_node_hook_passes_the_linter_and_the_type_checker() -> Result<()> {
    npm(&["lint", "typecheck"])
}

#[test]
#[ignore = "needs npm packages: cargo verify"]
fn the_node_hook_passes_its_unit_tests() -> Result<()> {
    npm(&["test"])
}

#[test]
#[ignore = "needs a JDK and Maven: cargo verify"]
fn the_java_hook_passes_the_formatter_the_linter_and_its_quick_tests() -> Result<()> {
    maven(&[])
}

#[test]
#[ignore = "needs a JDK and Java servers: cargo verify --full"]
fn the_java_hook_passes_its_slow_tests() -> Result<()> {
    maven(&["--activate-profiles", "full"])
}
