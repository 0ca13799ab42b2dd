//! The command of the init container that waits for the application's volume.

use std::fs::{self, File};
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use crate::wait::until;

#[test]
fn the_wait_for_a_volume_handles_signals_and_fails() {
    for signal in [Signal::TERM, Signal::INT] {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let mut child = Command::new(env!("CARGO_BIN_EXE_decree-sidecar"))
            .args(["wait-volume", "--volume"])
            .arg(folder.path())
            .env("DECREE_LOG", "info")
            .stdout(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        until("the wait starts", || fs::read_to_string(&log).unwrap().contains("waiting for the sidecar"));
        kill_process(Pid::from_child(&child), signal).unwrap();
        until("the process exits", || child.try_wait().unwrap().is_some());
        // The default action, which PID 1 does not have, leaves no exit code.
        assert_eq!(child.wait().unwrap().code(), Some(1), "{signal:?}");
    }
}
