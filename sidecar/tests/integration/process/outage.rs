//! During a long broker outage, proposals are rejected promptly and memory stays bounded. The sidecar
//! recovers without a restart.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};

use super::pod::Pod;
use crate::support::application::Application;
use crate::support::client::request;
use crate::support::ports::free_port;
use crate::wait::until;

/// Below the local API's connection limit.
const CLIENTS: usize = 200;
/// Warm-up rounds before the first memory measurement, so that reusable buffers are allocated. Twice as many
/// follow.
const ROUNDS: usize = 30;
/// Allowance for memory that the allocator retains: a third of the total size of the rejected bodies.
const SLACK_KIB: u64 = 4 << 10;

/// In each round, every client proposes once and must get a 503.
fn assert_rejected(pod: &Pod, rounds: usize) {
    for _ in 0..rounds {
        std::thread::scope(|scope| {
            for client in 0..CLIENTS {
                scope.spawn(move || {
                    let id = format!("refused-{client}");
                    let headers = [("ce-id", id.as_str()), ("prefer", "wait=0")];
                    let response =
                        request(pod.listeners()[0], "POST", "/v1/commands", &headers, &"x".repeat(1000));
                    assert_eq!(response.status, 503, "{response:?}");
                    assert!(response.header("retry-after").is_some(), "{response:?}");
                });
            }
        });
    }
}

/// Asserts that thousands of rejected proposals do not grow the process.
fn assert_rejected_without_growth(pod: &Pod) {
    assert_eq!(pod.propose_with_max_wait("patient", "x").status, 503);
    assert_rejected(pod, ROUNDS);
    let before = pod.resident_kib();
    assert_rejected(pod, 2 * ROUNDS);
    let after = pod.resident_kib();
    println!("resident: {before} KiB, {after} KiB after {} more refusals", 2 * ROUNDS * CLIENTS);
    assert!(after < before + SLACK_KIB, "memory grew from {before} KiB to {after} KiB");
}

#[test]
fn memory_stays_bounded_while_the_brokers_are_unavailable() {
    let application = Application::start();
    let mut pod = Pod::without_kafka(application.port());
    pod.start();
    until("the sidecar is live", || pod.alive());
    assert_rejected_without_growth(&pod);
    let status = || request(pod.health(), "GET", "/status", &[], "").json();
    // The client library takes seconds to fail its first request, so the rejections may finish first.
    until("the outage is reported", || status()["troubles"].to_string().contains("LogUnreachable"));
    assert_eq!(status()["proposals"]["outstanding"], 0);
}

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn the_sidecar_recovers_from_a_long_broker_outage_without_a_restart() {
    let application = Application::start();
    let mut pod = Pod::new("outage", application.port());
    let address = SocketAddr::from(([127, 0, 0, 1], free_port())); // nothing listens there yet
    let document = pod.take_document();
    pod.put_document(&document.replace(&pod.brokers(), &address.to_string()));
    pod.start();
    until("the sidecar is live", || pod.alive());
    assert_rejected_without_growth(&pod);

    let broker = pod.topic().0.split(',').next().unwrap().to_owned();
    forward(address, broker);
    pod.until_ready();
    assert_eq!(pod.propose("after", "after").body, "after taken");
    assert_eq!(application.received(), ["after"], "rejected proposals are never committed");
    println!("resident afterwards: {} KiB", pod.resident_kib());
}

/// Starts forwarding connections on `from` to the broker at `to`.
fn forward(from: SocketAddr, to: String) {
    let listener = TcpListener::bind(from).unwrap();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let broker = TcpStream::connect(&to).unwrap();
            let ends = (client.try_clone().unwrap(), broker.try_clone().unwrap());
            std::thread::spawn(move || io::copy(&mut &client, &mut &broker));
            std::thread::spawn(move || io::copy(&mut &ends.1, &mut &ends.0));
        }
    });
}
