//! Launcher behind the cargo aliases: builds and runs the quickstart, or the development tool of that name.

use std::ffi::OsString;
use std::io::{Error, IsTerminal, Result};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use decree_start::machine::{KUBERNETES, Machine};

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
    let arguments: Vec<OsString> = arguments.collect();
    if program == "demo"
        && uses_this_machine(&arguments)
        && let Some(problem) = KUBERNETES.problem()
    {
        return Err(Error::other(format!(
            "the demo cannot start its Kubernetes cluster: {problem}.\n\
             Run `cargo quickstart`, which needs no cluster, or use your own cluster with\n\
             `cargo demo --kubeconfig FILE --images PREFIX`."
        )));
    }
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
        if program == "verify" && uses_this_machine(&arguments) {
            eprintln!("{}", Machine::probe(|_| true).report());
        }
        eprintln!("compiling the tooling; the first run takes a few minutes");
    }
    // Show Cargo's progress only on a terminal, and only for the first build.
    if compiled || !std::io::stderr().is_terminal() {
        cargo.arg("--quiet");
    }
    // Keep the working directory, because the program's arguments may be relative paths.
    cargo.arg("--manifest-path").arg(copy.join("Cargo.toml"));
    // Without `--package`, Cargo resolves the whole workspace's features, so later builds reuse these dependencies.
    cargo.arg("--bin").arg(program).arg("--").args(arguments);
    Err(cargo.exec())
}

/// Whether the arguments ask neither for help nor for an external cluster.
fn uses_this_machine(arguments: &[OsString]) -> bool {
    let mut arguments = arguments.iter().filter_map(|argument| argument.to_str());
    !arguments.any(|argument| matches!(argument, "-h" | "--help") || argument.starts_with("--kubeconfig"))
}

/// Adds the `cfg` that selects the reduced build to `user`, in the format of `CARGO_ENCODED_RUSTFLAGS`.
///
/// Default features could select it too, but dependents with `default-features = false` would lose what they have.
fn quickstart_flags(user: &str) -> String {
    let separator = if user.is_empty() { "" } else { "\x1f" };
    format!("{user}{separator}--cfg=decree_quickstart")
}

/// Builds a reduced `decree` command, and runs the example that demonstrates it.
fn quickstart(mut cargo: Command, copy: &Path, target: &Path) -> Result<std::convert::Infallible> {
    let example = target.join(QUICKSTART).join("examples").join(QUICKSTART);
    cargo.env("CARGO_ENCODED_RUSTFLAGS", quickstart_flags(env!("USER_RUSTFLAGS")));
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
        eprintln!(
            "Compiling `decree dev` and a small credit service. The first run takes a few minutes.\n\
             You will then see three copies of the service decide payments while their leader is killed,\n\
             and end with equal state. Open docs/quickstart.svg in a browser for a recording.\n"
        );
    }
    if !cargo.arg("--manifest-path").arg(copy.join("Cargo.toml")).status()?.success() {
        return Err(Error::other("the build failed"));
    }
    Err(Command::new(example).exec())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEFT_OUT: &str =
        "cel k8s-openapi kube object_store opentelemetry-otlp prost redis schemars tonic x509-parser";

    /// Those of [`LEFT_OUT`] that the command and its examples depend on.
    fn compiled_with(flags: &str) -> String {
        let output = Command::new(env!("CARGO"))
            .args(["tree", "--locked", "--package=decree-cli", "--prefix=none"])
            .env("CARGO_ENCODED_RUSTFLAGS", flags)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let tree = String::from_utf8(output.stdout).unwrap();
        LEFT_OUT.split(' ').filter(|name| tree.contains(&format!("\n{name} v"))).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_the_quickstart_leaves_out_the_costly_dependencies() {
        assert_eq!(compiled_with(""), LEFT_OUT);
        assert_eq!(compiled_with(&quickstart_flags("")), "");
    }

    #[test]
    fn help_and_an_external_cluster_need_nothing_of_this_machine() {
        assert!(uses_this_machine(&["kafka".into()]));
        for argument in ["--help", "--kubeconfig", "--kubeconfig=file"] {
            assert!(!uses_this_machine(&["kafka".into(), argument.into()]), "{argument}");
        }
    }

    #[test]
    fn the_quickstart_keeps_the_flags_of_the_user() {
        assert_eq!(quickstart_flags("-C\x1flinker=clang"), "-C\x1flinker=clang\x1f--cfg=decree_quickstart");
    }
}
