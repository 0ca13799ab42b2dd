//! `decree dev` with a Python application that diverges: what it reports, and whether the advised flags help.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use crate::session::Session;
use crate::support::{DECREE, ORDERS, REQUEST_TIMEOUT, client, spawn, start};
use crate::wait::{wait_for, wait_output};

fn run(directory: &Path, flags: &[&str]) -> Session {
    let has_hook = flags.iter().any(|flag| flag.starts_with("--deterministic"));
    let hook = if has_hook { &[][..] } else { &["--no-hook"] };
    start(directory, &[&["--replicate=POST /write"], hook, flags, &["--", "python3", ORDERS]].concat())
}

fn post(session: &Session, path: &str, id: &str) -> String {
    session.write("POST", path, id, "password=private").unwrap().1
}

/// Reads the whole body, because only a completed read is compared.
fn read(session: &Session, path: &str) {
    client().get(format!("{}{path}", session.url)).call().unwrap().body_mut().read_to_string().unwrap();
}

fn states(session: &Session) -> Vec<serde_json::Value> {
    session.settled().unwrap().iter().map(|(agent, _)| agent.get("/orders").unwrap()).collect()
}

/// Waits until all replicas report the same object for each of these fields.
fn wait_equal(session: &Session, fields: &[&str]) {
    wait_for(&format!("equal {fields:?}"), || {
        let replicas = session.settled()?;
        let first = &replicas[0].1;
        let is_equal = |field: &str| {
            first[field].is_object() && replicas.iter().all(|(_, replica)| replica[field] == first[field])
        };
        Ok(fields.iter().copied().all(is_equal))
    });
}

