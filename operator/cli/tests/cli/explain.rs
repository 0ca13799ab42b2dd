//! `decree explain`, `log` and `status` on a running `decree dev` and on its export.

use std::io::Write;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

use crate::support::{
    ENGINE, LIMITS, ORDERS, client, example, page_url, run, start, take_snapshot, write_manifest,
};
use crate::wait::wait_for;

const DEV: &str = "--state-dir=state";
const EXPORT: &str = "--export=history.decree";
/// Sets the title, clears the screen, reverses the text and overwrites the line.
const ESCAPES: &str = "\u{1b}]0;title\u{7}\u{9b}2J\u{202e}\rend";

/// Runs a command that must succeed, and checks that its output is plain text.
fn text(directory: &Path, arguments: &[&str]) -> String {
    let (code, output, error) = run(directory, arguments);
    assert_eq!(code, 0, "{arguments:?}: {error}");
    assert_plain(&format!("{output}{error}"));
    output
}

fn assert_plain(output: &str) {
    assert!(!output.contains(['\u{1b}', '\u{7}', '\u{9b}', '\u{202e}', '\r']), "{output:?}");
}

fn values(directory: &Path, arguments: &[&str]) -> Vec<Value> {
    let output = text(directory, &[&arguments[..1], &["-o=json"], &arguments[1..]].concat());
    output.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn explain(directory: &Path, arguments: &[&str]) -> Value {
    values(directory, &[&["explain"], arguments].concat()).remove(0)
}

/// The part of a story that every source holds.
fn shared(mut story: Value) -> Value {
    story.as_object_mut().unwrap().retain(|name, _| !["responses", "notes"].contains(&name.as_str()));
    story
}

#[test]
fn dev_and_its_export_give_the_same_stories_and_a_replay_gives_the_response() {
    let directory = tempfile::tempdir().unwrap();
    let screening = example("screening");
    let directory = directory.path();
    let bank = format!("--run-upstream=bank='{}'", example("credit"));
    // The replay must show the body, although the digest does not cover it.
    let flags =
        ["--replicate=POST /", "--agents=2", "--digest=Status", &bank, "--record=bank", &screening, "100"];
    let session = start(directory, &flags);
    let requests = [
        ("small", "/payments", "5"),
        ("4711", "/payments", "200"),
        ("a/b&c", "/transfers", "7"),
        ("odd", "/x", ESCAPES),
    ];
    let responses = requests.map(|(id, path, body)| session.write("POST", path, id, body).unwrap());
    session.settled().unwrap();
    text(directory, &["export", DEV, "-o=history.decree"]);

    for ((id, path, body), (status, response)) in requests.into_iter().zip(&responses) {
        let story = explain(directory, &[DEV, id]);
        assert_eq!([&story["request"]["target"], &story["request"]["body"]["text"]], [path, body]);
        assert_eq!(story["classes"][0]["status"], *status);
        assert_eq!(story["classes"][0]["calls"].as_array().unwrap().len(), usize::from(path == "/transfers"));
        assert_eq!(story["responses"][0]["agreement"], "equal");
        assert_eq!(story["responses"][0]["agents"][1]["response"]["body"]["text"], *response);
        let exported = explain(directory, &[EXPORT, &story["position"].to_string()]);
        assert_eq!(shared(exported), shared(story));
    }
    let log = values(directory, &["log", DEV, "--since=0"]);
    assert_eq!(log, values(directory, &["log", EXPORT]));
    for source in [DEV, EXPORT] {
        check_filters(directory, source, &log);
        for arguments in [["explain", source, "odd"], ["log", source, "--path=/x"]] {
            assert!(text(directory, &arguments).contains(r"\u{1b}]0;title"));
        }
        let (code, _, error) = run(directory, &["explain", source, ESCAPES]);
        assert_eq!(code, 1, "{error}");
        assert_plain(&error);
    }
    assert!(text(directory, &["status", DEV]).contains("2/2 agents ready"));
    assert_eq!(values(directory, &["status", EXPORT])[0]["commands"], 4);
    drop(session);
    assert!(run(directory, &["status", DEV]).2.contains("decree dev is not running"));

    let replayed = explain(directory, &[EXPORT, "a/b&c", "--", &screening, "100"]);
    assert_eq!(replayed["replayed"]["response"]["body"]["text"], responses[2].1);
}

fn check_filters(directory: &Path, source: &str, log: &[Value]) {
    let since = format!("--since={}", log[1]["position"]);
    let until = format!("--until={}", log[2]["position"]);
    let kind = format!("--type={}", log[0]["type"].as_str().unwrap());
    for (filters, expected) in [
        (vec!["--path=/pay", "--status=4xx"], &log[1..2]),
        (vec![since.as_str(), until.as_str()], &log[1..3]),
        (vec!["--since=2001-01-01T00:00:00Z", kind.as_str()], log),
        (vec!["--until=2001-01-01T00:00:00Z"], &log[..0]),
        (vec!["--type=other"], &log[..0]),
        (vec!["--path= post http://localhost:8080/Pay", "--status=4XX"], &log[1..2]),
        (vec!["--id= a/b&c "], &log[2..3]),
    ] {
        let arguments = [vec!["log", source], filters].concat();
        assert_eq!(values(directory, &arguments), expected, "{arguments:?}");
    }
}

#[test]
fn explain_log_and_the_page_decode_the_same_bodies() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let session = start(directory, &["--replicate=POST /", "--agents=1", &example("credit")]);
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(b"quince \x1b[2J").unwrap();
    let gzip = gzip.finish().unwrap();
    let upload = b"--x\r\nContent-Disposition: form-data; name=f; filename=a.png\r\n\r\n\x89\0\r\n--x--\r\n";
    // The content type and encoding, the body, and what a story and the list show of it.
    let cases: [(&str, &str, &[u8], &str, &str); 4] = [
        ("text/plain; charset=Shift_JIS", "identity", b"\x82\xb3\x82\xad\x82\xe7", "さくら", "さくら"),
        ("text/plain", "gzip", &gzip, r"quince \u{1b}[2J", r"quince \u{1b}[2J"),
        ("application/x-www-form-urlencoded", "identity", b"to=Zo%C3%AB%1B", r"Zoë\u{1b}", r"to=Zoë\u{1b}"),
        ("multipart/form-data; boundary=x", "identity", upload, "File f (a.png)", "f=@a.png"),
    ];
    let engine = session.agents().unwrap()[0].status().unwrap()["engine"].as_str().unwrap().to_owned();
    for (id, (content_type, encoding, body, in_story, in_list)) in cases.into_iter().enumerate() {
        let id = format!("k{id}");
        let request = client().post(format!("{}/caf%C3%A9", session.url)).header("Idempotency-Key", &id);
        request.header("Content-Type", content_type).header("Content-Encoding", encoding).send(body).unwrap();
        let url = format!("{}command?engine={engine}&id={id}", page_url(&session));
        let page = client().get(url).call().unwrap().body_mut().read_to_string().unwrap();
        assert_plain(&page);
        for (shown, expected) in [
            (page, in_story),
            (text(directory, &["explain", DEV, &id]), in_story),
            (text(directory, &["log", DEV, "--path=café", "--id", &id]), in_list),
        ] {
            assert!(shown.contains(expected), "{expected}: {shown}");
        }
    }
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_trimmed_log_says_how_far_back_it_reaches() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let snapshots = "    snapshot: {http: {save: /state, load: /restore}}\n  snapshots: {keep: 1}\n";
    let manifest = write_manifest(directory, &format!("{ENGINE}{snapshots}"));
    std::fs::write(directory.join("code"), "100").unwrap();
    let session = start(directory, &[&manifest, "--agents=1", "--", "python3", LIMITS, "code"]);
    session.write("POST", "/pay", "old", "50").unwrap();
    take_snapshot(&session);
    wait_for("the trim", || Ok(explain(directory, &[DEV, "old"])["foundIn"] == "trimmed"));
    session.write("POST", "/pay", "new", "5").unwrap();
    for command in [
        &["explain", "old"][..],
        &["explain", "unknown"],
        &["log"],
        &["log", "--from=1"],
        &["log", "--path=/"],
    ] {
        let (_, output, error) = run(directory, &[command, &[DEV]].concat());
        let said = format!("{output}{error}");
        assert!(
            said.contains("explained from position") && said.contains("set `spec.snapshots.retain`"),
            "{command:?}: {said}"
        );
    }
    assert_eq!(values(directory, &["log", DEV])[0]["id"], "new");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_differing_field_is_named_unless_the_digest_ignores_it() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let session = start(
        directory,
        &[
            "--replicate=POST /write/",
            "--agents=2",
            "--no-hook",
            "--digest-ignore=/elapsed",
            "python3",
            ORDERS,
        ],
    );
    for id in ["timed", "login", "order"] {
        session.write("POST", &format!("/write/{id}"), id, "").unwrap();
    }
    session.settled().unwrap();
    // Without a flag, the commands use the default state directory.
    std::os::unix::fs::symlink("state", directory.join(".decree")).unwrap();
    assert_eq!(explain(directory, &["timed"])["responses"][0]["agreement"], "equal");
    assert_eq!(explain(directory, &["order"])["responses"][0]["differences"], json!(["field /id"]));
    let login = text(directory, &["explain", "login"]);
    assert!(login.contains("set-cookie: id=<hidden:") && !login.contains("private"), "{login}");
    wait_for("the divergence", || Ok(values(directory, &["status"])[0]["digests"] == "diverged"));
}

