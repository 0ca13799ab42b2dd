//! When the journal cannot be written, the sidecar logs the error and exits. The next process resumes at the
//! same position.

use super::pod::Pod;
use crate::support::application::Application;

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn a_journal_write_failure_exits_the_process_and_the_next_one_resumes() {
    let application = Application::start();
    let mut pod = Pod::new("store", application.port());
    pod.start_captured();
    pod.until_ready();
    assert_eq!(pod.propose("a", "a").body, "a taken");
    pod.refuse_writes();
    let response = pod.propose("b", "b");
    assert!(
        matches!(response.status, 0 | 503 | 504),
        "the command must not be reported as applied: {response:?}"
    );
    let (status, log) = pod.wait_for_exit();
    assert!(!status.success(), "the process must exit with an error");
    assert!(log.contains("write the journal") && log.contains("File too large"), "{log}");
    assert_eq!(application.received(), ["a"], "a command that cannot be journaled is not delivered");

    pod.start();
    pod.until_ready();
    assert_eq!(pod.propose("b", "b").body, "b taken");
    let again = pod.propose("a", "a");
    assert_eq!((again.body.as_str(), again.header("decree-duplicate")), ("a taken", Some("true")));
    assert_eq!(application.received(), ["a", "b"]);
}
