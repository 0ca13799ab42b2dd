//! Mistakes that no response shows: whether `decree dev` finds them, and names their true cause.

use rustix::process::{Pid, Signal, kill_process};
use tempfile::{TempDir, tempdir};

use crate::session::Session;
use crate::support::{PITFALLS, client, output_before_findings, start, take_snapshot};
use crate::wait::{wait_equal_files, wait_first_revision, wait_for, wait_output};

const SAVED_AT_EXIT: &str = "table orders in app.db after SIGTERM";
/// Ends each report of differing files.
const IGNORE: &str = "leave it out with --state-check-ignore";

/// `prefix` has flags of `decree dev`, and may end with `env` and its variables.
fn launch(directory: &TempDir, prefix: &[&str]) -> Session {
    start(directory.path(), &[prefix, &["python3", PITFALLS]].concat())
}

fn post(session: &Session, paths: &[&str]) {
    for path in paths {
        assert_eq!(session.write("POST", path, &uuid::Uuid::new_v4().to_string(), "").unwrap().0, 200);
    }
}

#[track_caller]
fn assert_absent(session: &Session, texts: &[&str]) {
    let output = session.output();
    for text in texts {
        assert!(!output.contains(text), "{text}: {output}");
    }
}

#[track_caller]
fn assert_order_is_kept(session: &Session) {
    wait_output(session, " until --reset");
    let output = session.output();
    let (_, rest) = output.split_once("Its files are kept in ").unwrap();
    let (kept, _) = rest.split_once(" until --reset").unwrap();
    let database = std::fs::read(format!("{kept}/app.db")).unwrap();
    assert!(String::from_utf8_lossy(&database).contains("a buffered order"));
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn data_that_is_saved_at_exit_is_kept_by_a_handover_and_fails_the_replay_check() {
    let directory = tempdir().unwrap();
    let mut session = launch(&directory, &["--state-in-dir", "--handover", "--check-replay"]);
    post(&session, &["/orders/a", "/buffered"]);
    kill_process(Pid::from_child(&session.process), Signal::HUP).unwrap();
    wait_output(&session, "every copy runs revision 2");
    assert_eq!(session.output().matches(SAVED_AT_EXIT).count(), 1);

    post(&session, &["/buffered"]);
    assert!(!session.interrupt().unwrap());
    wait_for("the check's warning", || {
        Ok(output_before_findings(&session).matches(SAVED_AT_EXIT).count() == 2)
    });
    assert_order_is_kept(&session);
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn data_that_is_saved_at_the_end_of_a_run_is_kept() {
    let directory = tempdir().unwrap();
    let mut session = launch(&directory, &["--state-in-dir", "--handover", "--agents=1"]);
    wait_first_revision(&session);
    post(&session, &["/orders/a", "/buffered"]);
    assert!(session.interrupt().unwrap());
    assert_order_is_kept(&session);
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn ignored_data_at_exit_and_a_possible_log_pass_the_replay_check() {
    let directory = tempdir().unwrap();
    let mut session = launch(
        &directory,
        &["--no-hook", "--state-in-dir", "--check-replay", "--state-check-ignore=/app.db/orders"],
    );
    post(&session, &["/orders/a", "/buffered", "/lines"]);
    assert!(session.interrupt().unwrap());
    wait_output(&session, "warning: SHARED FILE");
    wait_output(&session, "replay check passed");
    assert_absent(&session, &["SIGTERM", "{dir} holds data"]);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_run_without_the_hook_names_uncompared_data_shared_files_and_an_mcp_session() {
    let directory = tempdir().unwrap();
    let mut session = launch(&directory, &["--no-hook"]);
    post(&session, &["/mcp", "/mcp", "/orders/a", "/lines"]);
    wait_output(&session, "(Mcp-Session-Id)");
    session.settled().unwrap();
    assert!(session.interrupt().unwrap());
    wait_output(&session, "--state-in-dir -- python3");
    let output = output_before_findings(&session);
    for text in ["orders.jsonl has changed", "(Mcp-Session-Id)"] {
        assert_eq!(output.matches(text).count(), 1, "{text}: {output}");
    }
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_stored_path_is_named_and_a_poll_is_not_blamed_for_a_commands_row() {
    let directory = tempdir().unwrap();
    let session = launch(&directory, &["--state-in-dir"]);
    post(&session, &["/orders/a"]);
    wait_equal_files(&session);
    std::thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| {
                wait_for("the report", || {
                    client().get(format!("{}/report", session.url)).call()?;
                    Ok(session.output().contains(IGNORE))
                });
            });
        }
        post(&session, &["/pids"]);
    });
    assert_absent(&session, &["GET /report", "the path of {dir}"]);
    post(&session, &["/uploads"]);
    wait_output(&session, "the path of {dir}");
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_write_at_every_start_is_named_and_first_pod_is_not_advised_again() {
    let directory = tempdir().unwrap();
    let session = launch(&directory, &["--state-in-dir", "--first-pod", "env", "STAMP=1"]);
    wait_output(&session, IGNORE);
    wait_output(&session, "If the application's start writes that data");
    assert_absent(&session, &["--first-pod"]);
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn rows_that_differ_in_the_reordering_copy_point_to_the_key() {
    let directory = tempdir().unwrap();
    let session = launch(&directory, &["--state-in-dir", "--key=segment:2"]);
    for path in ["/orders/a", "/orders/b", "/orders/c"] {
        post(&session, &[path]);
        // A slow copy would overlap the commands, and then differ too.
        for agent in &session.agents().unwrap()[..2] {
            let barrier = client().post(format!("http://{}/v1/barrier", agent.api)).send_empty();
            assert_eq!(barrier.unwrap().status(), 204);
        }
    }
    wait_output(&session, "in reverse order");
    wait_output(&session, "The key is probably wrong");
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn rows_that_differ_in_a_restored_copy_point_to_the_snapshot() {
    let directory = tempdir().unwrap();
    let session = launch(&directory, &["--state-in-dir"]);
    post(&session, &["/counted"]);
    take_snapshot(&session);
    session.agents().unwrap()[0].kill().unwrap();
    wait_output(&session, "agent-0 is ready again");
    wait_equal_files(&session);
    post(&session, &["/counted"]);
    wait_output(&session, "Only a copy that restored the snapshot");
}
