//! Runs the linters, type checkers and unit tests of the hooks in `sidecar/hooks/`.

use std::env;
use std::path::{Path, PathBuf};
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
    python_on(&Parts::locate()?.ensure_python_hook_tools(&Progress::new())?, commands)
}

fn python_on(python: &Path, commands: &[&[&str]]) -> Result<()> {
    let hook = copy("python")?;
    let parts = Parts::locate()?;
    commands.iter().try_for_each(|arguments| {
        let mut command = Command::new("timeout");
        command.arg("600").arg(python).arg("-m").args(*arguments);
        run(command.envs(parts.mypy_cache("hook")).current_dir(&hook))
    })
}

/// Prefers the `node` and `npm` in `node_directory`.
fn npm(node_directory: Option<PathBuf>, scripts: &[&str]) -> Result<()> {
    let inherited = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths(node_directory.into_iter().chain(env::split_paths(&inherited)))?;
    let hook = copy("node")?;
    let tools = Parts::locate()?.ensure_node_hook_tools(&Progress::new())?;
    std::os::unix::fs::symlink(tools, hook.path().join("node_modules"))?;
    scripts.iter().try_for_each(|script| {
        run(Command::new("timeout")
            .args(["1800", "npm", "run", script])
            .env("PATH", &path)
            .current_dir(&hook))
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
    npm(None, &["lint", "typecheck"])
}

#[test]
#[ignore = "needs npm packages: cargo verify"]
fn the_node_hook_passes_its_unit_tests() -> Result<()> {
    npm(None, &["test"])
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

#[test]
#[ignore = "needs micromamba: cargo verify --full"]
fn the_python_hook_passes_on_the_newest_python() -> Result<()> {
    let python = Parts::locate()?.ensure_newest_python_hook_tools(&Progress::new())?;
    python_on(&python, &[&["mypy"], &["pytest", "--quiet", "--tb=short"]])
}

#[test]
#[ignore = "needs micromamba and npm packages: cargo verify --full"]
fn the_node_hook_passes_on_the_newest_node() -> Result<()> {
    let node = Parts::locate()?.ensure_newest_node(&Progress::new())?;
    npm(Some(node), &["lint", "typecheck", "test"])
}

/// As in a release, the oldest supported JDK compiles the hook. The applications run on the newest.
#[test]
#[ignore = "needs micromamba, a JDK and Java servers: cargo verify --full"]
fn the_java_hook_passes_on_the_newest_jdk() -> Result<()> {
    let jdk = Parts::locate()?.ensure_newest_jdk(&Progress::new())?;
    maven(&["--activate-profiles", "full", &format!("-Dhook.jdk={}", jdk.display())])
}
