//! Starts, signals and measures child processes.

use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, prlimit};

/// Runs the sidecar with an empty environment. It ignores SIGXFSZ, so that [`refuse_writes`] does not kill it.
/// `OPEN_FILES` in its environment lowers its hard limit on open files.
pub(crate) fn sidecar() -> Command {
    let mut command = Command::new("/bin/sh");
    let script = r#"trap '' XFSZ; [ -z "$OPEN_FILES" ] || ulimit -n "$OPEN_FILES"; exec "$0" "$@""#;
    command.args(["-c", script, env!("CARGO_BIN_EXE_decree-sidecar")]);
    command.env_clear();
    command
}

/// Runs the ignored test of this binary that has this full name.
pub(crate) fn child_test(name: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", name, "--ignored"]);
    command
}

/// Runs its arguments in a new mount namespace. Users other than root also need a user namespace for that.
pub(crate) fn in_mount_namespace() -> Command {
    let mut command = Command::new("unshare");
    command.arg("--mount");
    if !rustix::process::geteuid().is_root() {
        command.arg("--map-root-user");
    }
    command
}

/// Compiles C code in `folder`, and returns the library for `LD_PRELOAD`. The compiler's warnings are errors.
pub(crate) fn compile_library(folder: &Path, code: &str) -> PathBuf {
    let source = folder.join("preload.c");
    let library = folder.join("preload.so");
    std::fs::write(&source, code).unwrap();
    let flags = ["-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o"];
    let compiled = Command::new("cc").args(flags).args([&library, &source]).output().unwrap();
    assert!(compiled.status.success(), "{}", String::from_utf8_lossy(&compiled.stderr));
    library
}

pub(crate) fn send_sigterm(child: &Child) {
    kill_process(Pid::from_child(child), Signal::TERM).unwrap();
}

/// Makes all further file writes fail, as on a full disk. A limit above zero would tear a write at the start of a file.
pub(crate) fn refuse_writes(child: &Child) {
    let limit = Rlimit { current: Some(0), ..getrlimit(Resource::Fsize) };
    prlimit(Some(Pid::from_child(child)), Resource::Fsize, limit).unwrap();
}

/// Reads a field of `/proc/PID/status`, such as `VmRSS`.
pub(crate) fn memory_kib(child: &Child, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
    let line = status.lines().find(|line| line.starts_with(field)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

pub(crate) fn kill(child: &mut Option<Child>) {
    if let Some(mut child) = child.take() {
        child.kill().unwrap();
        child.wait().unwrap();
    }
}
