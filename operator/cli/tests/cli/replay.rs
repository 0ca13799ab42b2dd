//! `decree replay` and `decree dev --from`, with the `screening` example.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::processes::processes;
use crate::session::Session;
use crate::support::{DECREE, ENGINE, assert_script, assert_succeeds, example, run, start};
use crate::wait::{output_of, wait_exit, wait_for};

const EXPORT: &str = "history.decree";

fn export(directory: &Path, source: &[&str]) {
    assert_succeeds(directory, &[&["export", "-o", EXPORT], source].concat());
}

fn export_requests(directory: &Path, requests: impl IntoIterator<Item = (&'static str, u64)>) {
    let line =
        |(path, amount): (&str, u64)| json!({"method": "POST", "path": path, "body": amount}).to_string();
    std::fs::write(
        directory.join("requests.jsonl"),
        requests.into_iter().map(line).collect::<Vec<_>>().join("\n"),
    )
    .unwrap();
    export(directory, &["--from-requests=requests.jsonl"]);
}

/// Exports the log of a `decree dev` that has received these requests, with a limit of 100.
fn export_history(directory: &Path, flags: &[&str], requests: &[(&str, u64)]) {
    let screening = example("screening");
    let session = start(
        directory,
        &[&["--replicate=POST /", "--agents=1"], flags, &[screening.as_str(), "100"]].concat(),
    );
    for (id, (path, amount)) in requests.iter().enumerate() {
        session.write("POST", path, &id.to_string(), &amount.to_string()).unwrap();
    }
    export(directory, &["--state-dir=state"]);
}

fn baseline(limit: u64) -> String {
    format!("--baseline='{}' {limit}", example("screening"))
}

/// `decree replay`, with its temporary files in `directory`.
fn command(directory: &Path, flags: &[&str]) -> Command {
    std::fs::create_dir_all(directory.join("tmp")).unwrap();
    let mut command = Command::new(DECREE);
    command.args(["replay", EXPORT]).args(flags).arg("--");
    command.current_dir(directory).env("TMPDIR", directory.join("tmp")).stdin(Stdio::null());
    command
}

fn assert_nothing_is_left(directory: &Path) {
    assert_eq!(processes(&directory.join("tmp")), [""; 0]);
    assert_eq!(directory.join("tmp").read_dir().unwrap().count(), 0);
}

/// Replays the export to `screening` with `arguments`. Returns the report and standard error.
fn replay(directory: &Path, flags: &[&str], arguments: &[&str]) -> (Value, String) {
    let mut command = command(directory, &[flags, &["-o=json"]].concat());
    let output = output_of(command.arg(example("screening")).args(arguments));
    let error = String::from_utf8(output.stderr).unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{error}"));
    assert_eq!(output.status.code(), Some(i32::from(report["differences"] != 0)), "{report}");
    assert_nothing_is_left(directory);
    (report, error)
}

fn counts(report: &Value) -> [u64; 3] {
    ["commands", "unrecorded", "differences"].map(|name| report[name].as_u64().unwrap())
}

#[test]
fn the_one_command_among_ten_thousand_that_a_changed_rule_decides_differently_is_found() {
    let directory = tempfile::tempdir().unwrap();
    let amount = |position: u64| if position == 7777 { 95 } else { position % 90 };
    export_requests(directory.path(), (1..=10_000).map(|position| ("/payments", amount(position))));
    let (report, _) = replay(directory.path(), &[&baseline(100)], &["90"]);
    assert_eq!(counts(&report), [10_000, 0, 1]);
    let first = json!({
        "position": 7777,
        "request": "POST /payments 95",
        "expected": {"status": 200, "body": r#"{"approved":true}"#},
        "actual": {"status": 402, "body": r#"{"approved":false}"#},
        "fields": [],
    });
    assert_eq!(report["first"], first);
    assert_eq!(
        report["counts"],
        json!([{"route": "POST /payments", "kind": "status 200 -> 402", "count": 1}])
    );
}

#[test]
fn without_a_baseline_the_recorded_statuses_are_compared() {
    let directory = tempfile::tempdir().unwrap();
    export_history(
        directory.path(),
        &[],
        &[("/payments", 95), ("/ping", 0), ("/payments", 200), ("/payments", 1)],
    );
    assert_eq!(counts(&replay(directory.path(), &[], &["100"]).0), [4, 0, 0]);
    // A sidecar would halt here, because an acknowledged write fails.
    let (report, _) = replay(directory.path(), &[], &["90"]);
    assert_eq!((counts(&report), &report["first"]["request"]), ([4, 0, 1], &json!("POST /payments 95")));
}

#[test]
fn queries_are_compared_at_the_end_and_ignored_fields_are_not() {
    let directory = tempfile::tempdir().unwrap();
    export_requests(directory.path(), [("/ping", 0), ("/payments", 95)]);
    std::fs::write(directory.path().join("reads.jsonl"), "{\"path\": \"/ping\"}\n{\"path\": \"/total\"}")
        .unwrap();
    let baseline = baseline(100);
    let differences = |flags: &[&str]| {
        let (report, _) = replay(
            directory.path(),
            &[&[baseline.as_str(), "--queries=reads.jsonl"], flags].concat(),
            &["90"],
        );
        let describe = |row: &Value| ["route", "kind"].map(|name| row[name].as_str().unwrap()).join(": ");
        report["counts"].as_array().unwrap().iter().map(describe).collect::<Vec<_>>()
    };
    let payment = "POST /payments: status 200 -> 402";
    let total = "GET /total: field /total";
    assert_eq!(differences(&[]), ["POST /ping: field /pid", payment, "GET /ping: field /pid", total]);
    assert_eq!(differences(&["--digest-ignore=/pid"]), [payment, total]);
}

#[test]
fn the_export_or_the_queries_can_be_piped_and_compressed() {
    let directory = tempfile::tempdir().unwrap();
    export_requests(directory.path(), [("/payments", 95)]);
    std::fs::write(directory.path().join("reads.jsonl"), r#"{"path": "/total"}"#).unwrap();
    let program = format!("\"{}\" -o json -- '{}' 100", baseline(100), example("screening"));
    for (script, code, expected) in [
        ("gzip < history.decree | decree replay - --queries reads.jsonl", 0, r#""commands":1"#),
        ("cat reads.jsonl | decree replay history.decree --queries /dev/stdin", 0, r#""queries":1"#),
        ("echo | decree replay history.decree --queries -", 2, "standard input has no queries"),
        ("cat reads.jsonl | decree replay - --queries -", 2, "only one of the files can be -"),
    ] {
        assert_script(directory.path(), &format!("{script} {program}"), code, expected);
    }
}

#[test]
fn a_crash_is_a_difference_at_its_command() {
    let directory = tempfile::tempdir().unwrap();
    export_requests(directory.path(), [1, 2, 95, 4].map(|amount| ("/payments", amount)));
    let (report, error) = replay(directory.path(), &[&baseline(100)], &["90", "exit"]);
    let failure =
        json!({"position": 3, "request": "POST /payments 95", "error": "the program exited with status 1"});
    assert_eq!((counts(&report), &report["first"]), ([2, 0, 1], &failure));
    assert!(error.contains("program | Error: cannot handle 95"), "{error}");
}

#[test]
fn recorded_calls_come_from_the_export_and_no_configured_address_is_contacted() {
    let directory = tempfile::tempdir().unwrap();
    let bank = format!("--run-upstream=bank='{}'", example("credit"));
    export_history(directory.path(), &[&bank, "--record=bank"], &[("/transfers", 95), ("/transfers", 5)]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let remote = format!(
        "  upstreams: [{{name: bank, url: '{url}', record: true}}]\n  telemetry: {{otlp: {{endpoint: '{url}'}}}}\n  \
         snapshots: {{everyCommands: 1, s3: {{endpoint: '{url}', bucket: bucket, secret: {{name: absent}}}}}}\n"
    );
    std::fs::write(directory.path().join("engine.yaml"), format!("{ENGINE}{remote}")).unwrap();

    // With the lower limit, the first call is one that was never made.
    let (report, _) = replay(directory.path(), &["-f=engine.yaml"], &["90"]);
    assert_eq!(counts(&report), [2, 0, 1]);
    assert_eq!(report["counts"][0]["kind"], "status 200 -> 502");
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn an_error_or_an_interrupt_is_not_a_difference_and_leaves_nothing_behind() {
    let directory = tempfile::tempdir().unwrap();
    export_requests(directory.path(), [("/payments", 1)]);
    let screening = example("screening");
    for (program, expected) in [
        ([screening.as_str(), "100"], "there is nothing to compare. No status was recorded"),
        ([screening.as_str(), "many"], "before it listened"),
    ] {
        let output = output_of(command(directory.path(), &[]).args(program));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains(expected), "{output:?}");
    }
    let script = ["sh", "-c", "sleep 600 & touch started; wait"];
    let mut process = command(directory.path(), &[&baseline(100)]).args(script).spawn().unwrap();
    wait_for("the program", || Ok(directory.path().join("started").exists()));
    kill_process(Pid::from_child(&process), Signal::INT).unwrap();
    assert_eq!(wait_exit(&mut process).code(), Some(130));
    assert_nothing_is_left(directory.path());
}

#[test]
fn dev_starts_from_an_export_and_resumes_with_or_without_it() {
    let directory = tempfile::tempdir().unwrap();
    let screening = example("screening");
    export_history(directory.path(), &[], &[("/payments", 10), ("/payments", 20)]);
    let from = format!("--from={}", directory.path().join(EXPORT).display());
    let fails = |flags: &[&str], expected: &str| {
        let (code, _, error) =
            run(directory.path(), &[&["dev", "--listen=0", "--state-dir=state"], flags].concat());
        assert!(code == 1 && error.contains(expected), "{error}");
    };
    let pay = |session: Session, id: &str, total: u64| {
        session.write("POST", "/payments", id, "20").unwrap();
        for (agent, _) in session.settled().unwrap() {
            assert_eq!(agent.get("/total").unwrap()["total"], total);
        }
    };
    fails(&[&from, &screening, "100"], "its log does not start from this export");
    // This ends the run while the sidecars are still starting, so the next one has to finish the import.
    fails(&[&from, "--reset", "--agents=2", "false"], "before it listened");

    let run = |flag: &str| start(directory.path(), &[flag, "--agents=2", &screening, "100"]);
    // The exported engine has applied this ID.
    pay(run(&from), "1", 30);
    pay(run(&from), "new", 50);
    pay(run("--replicate=POST /"), "newer", 70);
}

#[test]
fn a_class_that_the_export_lacks_does_not_get_the_history_of_another() {
    let directory = tempfile::tempdir().unwrap();
    let screening = example("screening");
    export_history(directory.path(), &[], &[("/payments", 10)]);
    let class = |name| format!("  - {{class: {name}, app: {{port: 8000}}, apply: {{path: /}}}}\n");
    std::fs::write(
        directory.path().join("engine.yaml"),
        format!("{ENGINE}{}{}", class("app"), class("audit")),
    )
    .unwrap();

    let [credit, audit] = ["credit", "audit"].map(|class| format!("--run={class}='{screening}' 100"));
    let (code, _, error) =
        run(directory.path(), &["dev", "--listen=0", "-f=engine.yaml", "--from", EXPORT, &credit, &audit]);
    assert!(code == 1 && error.contains("no class credit or audit, only app"), "{error}");
    let (code, _, error) = run(
        directory.path(),
        &["replay", EXPORT, "-f=engine.yaml", "--class=credit", "--", &screening, "100"],
    );
    assert!(code == 2 && error.contains("no class credit. Choose one with --class: app"), "{error}");
}
