//! `decree export`, `decree inspect`, and what `decree import` checks before it needs a cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::session::Session;
use crate::support::{DECREE, assert_script, assert_spent, client, example, run, start};
use crate::wait::{output_of, wait_exit, wait_for};

mod old_formats;
mod origins;
mod revisions;

const REPLICATE: &str = "--replicate=PUT,POST /";
const REQUEST: &str = r#"{"method": "PUT", "path": "/limits/ann", "body": 700, "id": "limit"}"#;

/// Exports to `name`, and returns what `decree inspect` says about it.
fn export(directory: &Path, name: &str, arguments: &[&str]) -> Value {
    let (code, _, error) = run(directory, &[&["export", "-o", name], arguments].concat());
    assert!(code == 0 && error.contains("as sensitive as the log"), "{error}");
    assert_eq!(directory.join(name).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    serde_json::from_str(&run(directory, &["inspect", name, "-o", "json"]).1).unwrap()
}

fn assert_fails(directory: &Path, arguments: &[&str], expected: &str) {
    let (code, out, error) = run(directory, arguments);
    assert!(code == 1 && out.is_empty() && error.contains(expected), "{arguments:?}: {code} {out}{error}");
}

fn names(directory: &Path) -> Vec<String> {
    let mut names: Vec<_> = directory
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

/// Returns the amount that is still available, and the payment's position.
fn pay(session: &Session, id: &str, amount: u64) -> (u64, u64) {
    let (_, body) = session.write("POST", "/payments/ann", id, &amount.to_string()).unwrap();
    let (agent, _) = session.settled().unwrap().remove(0);
    let lookup = format!("http://{}/v1/commands/{id}", agent.api);
    let command: Value = client()
        .get(lookup)
        .header("authorization", agent.authorization)
        .call()
        .unwrap()
        .body_mut()
        .read_json()
        .unwrap();
    let available = serde_json::from_str::<Value>(&body).unwrap()["available"].as_u64().unwrap();
    (available, command["position"].as_u64().unwrap())
}

#[test]
fn exports_of_a_running_and_a_stopped_run_keep_its_state_ids_and_positions() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    let directory = directory.path();
    let session = start(directory, &[REPLICATE, &credit]);
    let first = pay(&session, "a", 600);
    let (_, last) = pay(&session, "b", 100);
    export(directory, "running.decree", &["--state-dir=state"]);
    export(directory, "earlier.decree", &["--state-dir=state", "--until", &first.1.to_string()]);
    let future = ["export", "--state-dir=state", "--until=999999", "-o", "running.decree"];
    assert_fails(directory, &future, "does not exist yet");
    drop(session);
    export(directory, "stopped.decree", &["--state-dir=state"]);

    for (name, spent) in [("running.decree", 700), ("earlier.decree", 600), ("stopped.decree", 700)] {
        let new = tempfile::tempdir().unwrap();
        let file = directory.join(name);
        let session = start(new.path(), &["--from", file.to_str().unwrap(), "--agents=1", &credit]);
        assert_eq!(pay(&session, "a", 600), first, "{name}: a retry gets the original outcome");
        assert_spent(&session, spent);
        let (available, position) = pay(&session, "c", 1);
        assert_eq!(available, 999 - spent, "{name}");
        assert!(position > last, "{name}: position {position} follows {last}");
    }
}

#[test]
fn a_run_starts_from_requests_as_windows_saves_them() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    let payment = json!({"method": "POST", "path": "/payments/ann", "text": "200"});
    let lines = format!("\u{feff}{REQUEST}\r\n\r\n{payment}\r\n{payment}");
    fs::write(directory.path().join("requests.jsonl"), lines).unwrap();
    assert_eq!(export(directory.path(), "seed.decree", &["--from-requests=requests.jsonl"])["commands"], 3);
    let file = directory.path().join("seed.decree");
    let session =
        start(directory.path(), &["--from", file.to_str().unwrap(), REPLICATE, "--agents=1", &credit]);
    assert_eq!(pay(&session, "a", 1).0, 299);
}

