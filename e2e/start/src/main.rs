//! Launcher behind `cargo verify`, `cargo demo` and `cargo bed`: builds and runs that decree-e2e program.

use std::io::{Error, IsTerminal, Result};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

fn main() -> ExitCode {
    // `start` returns only on failure.
    let Err(error) = start();
    eprintln!("error: failed to launch the program: {error}");
    ExitCode::FAILURE
}

fn start() -> Result<std::convert::Infallible> {
    let mut arguments = std::env::args_os().skip(1);
    let program =
        arguments.next().ok_or_else(|| Error::other("expected a program name: bed, demo or verify"))?;
    // Prefer the runtime value, because this binary may have been compiled in another clone.
    let here =
        std::env::var_os("CARGO_MANIFEST_DIR").map_or(env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    let checkout = here.ancestors().nth(2).unwrap_or(&here);
    let mut target = decree_start::target(checkout, &decree_start::cache()?)?;
    let mut cargo = Command::new("cargo");
    let copy = match decree_start::prepare(&mut cargo, checkout, &target)? {
        Some(copy) => copy,
        None => {
            let own = checkout.join("target");
            eprintln!(
                "another checkout is using {}; building in {} instead",
                target.display(),
                own.display()
            );
            target = own;
            let copy = decree_start::prepare(&mut cargo, checkout, &target)?;
            copy.ok_or_else(|| Error::other("another checkout is using that directory too"))?
        }
    };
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
    cargo.args(["--package", "decree-e2e", "--bin"]).arg(program).arg("--").args(arguments);
    Err(cargo.exec())
}
