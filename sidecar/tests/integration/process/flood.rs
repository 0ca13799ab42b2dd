//! Sends garbage and thousands of idle connections to every port of the sidecar process, which must stay
//! responsive and within its memory limit.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use super::pod::Pod;
use crate::support::application::Application;
use crate::support::client::request;
use crate::wait::until;

/// The container's limit is 128 MiB. A test build uses more memory than the release image.
const RESIDENT_KIB: u64 = 120 << 10;
/// How close memory must return to its level before the flood.
const RETAINED_KIB: u64 = 8 << 10;
/// More than any listener's connection limit.
const CONNECTIONS: usize = 1500;

fn connect(to: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect_timeout(&to, Duration::from_secs(10)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    stream
}

/// Sends `bytes` and returns the response, if any.
fn exchange(mut stream: impl Read + Write, bytes: &[u8]) -> String {
    let mut response = Vec::new();
    // The server may close before it has read everything.
    let _ = stream.write_all(bytes).and_then(|()| stream.read_to_end(&mut response));
    String::from_utf8_lossy(&response).into_owned()
}

fn noise(seed: u32, size: usize) -> Vec<u8> {
    let mut state = seed | 1;
    let mut byte = || {
        state ^= state << 13;
        state ^= state >> 17;
        state ^= state << 5;
        (state >> 8) as u8
    };
    (0..size).map(|_| byte()).collect()
}

#[test]
fn garbage_and_connection_floods_leave_the_sidecar_responsive_and_within_its_memory() {
    decree_sidecar::runtime::fd_limit::raise();
    let application = Application::start();
    let mut pod = Pod::without_kafka(application.port());
    pod.start();
    until("the sidecar is live", || pod.alive());
    let at_start = pod.resident_kib();
    println!("resident at the start: {at_start} KiB");

    for seed in 0..200 {
        for listener in pod.listeners() {
            let response = exchange(connect(listener), &noise(seed, 100 + seed as usize * 300));
            assert!(response.is_empty() || response.starts_with("HTTP/1.1 4"), "{response}");
        }
        let response = exchange(UnixStream::connect(pod.socket()).unwrap(), &noise(seed, 3000));
        assert!(response.is_empty() || response.starts_with("HTTP/1.1 4"), "{response}");
    }
    println!("resident after garbage: {} KiB", pod.resident_kib());

    let mut connections = Vec::new();
    let head = format!("GET / HTTP/1.1\r\nhost: a\r\nx: {}", "y".repeat(30 << 10));
    for n in 0..CONNECTIONS {
        for listener in pod.listeners() {
            let mut stream = connect(listener);
            // Half of the connections are idle. The rest send a request head just under the size limit.
            let _ = stream.write_all(if n % 2 == 0 { b"" } else { head.as_bytes() });
            connections.push(stream);
        }
        if n % 100 == 0 {
            assert!(pod.alive(), "the health port responds during the flood");
        }
    }
    assert!(pod.alive());
    let status = request(pod.listeners()[0], "GET", "/v1/status", &[], "");
    assert_eq!(status.status, 200, "the local API evicts an idle connection: {status:?}");
    let resident = pod.resident_kib();
    println!("resident with {} connections: {resident} KiB", connections.len());
    assert!(resident < RESIDENT_KIB, "{resident} KiB");
    drop(connections);
    until("the listeners respond again", || {
        request(pod.listeners()[2], "GET", "/", &[], "").status == 404 && pod.alive()
    });
    until("the memory is released", || pod.resident_kib() < at_start + RETAINED_KIB);
    println!("resident afterwards: {} KiB, at most {} KiB", pod.resident_kib(), pod.peak_kib());
}
