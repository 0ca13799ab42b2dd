//! Limits on slow, idle and excess clients. Well-behaved clients are still served.

use std::time::Duration;

use decree_sidecar::app::scripted::ScriptedResponse;
use decree_sidecar::server::listener::{Limits, Timeouts};
use decree_wire::document::Reads;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::agent::{apply, replicating, serve_application, start_within};
use super::http::send;
use super::raw::{closes, connect, exchange, read_until};
use super::wait::{eventually, until};

const SHORT: Timeouts =
    Timeouts { head: Duration::from_secs(1), idle: Duration::from_secs(3), pause: Duration::from_secs(2) };

fn limits(connections: usize) -> Limits {
    Limits { connections, patience: SHORT }
}

#[tokio::test]
async fn a_dribbled_head_and_an_idle_connection_are_ended_and_a_working_one_is_not() {
    let agent = start_within(apply(), 1, limits(64)).await;
    agent.app.then([ScriptedResponse::Hang]);
    let mut works = connect(&agent.api).await;
    let request = b"POST /v1/commands HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\nx";
    works.write_all(request).await.unwrap();

    let mut idle = connect(&agent.health).await;
    idle.write_all(b"GET /livez HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    assert!(read_until(&mut idle, "ok\n").await.starts_with("HTTP/1.1 200 OK"));
    let (mut reads, mut writes) = connect(&agent.replicate).await.into_split();
    let dribble = tokio::spawn(async move {
        let head = b"GET / HTTP/1.1\r\nhost: a\r\nx: ".iter().chain(std::iter::repeat(&b'y'));
        for byte in head {
            if writes.write_all(&[*byte]).await.is_err() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    let mut said = Vec::new();
    let _ = tokio::time::timeout(Duration::from_secs(60), reads.read_to_end(&mut said)).await.unwrap();
    assert!(said.is_empty(), "{}", String::from_utf8_lossy(&said));
    drop(reads);
    dribble.await.unwrap();
    assert!(closes(&mut connect(&agent.api).await).await, "one that never says anything");
    assert!(closes(&mut idle).await);

    agent.app.release();
    assert!(
        read_until(&mut works, "\r\n\r\nx").await.starts_with("HTTP/1.1 200 OK"),
        "work has no limit here"
    );
}

#[tokio::test]
async fn a_body_that_stops_coming_is_not_waited_for() {
    let router = axum::Router::new().fallback(|body: String| async move { body });
    let port = serve_application(router).await;
    let agent = start_within(replicating(Reads::Local), port, limits(64)).await;
    for (line, status) in [("PUT /v1/x", "400 Bad Request"), ("PUT /other", "408 Request Timeout")] {
        let half = format!("{line} HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 9\r\n\r\nx");
        let answer = exchange(&agent.replicate, half.as_bytes()).await;
        assert_eq!(answer.lines().next(), Some(format!("HTTP/1.1 {status}").as_str()), "{answer}");
    }
    assert_eq!(send("PUT", &format!("{}/other", agent.replicate), &[], "x").await.text(), "x");
}

#[tokio::test]
async fn the_one_that_is_idle_for_longest_makes_room_and_among_working_ones_the_newest_is_refused() {
    let usual = Limits::of(4);
    let agent = start_within(apply(), 1, usual).await;
    let mut idle = Vec::new();
    for _ in 0..4 {
        // The listener accepts in order, so the first connection is the longest idle.
        idle.push(connect(&agent.health).await);
    }
    assert_eq!(send("GET", &format!("{}/livez", agent.health), &[], "").await.status, 200);
    assert!(closes(&mut idle[0]).await, "the oldest made room");
    for stream in &mut idle[1..] {
        stream.write_all(b"GET /livez HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        assert!(read_until(stream, "ok\n").await.starts_with("HTTP/1.1 200 OK"), "the others did not");
    }

    agent.app.then([ScriptedResponse::Hang]);
    let mut works = Vec::new();
    for _ in 0..4 {
        let mut stream = connect(&agent.api).await;
        let request = b"POST /v1/commands HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\nx";
        stream.write_all(request).await.unwrap();
        works.push(stream);
    }
    until("all four proposals are pending", || agent.agent.engine().unwrap().proposer.outstanding() >= 4)
        .await;
    let refused = exchange(&agent.api, b"GET /v1/status HTTP/1.1\r\nhost: a\r\n\r\n").await;
    assert!(refused.starts_with("HTTP/1.1 503 Service Unavailable\r\n"), "{refused}");
    assert!(refused.contains("retry-after: 1\r\n") && refused.contains("urn:decree:problem:unavailable"));
    assert_eq!(send("GET", &format!("{}/livez", agent.health), &[], "").await.status, 200);
    agent.app.release();
    for stream in &mut works {
        assert!(read_until(stream, "\r\n\r\nx").await.starts_with("HTTP/1.1 200 OK"));
    }
    assert_eq!(send("GET", &format!("{}/v1/status", agent.api), &[], "").await.status, 200);
}

/// Sends `request` from a client whose receive buffer is `takes` bytes.
async fn slow(door: &str, request: &str, takes: u32) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(takes).unwrap();
    let mut stream = socket.connect(door.strip_prefix("http://").unwrap().parse().unwrap()).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

#[tokio::test]
async fn a_long_download_is_no_rest() {
    let patience = Timeouts { idle: Duration::from_secs(2), pause: Duration::from_secs(20), ..SHORT };
    let agent = start_within(apply(), 1, Limits { connections: 64, patience }).await;
    let large: &'static str = "x".repeat(8 << 20).leak();
    agent.app.then([ScriptedResponse::Answer(200, large)]);
    let request = "POST /v1/commands HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\nx";
    let mut stream = slow(&agent.api, request, 64 << 10).await;
    let (mut taken, mut piece) = (0, vec![0; 64 << 10]);
    while taken < large.len() {
        let read = stream.read(&mut piece).await.unwrap();
        assert_ne!(read, 0, "it was cut off after {taken} bytes");
        taken += read;
        if taken < 3 << 20 {
            tokio::time::sleep(Duration::from_secs(5) * u32::try_from(read).unwrap() / (3 << 20)).await;
        }
    }
}

#[tokio::test]
async fn who_does_not_read_loses_the_stream_and_others_get_its_place() {
    // All streams must be stalled at the same time, even if a busy machine takes seconds to fill their socket
    // buffers.
    let patience = Timeouts { pause: Duration::from_secs(12), ..SHORT };
    let agent = start_within(apply(), 1, Limits { connections: 64, patience }).await;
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
    assert!(eventually(Duration::from_secs(60), &full).await, "the stream limit was never reached");
    assert!(
        eventually(Duration::from_secs(120), async || !full().await).await,
        "no stalled stream was closed"
    );
    let beyond = send("GET", &decisions, &[], "").await;
    assert_eq!(beyond.problem(), "behind-the-end", "there is a place again");
}
