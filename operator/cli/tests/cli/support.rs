//! The programs under test, and a manifest to vary.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::session::{Session, until};

pub(crate) const DECREE: &str = env!("CARGO_BIN_EXE_decree");
pub(crate) const ASSISTANT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/assistant.py");
pub(crate) const ORDERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/orders.py");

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

pub(crate) fn example(name: &str) -> String {
    let path = Path::new(DECREE).with_file_name("examples").join(name);
    assert!(path.exists(), "build the examples first: cargo build --workspace --examples");
    path.display().to_string()
}

/// Runs `decree` in `directory` until it exits. Returns the exit code, standard output and standard error.
pub(crate) fn run(directory: &Path, arguments: &[&str]) -> (i32, String, String) {
    let output =
        Command::new(DECREE).args(arguments).current_dir(directory).stdin(Stdio::null()).output().unwrap();
    let [out, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    (output.status.code().unwrap(), out, error)
}

/// Runs a shell script that calls `decree`, and checks its exit code and a part of its output.
pub(crate) fn assert_script(directory: &Path, script: &str, code: i32, expected: &str) {
    let whole = format!("decree() {{ \"$0\" \"$@\"; }}; exec 2>&1; {script}");
    let output = Command::new("sh").args(["-c", &whole, DECREE]).current_dir(directory).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.code() == Some(code) && text.contains(expected),
        "{script}: {}: {text}",
        output.status
    );
}

/// Starts `decree dev` with its state in `directory`.
pub(crate) fn start(directory: &Path, arguments: &[&str]) -> Session {
    Session::start(Path::new(DECREE), &directory.join("state"), arguments, true).unwrap()
}

pub(crate) fn wait_output(session: &Session, text: &str) {
    until(text, || Ok(session.output().contains(text).then_some(()))).unwrap();
}

/// Checks that every copy of the `credit` example has approved payments of this sum for `ann`.
pub(crate) fn assert_spent(session: &Session, amount: u64) {
    for (agent, _) in session.settled().unwrap() {
        assert_eq!(agent.get("/accounts").unwrap()["ann"]["spent"], amount, "{}", agent.name);
    }
}

/// The command lines of the live processes that have `directory` in their arguments or environment.
pub(crate) fn processes(directory: &Path) -> Vec<String> {
    let read = |process: &Path, file| {
        String::from_utf8_lossy(&std::fs::read(process.join(file)).unwrap_or_default()).into()
    };
    let all = std::fs::read_dir("/proc").unwrap().flatten();
    let all = all.map(|entry| [read(&entry.path(), "cmdline"), read(&entry.path(), "environ")]);
    let mentions = |texts: &[String; 2]| texts.iter().any(|text| text.contains(directory.to_str().unwrap()));
    all.filter(mentions).map(|[command, _]| command).collect()
}
