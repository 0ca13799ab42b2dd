//! What `decree dev` finds in its copies' processes: shared data files and replaced workers.

use std::path::Path;
use std::process::Command;

use crate::session::Session;
use crate::support::{client, run, start};
use crate::wait::{wait_equal_files, wait_for, wait_no_processes, wait_output};

const SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/shop.py");
const RULE: &str = "--replicate=POST /";

fn order(session: &Session) {
    assert_eq!(session.write("POST", "/orders", "1", "").unwrap().0, 200);
    session.settled().unwrap();
}

fn rows(database: &Path) -> String {
    let count = "import sqlite3, sys; print(*sqlite3.connect(sys.argv[1]).execute('select count(*) from orders').fetchone())";
    let output = Command::new("python3").args(["-c", count]).arg(database).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Runs `decree dev` until it stops by itself, and checks that it names `shop.db` and the flag.
fn assert_stops(directory: &Path, flags: &[&str], cause: &str) {
    let (code, _, error) = run(directory, &[&["dev", "--listen=0", "--state-dir=state"], flags].concat());
    assert!(code == 1 && error.contains(cause) && error.contains("--allow-shared shop.d"), "{error}");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn the_hook_stops_a_command_before_it_writes_a_shared_database_and_the_next_run_applies_it() {
    for mode in ["per-request", "pooled"] {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let create = "import sqlite3; sqlite3.connect('shop.db').execute('create table orders (id integer primary key)')";
        assert!(
            Command::new("python3").args(["-c", create]).current_dir(directory).status().unwrap().success()
        );
        let session = start(directory, &["python3", SHOP, mode, "shop.db"]);
        drop(client().post(format!("{}/orders", session.url)).send_empty());
        wait_output(&session, "POST /orders was stopped before it wrote ");
        wait_output(&session, "--allow-shared shop.db");
        wait_no_processes(directory);
        assert_stops(directory, &["python3", SHOP, mode, "shop.db"], "was stopped");
        assert_eq!(rows(&directory.join("shop.db")), "0");

        let session = start(directory, &["python3", SHOP, mode, "{dir}/shop.db"]);
        session.settled().unwrap();
        assert_eq!(rows(&directory.join("state/agent-1/files/shop.db")), "1");
    }
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn without_a_hook_an_open_file_or_a_database_in_the_project_stops_the_start_unless_it_is_allowed() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    assert_stops(directory, &["--no-hook", "python3", SHOP, "pooled", "shop.data"], "has opened");
    std::fs::rename(directory.join("shop.data"), directory.join("shop.db")).unwrap();
    let command = ["--no-hook", "python3", SHOP, "per-request", "shop.db"];
    assert_stops(directory, &command, "may write to");
    order(&start(directory, &[&["--allow-shared=shop.db"], &command[..]].concat()));
    assert_eq!(rows(&directory.join("shop.db")), "3");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_database_that_a_command_has_created_is_named_and_nothing_is_replayed_into_it() {
    let directory = tempfile::tempdir().unwrap();
    let command = ["--no-hook", "python3", SHOP, "per-request", "shop.db"];
    let mut session = start(directory.path(), &[&[RULE, "--check-replay"], &command[..]].concat());
    order(&session);
    assert!(!session.interrupt().unwrap());
    for text in [
        "| SHARED FILE: the copies share",
        "  - SHARED FILE: the copies share",
        "shop.db, so each command",
        "{dir}",
    ] {
        wait_output(&session, text);
    }
    let (code, _, error) =
        run(directory.path(), &[&["dev", "--listen=0", "--state-dir=state", RULE], &command[..]].concat());
    assert!(code == 1 && error.contains("the log is not replayed") && error.contains("shop.db"), "{error}");
    assert_eq!(rows(&directory.path().join("shop.db")), "3");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_copy_is_not_rebuilt_into_a_shared_database_but_one_in_its_own_directory_passes() {
    let directory = tempfile::tempdir().unwrap();
    let session = start(directory.path(), &[RULE, "--no-hook", "python3", SHOP, "per-request", "shop.db"]);
    order(&session);
    wait_output(&session, "SHARED FILE");
    session.agents().unwrap()[0].kill().unwrap();
    wait_no_processes(directory.path());
    assert_eq!(rows(&directory.path().join("shop.db")), "3");

    let flags = [RULE, "--reset", "--check-replay", "python3", SHOP, "pooled", "{dir}/shop.db"];
    let mut session = start(directory.path(), &flags);
    order(&session);
    assert!(session.interrupt().unwrap());
    wait_output(&session, "not the application's memory or its files in {dir}");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_worker_that_is_replaced_behind_the_socket_is_reported_and_rebuilt_without_a_hook() {
    let directory = tempfile::tempdir().unwrap();
    let session = start(directory.path(), &[RULE, "python3", SHOP, "prefork"]);
    let agent = session.agents().unwrap().remove(1);
    client().get(format!("http://{}/recycle", agent.application)).call().unwrap();
    wait_output(&session, "agent-1 has lost state that was in memory");
    wait_output(
        &session,
        "agent-1: the application replaced its worker process; restarting and rebuilding it",
    );
    session.settled().unwrap();
    assert_eq!(session.output().matches("has lost state").count(), 1);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_pin_changes_no_write_but_reveals_a_command_that_runs_a_checkpoint() {
    let directory = tempfile::tempdir().unwrap();
    let flags = [RULE, "--state-in-dir", "--pin-sqlite", "python3", SHOP, "wal", "{dir}/shop.db"];
    let session = start(directory.path(), &flags);
    order(&session);
    wait_equal_files(&session);
    assert!(!session.output().contains("DIVERGED"), "{}", session.output());
    let mut id = 1;
    wait_for("a checkpoint to differ", || {
        id += 1;
        session.write("POST", "/checkpoint", &id.to_string(), "")?;
        Ok(session.output().contains("DIVERGED"))
    });
}