/// Sends a request's head, and reads up to the line `until`.
fn open(session: &Session, head: &str, until: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(session.url.trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(REQUEST_TIMEOUT)).unwrap();
    write!(stream, "{head}\r\nHost: localhost\r\n\r\n").unwrap();
    let mut reader = BufReader::new(stream);
    assert!((&mut reader).lines().any(|line| line.unwrap() == until));
    reader
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn each_kind_of_difference_is_reported_once_with_the_flags_that_remove_it() {
    let directory = tempfile::tempdir().unwrap();
    let session = run(directory.path(), &[]);
    post(&session, "/write/order", "a");
    post(&session, "/write/order", "b");
    post(&session, "/write/login", "c");
    post(&session, "/write/timed", "d");
    wait_output(&session, "|   --digest-ignore '/elapsed' --reset\n");
    let output = session.output();
    for expected in
        ["field /id: \"", "header set-cookie: id=<hidden:", "|   --deterministic python --reset\n"]
    {
        assert_eq!(output.matches(expected).count(), 1, "{expected}\n{output}");
    }
    assert_eq!(output.matches("DIVERGED").count(), 3, "{output}");
    assert!(!output.contains("private") && !output.contains("x-response-time"), "{output}");
    drop(session);

    let flags =
        ["--deterministic", "python", "--digest-ignore", "/elapsed", "--reset", "--state-check=/orders"];
    let session = run(directory.path(), &flags);
    for path in ["/write/order", "/write/login", "/write/timed", "/write/silently"] {
        post(&session, path, path);
    }
    // Commands are compared in order, so this report comes after any about those above.
    let odd = format!("http://{}/write/silently", session.settled().unwrap()[1].0.application);
    client().post(odd).send_empty().unwrap();
    post(&session, "/write/silently", "last");
    wait_output(&session, "field /count: 3 | 4 | 3");
    wait_output(&session, "respond differently to GET /orders");
    wait_output(&session, "field /orders: ");
    assert_eq!(session.output().matches("DIVERGED").count(), 2, "{}", session.output());
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn compared_reads_reveal_state_that_no_command_shows() {
    let directory = tempfile::tempdir().unwrap();
    let session = run(directory.path(), &["--compare-reads", "--pass-through=POST /query"]);
    let _events = open(&session, "GET /events HTTP/1.1", "data: first");
    let mut echo = open(&session, "GET /echo HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: echo", "");
    echo.get_mut().write_all(b"hello\n").unwrap();
    assert_eq!(echo.lines().next().unwrap().unwrap(), "hello");

    // Without an ID, a command that was mistaken for a read would be applied again.
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for _ in 0..10 {
                read(&session, "/now");
            }
        });
        for _ in 0..10 {
            client().post(format!("{}/write/silently", session.url)).send_empty().unwrap();
        }
    });
    wait_output(&session, "GET /now: field /now changes from one read to the next");
    assert!(!session.output().contains("DIVERGED"), "{}", session.output());

    client().post(format!("{}/query", session.url)).send("all").unwrap().body_mut().read_to_string().unwrap();
    wait_output(&session, "|   --deterministic python --reset\n");
    let output = session.output();
    assert!(
        output.contains(": the read POST /query all\n") && output.contains("field /orders/0: 0."),
        "{output}"
    );
    assert!(states(&session).iter().all(|state| state["orders"].as_array().unwrap().len() == 10));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn the_hook_applies_to_an_existing_log_which_then_needs_it() {
    let directory = tempfile::tempdir().unwrap();
    let session = run(directory.path(), &[]);
    post(&session, "/write/admin", "before");
    drop(session);

    let session = run(directory.path(), &["--deterministic=Python"]);
    post(&session, "/write/order", "after");
    let before = states(&session);
    assert!(before.iter().all(|state| *state == before[0]), "{before:?}");
    drop(session);

    for (flag, expected) in [
        ("--no-hook", "again with --deterministic python, or with --reset"),
        ("--deterministic=node", "the application runs on Python. Use --deterministic python."),
    ] {
        let arguments = ["--replicate=POST /write", flag, "python3", ORDERS];
        let session = spawn(&mut Command::new(DECREE), directory.path(), "state", &arguments);
        wait_output(&session, expected);
    }

    assert_eq!(states(&run(directory.path(), &["--deterministic=python"])), before);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn the_order_of_json_fields_is_no_difference_in_a_command_a_read_or_the_state() {
    let directory = tempfile::tempdir().unwrap();
    let session = run(directory.path(), &["--compare-reads", "--state-check=/shuffled"]);
    post(&session, "/write/shuffled", "while the digests are equal");
    wait_equal(&session, &["digest", "stateCheck"]);

    // Commands and reads are each compared in order, so the last one's message comes after any other.
    for path in ["/write/timed", "/write/shuffled", "/write/login"] {
        post(&session, path, path);
    }
    for path in ["/shuffled", "/now"] {
        read(&session, path);
    }
    wait_output(&session, "header set-cookie");
    wait_output(&session, "field /now changes");
    assert!(!session.output().contains("/shuffled"), "{}", session.output());
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_stored_duration_is_left_out_of_the_state_check_with_the_advised_flag() {
    let directory = tempfile::tempdir().unwrap();
    let session = run(directory.path(), &["--state-check=/timed"]);
    post(&session, "/write/named", "a");
    wait_output(&session, "|   --state-check-ignore '/runs/*/elapsed'\n");
    drop(session);

    let session = run(directory.path(), &["--state-check=/timed", "--state-check-ignore=/runs/*/elapsed"]);
    wait_equal(&session, &["stateCheck"]);
    assert!(!session.output().contains("DIVERGED"), "{}", session.output());
    post(&session, "/write/silently", "b");
    wait_output(&session, "field /runs/1/id");
    assert!(!session.output().contains("/elapsed"), "{}", session.output());
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_class_gets_the_newest_generator_unless_it_has_one_below_5() {
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
    let load = |name: &str| -> serde_json::Value {
        serde_json::from_slice(&std::fs::read(state.join(name)).unwrap()).unwrap()
    };
    let hook_of_a_run = || {
        drop(run(directory.path(), &["--deterministic=python", "--agents=1"]));
        load("spec.json")["agents"][0]["app"]["deterministic"].take()
    };
    assert_eq!(hook_of_a_run()["generator"], 8);

    let mut last_run = load("spec.json");
    for (stored, expected) in [(5, 8), (4, 4)] {
        last_run["agents"][0]["app"]["deterministic"]["generator"] = stored.into();
        std::fs::write(state.join("spec.json"), last_run.to_string()).unwrap();
        assert_eq!(hook_of_a_run()["generator"], expected);
    }

    last_run["agents"][0]["app"]["deterministic"] = serde_json::json!({"runtime": "Python"});
    std::fs::write(state.join("spec.json"), last_run.to_string()).unwrap();
    let mut released = load("decree.json");
    released["format"] = 1.into();
    released.as_object_mut().unwrap().retain(|name, _| name != "generator" && name != "defaults");
    std::fs::write(state.join("decree.json"), released.to_string()).unwrap();
    assert_eq!(hook_of_a_run(), serde_json::json!({"runtime": "Python", "generator": 2}));
}
