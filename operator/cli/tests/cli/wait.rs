//! The waits that the tests share. Each panics after a timeout that a slow, loaded machine does not reach.

use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::processes::processes;
use crate::session::{Agent, Session, until};

/// Covers a backtest of 10,000 commands.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);

/// Polls until `condition` holds. An error counts as false.
#[track_caller]
pub(crate) fn wait_for(what: &str, mut condition: impl FnMut() -> Result<bool>) {
    until(what, || Ok(condition()?.then_some(()))).unwrap();
}

#[track_caller]
pub(crate) fn wait_output(session: &Session, text: &str) {
    wait_for(text, || Ok(session.output().contains(text)));
}

/// Waits for `prefix` in the output, and returns the number that follows it.
#[track_caller]
pub(crate) fn wait_position(session: &Session, prefix: &str) -> String {
    wait_output(session, prefix);
    let output = session.output();
    let (_, rest) = output.split_once(prefix).unwrap();
    rest.chars().take_while(char::is_ascii_digit).collect()
}

#[track_caller]
pub(crate) fn wait_snapshot(agent: &Agent) {
    wait_for("a snapshot", || Ok(agent.status()?["snapshots"]["newest"]["position"].is_u64()));
}

/// Waits until the log records the first agent's responses. The log is idle afterward.
#[track_caller]
pub(crate) fn wait_history(session: &Session) {
    wait_for(
        "the history record",
        || Ok(session.agents()?[0].status()?["proposals"]["unrecorded"].is_null()),
    );
}

#[track_caller]
pub(crate) fn wait_equal_files(session: &Session) {
    wait_for("equal state checks", || {
        let replicas = session.settled()?;
        let is_equal = |(_, replica): &(Agent, Value)| {
            replica["stateCheck"]["position"] == replica["position"]
                && replica["stateCheck"] == replicas[0].1["stateCheck"]
        };
        Ok(replicas.iter().all(is_equal))
    });
}

#[track_caller]
pub(crate) fn wait_first_revision(session: &Session) {
    wait_for("revision 1 to be active", || {
        Ok(session.agents()?[0].status()?["rollout"]["active"]["revision"] == "1")
    });
}

#[track_caller]
pub(crate) fn wait_no_processes(directory: &Path) {
    wait_for("all processes to end", || Ok(processes(directory).is_empty()));
}

#[track_caller]
pub(crate) fn wait_exit(process: &mut Child) -> ExitStatus {
    let status = until("the process to exit", || Ok(process.try_wait()?));
    if status.is_err() {
        let _ = process.kill();
    }
    status.unwrap()
}

/// Like [`Command::output`], with a timeout.
#[track_caller]
pub(crate) fn output_of(command: &mut Command) -> Output {
    let process = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let pid = Pid::from_child(&process);
    let (sender, exited) = mpsc::sync_channel(1);
    std::thread::spawn(move || sender.send(process.wait_with_output()));
    let Ok(output) = exited.recv_timeout(COMMAND_TIMEOUT) else {
        let _ = kill_process(pid, Signal::KILL);
        panic!("{command:?} did not exit within {COMMAND_TIMEOUT:?}");
    };
    output.unwrap()
}
