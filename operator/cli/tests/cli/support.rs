//! The programs under test, a manifest to vary, and the steps that several tests take.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::session::Session;
use crate::session::test_ports::with_test_ports;
use crate::wait::{output_of, wait_for, wait_output};

pub(crate) const DECREE: &str = env!("CARGO_BIN_EXE_decree");
pub(crate) const ASSISTANT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/assistant.py");
pub(crate) const LIMITS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/limits.py");
pub(crate) const ORDERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/orders.py");
pub(crate) const PITFALLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/pitfalls.py");

pub(crate) const ENGINE: &str = "\
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: credit}
spec:
  consensusGroup: {name: credit}
  agents:
  - class: credit
    app: {port: 8000}
    replicate:
      rules:
      - {methods: [PUT, POST], pathPrefix: /}
";

/// To append to [`ENGINE`].
pub(crate) const SECOND_CLASS: &str =
    "  - {class: audit, app: {port: 8000}, replicate: {rules: [{methods: [POST], pathPrefix: /}]}}\n";

/// The line with which `decree dev` begins to repeat its findings.
pub(crate) const CURRENT_FINDINGS: &str = "Findings of this run, worst first.";

/// For requests that are sent only once, and so must outlast an election on a loaded machine.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) fn client() -> ureq::Agent {
    let config = ureq::Agent::config_builder().proxy(None).http_status_as_error(false);
    config.timeout_global(Some(REQUEST_TIMEOUT)).build().into()
}

pub(crate) fn example(name: &str) -> String {
    let path = Path::new(DECREE).with_file_name("examples").join(name);
    assert!(path.exists(), "build the examples first: cargo build --workspace --examples");
    path.display().to_string()
}

/// Runs `decree` in `directory` until it exits. Returns the exit code, standard output and standard error.
pub(crate) fn run(directory: &Path, arguments: &[&str]) -> (i32, String, String) {
    let output = output_of(with_test_ports(Command::new(DECREE).args(arguments).current_dir(directory)));
    let [out, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    (output.status.code().unwrap(), out, error)
}

/// Runs `decree` in `directory`, and checks that it succeeds.
#[track_caller]
pub(crate) fn assert_succeeds(directory: &Path, arguments: &[&str]) {
    let (code, out, error) = run(directory, arguments);
    assert_eq!(code, 0, "{arguments:?}: {out}{error}");
}

/// Runs a shell script that calls `decree`, and checks its exit code and a part of its output.
pub(crate) fn assert_script(directory: &Path, script: &str, code: i32, expected: &str) {
    let whole = format!("decree() {{ \"$0\" \"$@\"; }}; exec 2>&1; {script}");
    let output =
        output_of(with_test_ports(Command::new("sh").args(["-c", &whole, DECREE]).current_dir(directory)));
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.code() == Some(code) && text.contains(expected),
        "{script}: {}: {text}",
        output.status
    );
}

/// Writes `engine.yaml`, and returns the flag that names it.
pub(crate) fn write_manifest(directory: &Path, manifest: &str) -> String {
    let path = directory.join("engine.yaml");
    std::fs::write(&path, manifest).unwrap();
    format!("-f={}", path.display())
}

/// [`ENGINE`] with the Python hook and generator 7, which records only the calls that an upstream matches.
pub(crate) fn engine_with_generator_7() -> String {
    ENGINE.replace("{port: 8000}", "{port: 8000, deterministic: {runtime: Python, generator: 7}}")
}

/// Starts `decree dev` in `directory`, and waits until it is ready.
pub(crate) fn start(directory: &Path, arguments: &[&str]) -> Session {
    spawn(&mut Command::new(DECREE), directory, "state", arguments).ready().unwrap()
}

/// Starts `decree dev` in `directory`, with the state directory `state`. `decree` is the binary or a wrapper.
pub(crate) fn spawn(decree: &mut Command, directory: &Path, state: &str, arguments: &[&str]) -> Session {
    let state = directory.join(state);
    decree.current_dir(directory).args(["dev", "--listen=0", "--state-dir"]).arg(&state).args(arguments);
    Session::of_command(decree, &state, true).unwrap()
}

/// Runs the command line with which the `ended` run in `directory` has closed, and waits until it is ready.
pub(crate) fn start_corrected(directory: &Path, ended: &Session) -> Session {
    wait_output(ended, "|   decree dev ");
    let output = ended.output();
    let (_, corrected) = output.lines().last().unwrap().split_once("decree dev ").unwrap();
    let mut decree = Command::new(DECREE);
    decree.current_dir(directory).arg("dev").args(shlex::split(corrected).unwrap());
    Session::of_command(&mut decree, &directory.join("state"), true).unwrap().ready().unwrap()
}

/// Asks the first agent for a snapshot, and waits until it has that.
pub(crate) fn take_snapshot(session: &Session) {
    let agent = session.agents().unwrap().remove(0);
    let request = client().post(format!("http://{}/v1/snapshots", agent.api));
    let mut accepted = request.header("authorization", &agent.authorization).send_empty().unwrap();
    let accepted: serde_json::Value = serde_json::from_reader(accepted.body_mut().as_reader()).unwrap();
    let wanted = accepted["position"].as_u64().unwrap();
    wait_for("the snapshot", || {
        Ok(agent.status()?["snapshots"]["newest"]["position"].as_u64() >= Some(wanted))
    });
}

/// The output of a run, without the findings that it repeats at its end.
pub(crate) fn output_before_findings(session: &Session) -> String {
    session.output().split(CURRENT_FINDINGS).next().unwrap().to_owned()
}

/// The base URL of the web page.
pub(crate) fn page_url(session: &Session) -> String {
    let output = session.output();
    let (_, url) = output.lines().find_map(|line| line.split_once("web page at ")).unwrap();
    url.to_owned()
}

/// Checks that every copy of the `credit` example has approved payments of this sum for `ann`.
pub(crate) fn assert_spent(session: &Session, amount: u64) {
    for (agent, _) in session.settled().unwrap() {
        assert_eq!(agent.get("/accounts").unwrap()["ann"]["spent"], amount, "{}", agent.name);
    }
}
