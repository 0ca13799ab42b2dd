//! How findings are shown: the four questions, the end of a `decree dev` run, and `decree reason`.

use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};

use crate::session::Session;
use crate::support::{CURRENT_FINDINGS, client, example, page_url, run, start};
use crate::wait::{wait_for, wait_output};

const ENDED_FINDINGS: &str = "Findings that ended during this run:";
const QUESTION: &str = "Is some result wrong?";

fn launch(directory: &Path) -> Session {
    start(directory, &["--replicate=PUT,POST /", "--agents=2", &example("credit")])
}

/// Changes the second copy behind Decree's back, and waits for the report.
fn diverge(session: &Session) {
    let agent = &session.settled().unwrap()[1].0;
    client().put(format!("http://{}/limits/ann", agent.application)).send("5").unwrap();
    session.write("POST", "/payments/ann", "first", "7").unwrap();
    wait_output(session, "DIVERGED");
}

/// Waits until `decree status` gives this answer to [`QUESTION`], and returns its output.
fn wait_answer(directory: &Path, expected: &str) -> String {
    let mut text = String::new();
    wait_for(expected, || {
        text = run(directory, &["status", "--state-dir=state"]).1;
        Ok(text
            .lines()
            .any(|line| line.strip_prefix(QUESTION).is_some_and(|answer| answer.trim() == expected)))
    });
    text
}

/// Stops the run, and returns what it has printed since `stopping`.
fn stop(mut session: Session, last: &str) -> String {
    assert!(session.interrupt().unwrap());
    wait_for(last, || {
        Ok(session.output().split_once("| stopping").is_some_and(|(_, end)| end.contains(last)))
    });
    session.output().split_once("| stopping").unwrap().1.to_owned()
}

#[test]
fn a_divergence_is_answered_by_the_status_and_the_page_and_repeated_at_the_end() {
    let directory = tempfile::tempdir().unwrap();
    let session = launch(directory.path());
    diverge(&session);
    let status = wait_answer(directory.path(), "Yes: Diverged");
    let lines: Vec<_> = status.lines().collect();
    assert!(
        lines[0].starts_with("Engine ") && lines[2].starts_with("Do requests or events fail"),
        "{status}"
    );
    assert!(
        status.contains("Copies differ:\n  FAIL  Diverged: ") && status.contains("`decree reason Diverged`")
    );
    let json = run(directory.path(), &["status", "--state-dir=state", "-o=json"]).1;
    assert!(json.contains(r#""digests":"diverged""#) && !json.contains(QUESTION), "{json}");
    let page = client().get(page_url(&session)).call().unwrap().body_mut().read_to_string().unwrap();
    let places = [QUESTION, "Yes: Diverged", "Copies differ", "What to do"].map(|text| page.find(text));
    assert!(places[0].is_some() && places.is_sorted(), "{page}");

    let end = stop(session, "  - DIVERGED at position ");
    assert!(end.contains(CURRENT_FINDINGS) && !end.contains(ENDED_FINDINGS), "{end}");
    assert_eq!(end.matches("POST /payments/ann 7").count(), 1, "{end}");
}

#[test]
fn a_divergence_that_a_rebuild_has_ended_is_no_longer_current() {
    let directory = tempfile::tempdir().unwrap();
    let session = launch(directory.path());
    diverge(&session);
    let pid = session.agents().unwrap()[1].application_pid.unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    // The rebuilt copy agrees with the other, and therefore not with its own earlier response.
    wait_output(&session, "agent-1: NotDeterministic: ");
    wait_answer(directory.path(), "Yes: NotDeterministic");

    let end = stop(session, "  - DIVERGED at position ");
    let (current, ended) = end.split_once(ENDED_FINDINGS).unwrap();
    assert!(current.contains("  - agent-1: NotDeterministic: "), "{end}");
    assert!(!current.contains("DIVERGED") && ended.contains("DIVERGED"), "{end}");
}

#[test]
fn a_reason_is_explained_without_a_checkout_or_a_cluster() {
    let reason = |arguments: &[&str]| run(Path::new("/"), &[&["reason"], arguments].concat());
    let (code, text, _) = reason(&["historymismatch"]);
    assert!(code == 0 && text.starts_with("HistoryMismatch\n  Group: Copies differ"), "{text}");
    assert!(text.contains("\n  Fix: ") && text.contains("decree.dev/accept-replay=$POSITION"), "{text}");
    assert!(reason(&["NoStateCheck"]).1.contains("Production check: No `app.stateCheck`"));
    assert!(reason(&[]).1.starts_with("Not serving (Do requests or events fail or wait?)\n  AgentHalted "));
    let (code, _, error) = reason(&["QuorumLots"]);
    assert!(code == 1 && error.contains("Did you mean QuorumLost?"), "{error}");
}
