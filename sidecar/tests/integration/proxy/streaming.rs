//! A streamed response to a replicated request reaches the client while the application produces it.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use parking_lot::Mutex;
use serde_json::json;

use super::fixture::Proxied;
use crate::wait::until;

const KEY: (&str, &str) = ("idempotency-key", "turn");

/// A client that has read the first event of its response.
struct Turn {
    proxied: Proxied,
    /// The rest of the application's response.
    chunks: UnboundedSender<io::Result<String>>,
    client: BufReader<TcpStream>,
    head: String,
}

impl Turn {
    fn start(headers: &str) -> Self {
        let (chunks, body) = unbounded();
        let body = Arc::new(Mutex::new(Some(body)));
        let stream = post(async move || Body::from_stream(body.lock().take().unwrap()));
        let proxied = Proxied::start(Router::new().route("/w/chat", stream).fallback("ok"), &json!({}));
        assert_eq!(proxied.post("/w/earlier", &[], "").status, 200);
        let mut client = TcpStream::connect(proxied.member().proxy()).unwrap();
        client.set_read_timeout(Some(Duration::from_secs(40))).unwrap();
        let request = "POST /w/chat HTTP/1.1\r\nhost: test\r\nconnection: close\r\nidempotency-key: turn\r\n";
        write!(client, "{request}{headers}\r\n").unwrap();
        chunks.unbounded_send(Ok("first\n".into())).unwrap();
        let mut client = BufReader::new(client);
        let mut head = String::new();
        while !head.ends_with("first\n") {
            assert_ne!(client.read_line(&mut head).unwrap(), 0, "{head}");
        }
        Self { proxied, chunks, client, head }
    }

    fn finish(&self, last: String) {
        self.chunks.unbounded_send(Ok(last)).unwrap();
        self.chunks.close_channel();
    }

    /// Returns the rest of the body, and whether it ended cleanly.
    fn read_rest(&mut self) -> (String, bool) {
        let mut rest = String::new();
        self.client.read_to_string(&mut rest).unwrap();
        (rest.split("\r\n").skip(2).step_by(2).collect(), rest.ends_with("\r\n0\r\n\r\n"))
    }
}

#[test]
fn the_client_gets_each_event_at_once_and_the_end_after_the_outcome_is_recorded() {
    let mut turn = Turn::start("");
    for expected in ["HTTP/1.1 200", "decree-id: turn", "decree-position: "] {
        assert!(turn.head.contains(expected), "{}", turn.head);
    }
    turn.finish("last\n".into());
    assert_eq!(turn.read_rest(), ("last\n".into(), true));
    assert_eq!(turn.proxied.member().call("GET", "/v1/commands/turn", "").json()["state"], "applied");
    let retry = turn.proxied.post("/w/chat", &[KEY], "");
    assert_eq!((retry.body.as_str(), retry.header("decree-duplicate")), ("first\nlast\n", Some("true")));
}

#[test]
fn a_response_that_has_begun_outlasts_the_clients_wait_for_an_outcome() {
    let mut turn = Turn::start("prefer: wait=3\r\n");
    assert_eq!(turn.proxied.post("/w/later", &[("prefer", "wait=3")], "").status, 504);
    turn.finish("last\n".into());
    assert_eq!(turn.read_rest(), ("last\n".into(), true));
}

#[test]
fn a_client_that_stops_reading_delays_no_command_and_loses_nothing() {
    let mut turn = Turn::start("");
    let text: String = (0..1_000_000).map(|n| format!("{n},")).collect();
    turn.finish(text.clone());
    assert_eq!(turn.proxied.post("/w/later", &[], "").status, 200);
    until("nothing is pending", || turn.proxied.member().status()["proposals"]["outstanding"] == 0);
    assert!(turn.read_rest() == (text, true));
}

#[test]
fn a_client_that_leaves_does_not_cancel_the_delivery() {
    let Turn { proxied, chunks, client, .. } = Turn::start("");
    drop(client);
    until("the sidecar notices", || {
        chunks.unbounded_send(Ok(".".into())).unwrap();
        proxied.member().status()["proposals"]["outstanding"] == 0
    });
    chunks.unbounded_send(Ok("last\n".into())).unwrap();
    drop(chunks);
    // An earlier retry would join the running response.
    until("the outcome", || {
        proxied.member().call("GET", "/v1/commands/turn", "").json()["state"] == "applied"
    });
    let retry = proxied.post("/w/chat", &[KEY], "");
    assert!(retry.body.starts_with("first\n.") && retry.body.ends_with(".last\n"), "{retry:?}");
}

#[test]
fn the_body_is_aborted_if_the_delivery_ends_in_doubt() {
    let mut turn = Turn::start("");
    turn.chunks.unbounded_send(Err(io::Error::other("crashed"))).unwrap();
    assert_eq!(turn.read_rest(), (String::new(), false));
}

#[test]
fn the_body_is_aborted_if_it_is_too_large_to_be_kept() {
    let mut turn = Turn::start("");
    turn.finish("x".repeat(8 << 20));
    assert!(!turn.read_rest().1);
    assert_eq!(turn.proxied.post("/w/chat", &[KEY], "").status, 410);
}
