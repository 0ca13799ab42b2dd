//! The limit on forwarded event streams.

use std::convert::Infallible;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use axum::Router;
use axum::response::sse::{Event, Sse};
use axum::routing::get;
use futures::stream;
use serde_json::json;

use super::fixture::Proxied;
use crate::support::client::request;
use crate::wait::{WAIT_TIMEOUT, until};

#[test]
fn event_streams_leave_room_for_reads_and_writes() {
    decree_sidecar::runtime::fd_limit::raise();
    let events = get(async || Sse::new(stream::pending::<Result<Event, Infallible>>()));
    let proxied = Proxied::start(Router::new().route("/events", events).fallback(async || ()), &json!({}));
    let proxy = proxied.member().proxy();
    let subscribe = || {
        let mut stream = TcpStream::connect(proxy).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        stream.write_all(b"GET /events HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
        let status = BufReader::new(&stream).lines().next().unwrap().unwrap();
        if status == "HTTP/1.1 200 OK" { Ok(stream) } else { Err(status) }
    };
    let mut streams = Vec::from_iter((0..512).map(|_| subscribe().unwrap()));
    assert_eq!(subscribe().unwrap_err(), "HTTP/1.1 429 Too Many Requests");
    assert_eq!(request(proxy, "GET", "/", &[], "").status, 200);
    assert_eq!(proxied.post("/w", &[], "").status, 200);
    streams.pop();
    until("another stream is accepted", || subscribe().is_ok());
}