#[test]
fn a_wrong_choice_of_source_or_filter_is_explained() {
    let directory = tempfile::tempdir().unwrap();
    for (line, code, expected) in [
        ("explain 7", 1, "Name an engine, or pass --state-dir or --export"),
        ("explain tally -n shop", 1, "the engine's name is missing"),
        ("explain tally 7 --export=a", 2, "cannot be used with"),
        ("explain 7 --export=missing", 1, "cannot read missing"),
        ("log --export=a --follow", 2, "cannot be used with"),
        ("log --status=bad", 2, "402 or 4xx"),
        ("log --since=tuesday", 2, "expected a position, or a time"),
    ] {
        let (actual, _, error) = run(directory.path(), &line.split(' ').collect::<Vec<_>>());
        assert!(actual == code && error.contains(expected), "{line}: {actual}: {error}");
    }
}

#[test]
fn secrets_in_bodies_and_queries_are_masked_unless_they_are_revealed() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let session = start(directory, &["--replicate=POST /", "--agents=1", &example("credit")]);
    let login = r#"{"user": "ann", "password": "SECRET-body"}"#;
    let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
    compressed.write_all(login.as_bytes()).unwrap();
    let compressed = compressed.finish().unwrap();
    let requests = [
        ("json", "application/json", "identity", login.as_bytes()),
        ("form", "application/x-www-form-urlencoded", "identity", b"user=ann&password=SECRET-body"),
        ("gzip", "application/json", "gzip", &compressed),
    ];
    for (id, content_type, encoding, body) in requests {
        let request = client().post(format!("{}/login?api_key=SECRET-query", session.url));
        let request = request.header("Idempotency-Key", id).header("Content-Type", content_type);
        request.header("Content-Encoding", encoding).send(body).unwrap();
    }
    let status = session.settled().unwrap()[0].0.status().unwrap();

    let mut views = vec![text(directory, &["log", DEV]), text(directory, &["log", DEV, "-o=json"])];
    for (id, ..) in requests {
        views.push(text(directory, &["explain", DEV, id]));
        views.push(text(directory, &["explain", DEV, id, "-o=json"]));
        let url =
            format!("{}command?engine={}&id={id}", page_url(&session), status["engine"].as_str().unwrap());
        views.push(client().get(url).call().unwrap().body_mut().read_to_string().unwrap());
        assert!(text(directory, &["explain", DEV, id, "--reveal"]).contains("SECRET-body"));
    }
    for view in views {
        assert!(view.contains("ann") && !view.contains("SECRET") && !view.contains("data_base64"), "{view}");
    }
    assert_eq!(values(directory, &["log", DEV])[0]["data"], json!({"user": "ann", "password": "<hidden>"}));
    let revealed = text(directory, &["log", DEV, "--reveal"]);
    assert_eq!(["SECRET-body", "SECRET-query"].map(|secret| revealed.matches(secret).count()), [3, 3]);
    assert_eq!(std::fs::read_to_string(directory.join(".dockerignore")).unwrap(), "state\n");
}