#[test]
fn a_seed_leaves_its_source_unchanged() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let data = directory.join("data");
    fs::create_dir(&data).unwrap();
    fs::write(data.join("state.json"), REQUEST).unwrap();
    std::os::unix::fs::symlink("data", directory.join("link")).unwrap();

    let files = export(directory, "seed.decree", &["--from-files=data", "--class=opa"]);
    assert_eq!(files["snapshots"], json!([{"class": "opa", "position": 0, "source": "volume"}]));
    let state = export(directory, "seed.decree", &["--from-state=data/state.json"]);
    assert_eq!(state["snapshots"], json!([{"class": null, "position": 0, "source": "http"}]));
    for (source, output, expected) in [
        ("--from-files=data", "data/seed.decree", "would change data"),
        ("--from-files=data", "link/seed.decree", "would change data"),
        ("--from-state=data/state.json", "link/state.json", "would change data/state.json"),
        ("--from-requests=data/state.json", "data/state.json", "would change data/state.json"),
        ("--from-files=data/state.json", "seed.decree", "is not a directory"),
        ("--from-state=data/state.json", "data", "is not a regular file"),
        ("--state-dir=data", "seed.decree", "is not a state directory"),
    ] {
        assert_fails(directory, &["export", source, "-o", output], expected);
    }
    assert_eq!(names(directory), ["data", "link", "seed.decree"]);
    assert_eq!(names(&data), ["state.json"]);
    assert_eq!(fs::read_to_string(data.join("state.json")).unwrap(), REQUEST);
}

#[test]
fn an_export_can_be_piped() {
    let directory = tempfile::tempdir().unwrap();
    let script = r#"echo state | "$0" export --from-state /dev/stdin -o - | "$0" inspect -"#;
    let output = output_of(Command::new("sh").args(["-c", script, DECREE]).env("TMPDIR", directory.path()));
    assert!(String::from_utf8_lossy(&output.stdout).contains("at position 0 (http)"), "{output:?}");
    assert_eq!(names(directory.path()), [""; 0]);
}

#[test]
fn an_interrupted_export_leaves_only_the_earlier_file() {
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("backup.decree");
    fs::write(&backup, "earlier").unwrap();
    let mut command = Command::new(DECREE);
    // It waits for its input, which stays open.
    command.args(["export", "--from-state=/dev/stdin", "-o"]).arg(&backup).stdin(Stdio::piped());
    let mut process = command.spawn().unwrap();
    let _input = process.stdin.take();
    let has_started = |name: &String| {
        directory.path().join(name).join("snapshot-staging").read_dir().is_ok_and(|mut all| {
            all.any(|staging| staging.is_ok_and(|staging| !names(&staging.path()).is_empty()))
        })
    };
    wait_for("the staged state", || Ok(names(directory.path()).iter().any(has_started)));
    kill_process(Pid::from_child(&process), Signal::INT).unwrap();
    assert_eq!(wait_exit(&mut process).code(), Some(1));
    assert_eq!(names(directory.path()), ["backup.decree"]);
    assert_eq!(fs::read_to_string(&backup).unwrap(), "earlier");
}

#[test]
fn a_bad_file_is_refused_before_a_cluster_is_needed() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::write(directory.join("requests.jsonl"), REQUEST).unwrap();
    export(directory, "good.decree", &["--from-requests=requests.jsonl"]);
    let good = fs::read(directory.join("good.decree")).unwrap();
    let changed = |index: usize| {
        let mut bytes = good.clone();
        bytes[index] ^= 1;
        bytes
    };
    let import = |file| ["import", "policy", "--kubeconfig=missing", "-f", file];
    for (bytes, expected) in [
        (Vec::new(), "not a Decree export"),
        (REQUEST.as_bytes().to_vec(), "not a Decree export"),
        (good[..good.len() - 1].to_vec(), "truncated"),
        (changed(good.len() - 40), "damaged"),
        (changed(b"decree export\n".len() + 3), "has format 3"),
        (good.repeat(2), "other data follows"),
    ] {
        fs::write(directory.join("bad.decree"), bytes).unwrap();
        assert_fails(directory, &["inspect", "bad.decree"], expected);
        assert_fails(directory, &import("bad.decree"), expected);
    }
    assert_fails(directory, &import("good.decree"), "cannot load the kubeconfig");
}

