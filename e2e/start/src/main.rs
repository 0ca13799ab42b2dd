//! Launcher behind the cargo aliases: builds and runs the quickstart, or the development tool of that name.

use std::io::{Error, IsTerminal, Result};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// The name of the program and of its Cargo profile.
const QUICKSTART: &str = "quickstart";

fn main() -> ExitCode {
    // `start` returns only on failure.
    let Err(error) = start();
    eprintln!("error: failed to launch the program: {error}");
    ExitCode::FAILURE
}

fn start() -> Result<std::convert::Infallible> {
    let mut arguments = std::env::args_os().skip(1);
    let program = arguments.next().ok_or_else(|| {
        Error::other("expected a program name: artifacts, bed, demo, quickstart, simulate or verify")
    })?;
    // Prefer the runtime value, because this binary may have been compiled in another clone.
    let here =
        std::env::var_os("CARGO_MANIFEST_DIR").map_or(env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    let checkout = here.ancestors().nth(2).unwrap_or(&here);
    let mut target = decree_start::target(checkout, &decree_start::cache()?)?;
    let mut cargo = Command::new("cargo");
    let copy = match decree_start::prepare(&mut cargo, checkout, &target)? {
        Some(copy) => copy,
        None => {
            let fallback = checkout.join("target");
            eprintln!(
                "another checkout is using {}; building in {} instead",
                target.display(),
                fallback.display()
            );
            target = fallback;
            let copy = decree_start::prepare(&mut cargo, checkout, &target)?;
            copy.ok_or_else(|| Error::other("another checkout is using that directory too"))?
        }
    };
    if program == QUICKSTART {
        return quickstart(cargo, &copy, &target);
    }
    cargo.arg("run");
    let compiled = target.join("debug").join(&program).exists();
    if !compiled {
        eprintln!("compiling the tooling; the first run takes a few minutes");
    }
    // Show Cargo's progress only on a terminal, and only for the first build.
    if compiled || !std::io::stderr().is_terminal() {
        cargo.arg("--quiet");
    }
    // Keep the working directory, because the program's arguments may be relative paths.
    cargo.arg("--manifest-path").arg(copy.join("Cargo.toml"));
    let package = if program == "simulate" { "decree-simulation" } else { "decree-e2e" };
    cargo.args(["--package", package, "--bin"]).arg(program).arg("--").args(arguments);
    Err(cargo.exec())
}

/// Builds the `decree` command alone, without Kafka, and runs the example that demonstrates it.
fn quickstart(mut cargo: Command, copy: &Path, target: &Path) -> Result<std::convert::Infallible> {
    let example = target.join(QUICKSTART).join("examples").join(QUICKSTART);
    cargo.args([
        "build",
        "--locked",
        "--profile",
        QUICKSTART,
        "--package",
        "decree-cli",
        "--bins",
        "--example=quickstart",
        "--example=credit",
    ]);
    if example.exists() {
        cargo.arg("--quiet");
    } else {
        eprintln!("compiling Decree; the first run takes several minutes");
    }
    if !cargo.arg("--manifest-path").arg(copy.join("Cargo.toml")).status()?.success() {
        return Err(Error::other("the build failed"));
    }
    Err(Command::new(example).exec())
}
