//! Runs the sidecar binary as a pod would, against a real Kafka: proposing, applying, SIGKILL and graceful
//! shutdown.
//!
//! `DECREE_KAFKA` names the brokers.

mod flood;
mod malformed_records;
mod outage;
mod pod;
mod store;

use std::time::Duration;

use crate::support::application::Application;
use crate::support::client::request;
use crate::wait::until;
use pod::Pod;

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn a_killed_sidecar_resumes_at_its_position_and_delivers_nothing_twice() {
    let application = Application::start();
    let mut pod = Pod::new("resume", application.port());
    pod.start();
    pod.until_ready();
    for n in 0..20 {
        let response = pod.propose(&format!("id-{n}"), &n.to_string());
        assert_eq!((response.status, response.body.as_str()), (200, format!("{n} taken").as_str()));
    }
    pod.kill();
    pod.start();
    pod.until_ready();
    let again = pod.propose("id-7", "7");
    assert_eq!((again.status, again.body.as_str()), (200, "7 taken"));
    assert_eq!(again.header("decree-duplicate"), Some("true"));
    assert_eq!(pod.propose("id-7", "other").status, 409);
    assert_eq!(pod.propose("id-20", "20").body, "20 taken");
    let expected: Vec<_> = (0..=20).map(|n| n.to_string()).collect();
    assert_eq!(application.received(), expected, "each once and in order");
    let status = request(pod.health(), "GET", "/status", &[], "").json();
    assert_eq!((&status["replica"]["state"], &status["ready"]), (&"Running".into(), &true.into()));
    assert!(status["replica"]["lag"].is_number(), "{status}");
    until("a heartbeat is published", || {
        request(pod.health(), "GET", "/status", &[], "").json()["heartbeats"]["sequence"].is_number()
    });
}

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn sigterm_stops_every_task_and_does_not_wait_for_a_drain() {
    let application = Application::start();
    let mut pod = Pod::new("drain", application.port());
    pod.start_captured();
    pod.until_ready();
    pod.propose("a", "a");
    assert!(pod.pre_stop().success());
    assert_eq!(pod.propose("b", "b").status, 503);
    let status = request(pod.health(), "GET", "/status", &[], "").json();
    assert_eq!(status["shutdown"], "flushed");
    pod.terminate();

    // A drain would now take an hour.
    pod.linger_seconds = 3600;
    pod.start_captured();
    pod.until_ready();
    assert_eq!(pod.propose("c", "c").body, "c taken");
    pod.terminate();
    assert_eq!(application.received(), ["a", "c"]);
}

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn without_a_configuration_or_brokers_the_sidecar_stays_live_and_waits() {
    let application = Application::start();
    let mut pod = Pod::new("waits", application.port());
    let document = pod.take_document();
    pod.start();
    until("the sidecar is live", || pod.alive());
    assert_eq!(request(pod.health(), "GET", "/readyz", &[], "").status, 503);
    pod.put_document(&document.replace(&pod.brokers(), "127.0.0.1:1"));
    until("the sidecar reports that Kafka is unavailable", || {
        let reasons = request(pod.health(), "GET", "/readyz", &[], "").json()["reasons"].to_string();
        !reasons.contains("WaitingForDocument") && !reasons.contains("Starting")
    });
    assert_eq!(pod.propose_with_max_wait("a", "a").status, 503);
    assert!(pod.alive());
    pod.put_document(&document);
    pod.until_ready();
    assert_eq!(
        pod.propose("a", "a").body,
        "a taken",
        "the sidecar switches to reachable brokers without a restart"
    );
}

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn an_idle_sidecar_uses_little_memory() {
    let application = Application::start();
    let mut pod = Pod::new("small", application.port());
    pod.start();
    pod.until_ready();
    std::thread::sleep(Duration::from_secs(3));
    let resident = pod.resident_kib();
    println!("resident when idle: {resident} KiB of 20480");
    // A test build uses more memory than the release image. The benchmarks measure the actual budget.
    assert!(resident < 40 << 10, "{resident} KiB");
}

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn a_pending_proposal_gets_504_when_the_application_exits_during_the_drain() {
    let application = Application::start();
    let mut pod = Pod::new("gone", application.port());
    // The drain times out after an hour, so only the exit of the application can end the wait.
    pod.linger_seconds = 3600;
    pod.start_captured();
    pod.until_ready();
    application.hang();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| pod.propose_with_max_wait("a", "a"));
        until("the command is delivered", || application.received() == ["a"]);
        scope.spawn(|| pod.pre_stop());
        until("the sidecar drains", || {
            request(pod.health(), "GET", "/status", &[], "").json()["shutdown"] == "draining"
        });
        application.stop();
        let response = waiting.join().unwrap();
        assert_eq!(response.status, 504, "{response:?}");
        assert_eq!(response.header("decree-id"), Some("a"));
    });
    pod.terminate();
}
