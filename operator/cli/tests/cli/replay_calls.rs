//! `decree replay` with a changed prompt: live calls and aborted responses.

mod routed;

use std::path::Path;
use std::sync::mpsc::{Receiver, sync_channel};

use serde_json::{Value, json};
use tiny_http::{Response, Server};

use crate::support::{ASSISTANT, ENGINE, assert_succeeds, client, run, start, take_snapshot, write_manifest};

/// Starts a model that repeats its prompt. Returns its `--upstream` flag, and each call's prompt and key.
fn serve_model() -> (String, Receiver<String>) {
    let server = Server::http("127.0.0.1:0").unwrap();
    let (sender, calls) = sync_channel(100);
    let flag = format!("--upstream=llm=http://{}", server.server_addr());
    std::thread::spawn(move || {
        for mut request in server.incoming_requests() {
            let prompt = std::io::read_to_string(request.as_reader()).unwrap();
            let key = request.headers().iter().find(|header| header.field.equiv("x-key"));
            sender.send(format!("{prompt}{}", key.map_or("", |key| key.value.as_str()))).unwrap();
            request.respond(Response::from_string(prompt)).unwrap();
        }
    });
    (flag, calls)
}

fn export(directory: &Path, source: &str) {
    assert_succeeds(directory, &["export", "-o=chat.decree", source]);
}

fn baseline() -> String {
    format!("--baseline=python3 '{ASSISTANT}' old")
}

fn replay(directory: &Path, flags: &[&str], prompt: &str) -> Value {
    let arguments =
        [&["replay", "chat.decree", "-o=json"], flags, &["--", "python3", ASSISTANT, prompt]].concat();
    let (code, report, error) = run(directory, &arguments);
    let report: Value = serde_json::from_str(&report).unwrap_or_else(|_| panic!("{error}"));
    assert_eq!(code, i32::from(report["differences"] != 0), "{report}");
    report
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn only_calls_without_a_record_are_made_and_only_up_to_the_limit() {
    let directory = tempfile::tempdir().unwrap();
    let (upstream, calls) = serve_model();
    let directory = directory.path();
    let made = || calls.try_iter().collect::<Vec<_>>();
    let file = write_manifest(directory, &format!("{ENGINE}  snapshots: {{}}\n"));
    let session = start(
        directory,
        &[file.as_str(), "--agents=1", &upstream, "--record=llm", "python3", ASSISTANT, "old"],
    );
    session.write("POST", "/ask", "a", "a").unwrap();
    take_snapshot(&session);
    for question in ["b", "c"] {
        session.write("POST", "/ask", question, question).unwrap();
    }
    export(directory, "--state-dir=state");
    drop(session);
    assert_eq!(made(), ["old a", "old b", "old c"]);

    let report = replay(directory, &[&upstream.replace("llm", "other")], "new");
    assert_eq!((&report["counts"][0]["kind"], made().len()), (&json!("status 200 -> 502"), 0));

    let report = replay(
        directory,
        &[&baseline(), &upstream, "--upstream-header=llm=X-Key: !", "--max-calls=3"],
        "new",
    );
    assert_eq!(made(), ["new a!", "new b!", "new c!"]);
    assert_eq!(report["calls"], json!({"baseline": 0, "program": 3}));
    assert_eq!(report["counts"], json!([{"route": "POST /ask", "kind": "field /answer", "count": 2}]));

    let report = replay(directory, &[&upstream, "--max-calls=2"], "new");
    assert_eq!(made(), ["new a", "new b"]);
    assert_eq!([&report["calls"]["program"], &report["commands"]], [&json!(2), &json!(1)]);
    assert_eq!(report["first"]["request"], "POST /ask c");
    assert_eq!(report["first"]["error"], "the program needs more calls than --max-calls 2");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn the_limit_covers_queries_and_an_upstream_that_was_never_recorded() {
    let directory = tempfile::tempdir().unwrap();
    let (upstream, calls) = serve_model();
    let request = json!({"method": "POST", "path": "/ask", "body": 1});
    std::fs::write(directory.path().join("asks.jsonl"), request.to_string()).unwrap();
    export(directory.path(), "--from-requests=asks.jsonl");
    let report =
        replay(directory.path(), &[&baseline(), &upstream, "--max-calls=1", "--queries=asks.jsonl"], "old");
    assert_eq!((&report["calls"], calls.try_iter().count()), (&json!({"baseline": 1, "program": 1}), 2));
    assert_eq!(report["first"]["query"], 1);
    assert_eq!(report["first"]["error"], "the baseline needs more calls than --max-calls 1");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_response_that_only_one_version_aborts_is_a_difference_and_the_replay_continues() {
    let directory = tempfile::tempdir().unwrap();
    let session = start(directory.path(), &["--replicate=POST /", "--agents=2", "python3", ASSISTANT, "old"]);
    for question in ["new", "old"] {
        // The client of an aborted response gets an error.
        drop(client().post(format!("{}/stream", session.url)).send(question));
    }
    session.write("POST", "/stream", "last", "last").unwrap();
    export(directory.path(), "--state-dir=state");
    drop(session);

    assert_eq!(replay(directory.path(), &[], "old")["differences"], 0);
    let rows = ["complete -> aborted", "aborted -> complete"]
        .map(|kind| json!({"route": "POST /stream", "kind": kind, "count": 1}));
    for flags in [&[][..], &[baseline().as_str()]] {
        let report = replay(directory.path(), flags, "new");
        assert_eq!((&report["commands"], &report["counts"]), (&json!(3), &json!(rows)));
    }
}
