//! Limits on slow, idle and excess clients. Well-behaved clients are still served.

use std::time::Duration;

use decree_sidecar::app::scripted::ScriptedResponse;
use decree_sidecar::server::listener::{Limits, Timeouts};
use decree_wire::document::Reads;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::agent::{apply, replicating, serve_application, start_with_limits};
use super::http::send;
use super::raw::{closes, connect, exchange, read_until};
use crate::wait::{Deadline, eventually};

const SHORT: Timeouts =
    Timeouts { head: Duration::from_secs(1), idle: Duration::from_secs(3), pause: Duration::from_secs(2) };

fn limits(connections: usize) -> Limits {
    Limits { patience: SHORT, ..Limits::new(connections) }
}

#[tokio::test]
async fn slow_and_idle_connections_are_closed_but_a_busy_one_is_not() {
    let agent = start_with_limits(apply(), 1, limits(64)).await;
    agent.app.then([ScriptedResponse::Hang]);
    let mut busy = connect(&agent.api).await;
    let request = b"POST /v1/commands HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\nx";
    busy.write_all(request).await.unwrap();

    let mut idle = connect(&agent.health).await;
    idle.write_all(b"GET /livez HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    assert!(read_until(&mut idle, "ok\n").await.starts_with("HTTP/1.1 200 OK"));
    let (mut reads, mut writes) = connect(&agent.replicate).await.into_split();
    let slow_writer = tokio::spawn(async move {
        let head = b"GET / HTTP/1.1\r\nhost: a\r\nx: ".iter().chain(std::iter::repeat(&b'y'));
        for byte in head {
            if writes.write_all(&[*byte]).await.is_err() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    let mut received = Vec::new();
    let _ = tokio::time::timeout(Duration::from_secs(60), reads.read_to_end(&mut received)).await.unwrap();
    assert!(received.is_empty(), "{}", String::from_utf8_lossy(&received));
    drop(reads);
    slow_writer.await.unwrap();
    assert!(closes(&mut connect(&agent.api).await).await, "a connection that sends nothing is closed");
    assert!(closes(&mut idle).await);

    agent.app.release();
    assert!(
        read_until(&mut busy, "\r\n\r\nx").await.starts_with("HTTP/1.1 200 OK"),
        "a request in progress has no timeout"
    );
}

#[tokio::test]
async fn a_stalled_request_body_times_out() {
    let router = axum::Router::new().fallback(|body: String| async move { body });
    let port = serve_application(router).await;
    let agent = start_with_limits(replicating(Reads::Local), port, limits(64)).await;
    for (line, status) in [("PUT /v1/x", "400 Bad Request"), ("GET /other", "408 Request Timeout")] {
        let half = format!("{line} HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 9\r\n\r\nx");
        let response = exchange(&agent.replicate, half.as_bytes()).await;
        assert_eq!(response.lines().next(), Some(format!("HTTP/1.1 {status}").as_str()), "{response}");
    }
    assert_eq!(send("GET", &format!("{}/other", agent.replicate), &[], "x").await.text(), "x");
}

#[tokio::test]
async fn a_full_listener_that_waits_serves_every_connection_of_a_burst() {
    let agent = start_with_limits(apply(), 1, Limits { waits_when_full: true, ..Limits::new(4) }).await;
    let request = b"POST /v1/commands HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 1\r\n\r\nx";
    for response in futures::future::join_all((0..40).map(|_| exchange(&agent.api, request))).await {
        assert!(response.starts_with("HTTP/1.1 200 OK"), "{response}");
    }
}

#[tokio::test]
async fn a_full_listener_evicts_the_longest_idle_connection_or_rejects_the_new_one() {
    let default_limits = Limits::new(4);
    let agent = start_with_limits(apply(), 1, default_limits).await;
    let mut idle = Vec::new();
    for _ in 0..4 {
        // The listener accepts in order, so the first connection is the longest idle.
        idle.push(connect(&agent.health).await);
    }
    assert_eq!(send("GET", &format!("{}/livez", agent.health), &[], "").await.status, 200);
    assert!(closes(&mut idle[0]).await, "the longest idle connection is evicted");
    for stream in &mut idle[1..] {
        stream.write_all(b"GET /livez HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        assert!(
            read_until(stream, "ok\n").await.starts_with("HTTP/1.1 200 OK"),
            "the other connections stay open"
        );
    }

    agent.app.then([ScriptedResponse::Hang]);
    let mut busy = Vec::new();
    for _ in 0..4 {
        let mut stream = connect(&agent.api).await;
        let request = b"POST /v1/commands HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\nx";
        stream.write_all(request).await.unwrap();
        busy.push(stream);
    }
    eventually("all four proposals are pending", async || {
        agent.agent.engine().unwrap().proposer.outstanding() >= 4
    })
    .await;
    let refused = exchange(&agent.api, b"GET /v1/status HTTP/1.1\r\nhost: a\r\n\r\n").await;
    assert!(refused.starts_with("HTTP/1.1 503 Service Unavailable\r\n"), "{refused}");
    assert!(refused.contains("retry-after: 1\r\n") && refused.contains("urn:decree:problem:unavailable"));
    assert_eq!(send("GET", &format!("{}/livez", agent.health), &[], "").await.status, 200);
    agent.app.release();
    for stream in &mut busy {
        assert!(read_until(stream, "\r\n\r\nx").await.starts_with("HTTP/1.1 200 OK"));
    }
    assert_eq!(send("GET", &format!("{}/v1/status", agent.api), &[], "").await.status, 200);
}

/// Sends `request` from a client whose receive buffer is `buffer_bytes` bytes.
async fn slow(base_url: &str, request: &str, buffer_bytes: u32) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(buffer_bytes).unwrap();
    let mut stream =
        socket.connect(base_url.strip_prefix("http://").unwrap().parse().unwrap()).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

#[tokio::test]
async fn a_slow_download_does_not_count_as_idle() {
    let timeouts = Timeouts { idle: Duration::from_secs(2), pause: Duration::from_secs(20), ..SHORT };
    let agent = start_with_limits(apply(), 1, Limits { patience: timeouts, ..Limits::new(64) }).await;
    let large: &'static str = "x".repeat(8 << 20).leak();
    agent.app.then([ScriptedResponse::Answer(200, large)]);
    let request = "POST /v1/commands HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\nx";
    let mut stream = slow(&agent.api, request, 64 << 10).await;
    let mut received = 0;
    let mut chunk = vec![0; 64 << 10];
    while received < large.len() {
        let read = stream.read(&mut chunk).await.unwrap();
        assert_ne!(read, 0, "the response was cut off after {received} bytes");
        received += read;
        if received < 3 << 20 {
            tokio::time::sleep(Duration::from_secs(5) * u32::try_from(read).unwrap() / (3 << 20)).await;
        }
    }
}

#[tokio::test]
async fn a_stream_that_is_not_read_is_closed_and_frees_its_slot() {
    // All streams must be stalled at the same time, even if a busy machine takes seconds to fill their socket
    // buffers.
    let timeouts = Timeouts { pause: Duration::from_secs(12), ..SHORT };
    let agent = start_with_limits(apply(), 1, Limits { patience: timeouts, ..Limits::new(64) }).await;
    let url = format!("{}/v1/commands", agent.api);
    for _ in 0..16 {
        send("POST", &url, &[("prefer", "respond-async")], vec![b'x'; 1000 << 10]).await;
    }
    let request = "GET /v1/decisions?from=earliest HTTP/1.1\r\nhost: a\r\n\r\n";
    let mut held = Vec::new();
    for _ in 0..8 {
        held.push(slow(&agent.api, request, 4096).await);
    }
    let decisions = format!("{}/v1/decisions?from=99", agent.api);
    let full = || async { send("GET", &decisions, &[], "").await.status == 429 };
    eventually("the stream limit is reached", &full).await;
    let deadline = Deadline::after(Duration::from_secs(120));
    while full().await {
        deadline.tick("a stalled stream is closed").await;
    }
    let beyond = send("GET", &decisions, &[], "").await;
    assert_eq!(beyond.problem(), "behind-the-end", "a stream slot is free again");
}