#[test]
fn a_bad_request_is_named_by_its_line_and_nothing_is_written() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let long_path = json!({"method": "PUT", "path": "/a".repeat(5000)}).to_string();
    for (line, expected) in [
        ("[", "it is not a JSON object"),
        ("{", "the JSON is incomplete"),
        ("{}", "it has neither a path nor a body"),
        (r#"{"url": "/a"}"#, "unknown field `url`"),
        (r#"{"path": "/a", "body": 1}"#, "it has no method"),
        (r#"{"method": "PUT", "body": 1}"#, "it has a method, but no path"),
        (r#"{"method": "P T", "path": "/a"}"#, r#""P T" is not a valid HTTP method"#),
        (r#"{"method": "PUT", "path": "a"}"#, r#""a" is not a valid path"#),
        (long_path.as_str(), "the path and query are 10000 bytes"),
        (r#"{"body": 1, "headers": {"a": "b\r\nc: d"}}"#, r#"header "a" has an invalid name or value"#),
        (r#"{"body": 1, "text": "1"}"#, "it can have only one of"),
        (r#"{"base64": "?"}"#, "base64 is invalid"),
        (REQUEST, r#"line 1 already has the ID "limit""#),
    ] {
        fs::write(directory.join("requests.jsonl"), format!("{REQUEST}\n\n{line}\n")).unwrap();
        let arguments = ["export", "--from-requests=requests.jsonl", "-o", "seed.decree"];
        assert_fails(directory, &arguments, &format!("requests.jsonl, line 3: {expected}"));
        assert_eq!(names(directory), ["requests.jsonl"]);
    }
}

#[test]
fn options_that_do_not_fit_the_source_are_invalid() {
    let directory = tempfile::tempdir().unwrap();
    for arguments in [
        &[][..],
        &["--from-files=a", "--state-dir=b"],
        &["--from-files=a", "--until=5"],
        &["--from-files=a", "--content-type=text/plain"],
        &["--state-dir=a", "--bucket=s3://b"],
        &["--state-dir=a", "--until=2026-12-27T09:30:00"],
    ] {
        let (code, _, error) = run(directory.path(), &[&["export", "-o", "out.decree"], arguments].concat());
        assert_eq!(code, 2, "{arguments:?}: {error}");
    }
}

#[test]
fn standard_input_and_gzip_are_read_and_other_packaging_is_named() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("requests"), REQUEST).unwrap();
    fs::write(directory.path().join("zipped"), b"PK\x03\x04").unwrap();
    for (script, code, expected) in [
        ("gzip < requests | decree export --from-requests - -o plain", 0, "Commands:"),
        ("gzip < plain > packed; decree inspect packed -o json", 0, r#""commands":1"#),
        ("(head -c 9 plain | gzip; tail -c +10 plain | gzip) | decree inspect -", 0, "Commands:"),
        ("head -c -1 packed | decree inspect -", 1, "gzip data is truncated"),
        ("cat packed | decree import a --kubeconfig=missing -f -", 1, "cannot load the kubeconfig"),
        ("tar czf all plain; decree inspect all", 1, "`tar -xOf all`"),
        ("decree inspect zipped", 1, "`unzip -p zipped`"),
        ("decree validate -f zipped", 1, "a zip archive"),
        ("decree export --from-files zipped -o out", 1, "a zip archive"),
        ("decree export --from-state packed -o out", 0, "gzip, and is loaded as it is"),
        ("echo state | decree export --from-state - -o out", 0, "(http)"),
    ] {
        assert_script(directory.path(), script, code, expected);
    }
}

#[test]
fn a_misspelled_method_gets_one_warning() {
    let directory = tempfile::tempdir().unwrap();
    let lines =
        ["put", "PSOT", "MKCOL", "psot"].map(|method| json!({"method": method, "path": "/"}).to_string());
    fs::write(directory.path().join("in"), lines.join("\n")).unwrap();
    let (code, _, error) = run(directory.path(), &["export", "--from-requests=in", "-o", "out"]);
    assert_eq!((code, error.matches("HTTP method").count()), (0, 1), "{error}");
    assert!(error.contains("request 2: PSOT is not a standard HTTP method. Did you mean POST?"), "{error}");
}

#[test]
fn links_that_leave_the_directory_are_named() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    fs::create_dir_all(data.join("sub")).unwrap();
    let links = [
        ("sub/up", "..", false),
        ("dangling", "missing", false),
        ("cycle", "cycle", false),
        ("sub/outside", "../../missing", true),
        ("absolute", data.to_str().unwrap(), true),
        ("returning", "../data/sub", true),
        ("indirect", "sub/up/..", true),
    ];
    for (link, target, _) in links {
        std::os::unix::fs::symlink(target, data.join(link)).unwrap();
    }
    let (code, _, error) = run(directory.path(), &["export", "--from-files=data", "-o", "out"]);
    for (link, _, leaves) in links {
        assert_eq!((code, error.contains(&format!("{link:?} ->"))), (0, leaves), "{link}: {error}");
    }
}
