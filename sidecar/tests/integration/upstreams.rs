//! Calls through the circuit breaker, with a sidecar process and real HTTP servers.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::routing::{get, post};
use http::StatusCode;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::support::authority::Authority;
use crate::support::client::{TestResponse, request};
use crate::support::member::{Member, Members};
use crate::support::ports::free_port;
use crate::support::web::{Server, serve_tls};
use crate::wait::until;

fn agent(upstreams: &Value) -> Members {
    Members::with_features(1, &json!({"upstreams": upstreams}))
}

fn breaker(member: &Member) -> Value {
    member.status()["upstreams"][0].clone()
}

fn concurrently(api: SocketAddr, calls: usize, meanwhile: impl FnOnce()) -> Vec<TestResponse> {
    std::thread::scope(|scope| {
        let call = move || request(api, "GET", "/v1/upstreams/ml/predict", &[], "");
        let calls: Vec<_> = (0..calls).map(|_| scope.spawn(call)).collect();
        meanwhile();
        calls.into_iter().map(|call| call.join().unwrap()).collect()
    })
}

fn count(replies: &[TestResponse], status: u16) -> usize {
    replies.iter().filter(|reply| reply.status == status).count()
}

#[test]
fn a_failing_and_recovering_upstream_drives_the_breaker_through_every_state() {
    // The upstream holds each call until it is given a status.
    let status = watch::Sender::new(Some(StatusCode::NOT_FOUND));
    let received = Arc::new(AtomicUsize::new(0));
    let watched = status.subscribe();
    let counted = Arc::clone(&received);
    let predict = move || async move {
        counted.fetch_add(1, SeqCst);
        watched.clone().wait_for(Option::is_some).await.unwrap().unwrap()
    };
    let server = Server::start(Router::new().route("/predict", get(predict)));
    let url = server.url();
    let settings = json!({"maxRequests": 3, "timeoutMs": 4000});
    let group =
        agent(&json!([{"name": "ml", "url": url, "timeoutMs": 30_000, "breaker": settings}])).running();
    let member = &group.all[0];
    let api = group.all[0].api();
    // Sends 20 calls, and responds with `code` once each has been admitted or rejected.
    let round = |code: StatusCode| {
        status.send_replace(None);
        let seen = || received.load(SeqCst) as u64 + breaker(member)["rejections"].as_u64().unwrap();
        let before = seen();
        concurrently(api, 20, || {
            until("all calls have arrived", || seen() == before + 20);
            status.send_replace(Some(code));
        })
    };

    assert_eq!(
        (count(&round(StatusCode::NOT_FOUND), 404), &breaker(member)["state"]),
        (20, &json!("closed"))
    );
    assert_eq!(count(&round(StatusCode::INTERNAL_SERVER_ERROR), 500), 20);
    let rejected = concurrently(api, 20, || {});
    assert_eq!((count(&rejected, 503), received.load(SeqCst)), (20, 40));
    assert!(matches!(rejected[0].header("retry-after"), Some("1" | "2" | "3" | "4")), "{rejected:?}");
    let is_open = |line: &str| line.contains(r#"upstream="ml",state="open""#) && line.ends_with(" 1");
    assert!(member.metrics().lines().any(is_open), "{}", member.metrics());

    for (code, afterward) in [(StatusCode::BAD_GATEWAY, "open"), (StatusCode::OK, "closed")] {
        until("the breaker is half-open", || breaker(member)["state"] == "half-open");
        let trials = round(code);
        assert_eq!((count(&trials, code.as_u16()), count(&trials, 503)), (3, 17));
        until("the trials have ended", || breaker(member)["inFlight"] == 0);
        assert_eq!(breaker(member)["state"], afterward);
    }
    assert_eq!(count(&round(StatusCode::OK), 200), 20);
}

#[test]
fn a_busy_connection_is_replaced_and_a_call_under_way_continues() {
    let released = watch::Sender::new(false);
    let watched = released.subscribe();
    let predict = move || async move {
        Body::from_stream(futures::stream::once(async move {
            watched.clone().wait_for(|released| *released).await.map(|_| "late")
        }))
    };
    let peer = |ConnectInfo(peer): ConnectInfo<SocketAddr>| async move { peer.to_string() };
    let router = Router::new().route("/predict", get(predict)).route("/peer", get(peer));
    let server = Server::with(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let service = router.into_make_service_with_connect_info::<SocketAddr>();
        tokio::spawn(async move { axum::serve(listener, service).await });
        address
    });
    let group = agent(&json!([{"name": "ml", "url": server.url(), "timeoutMs": 60_000}])).running();
    let member = &group.all[0];
    let connection = || {
        let reply = member.call("GET", "/v1/upstreams/ml/peer", "");
        assert_eq!(reply.status, 200, "{reply:?}");
        reply.body
    };

    let slow = concurrently(member.api(), 1, || {
        until("the slow call is under way", || breaker(member)["inFlight"] == 1);
        until("a connection is reused", || {
            let previous = connection();
            connection() == previous
        });
        let first = connection();
        until("the connection is replaced", || connection() != first);
        released.send_replace(true);
    });
    assert!(slow[0].status == 200 && slow[0].body.contains("late"), "{slow:?}");
}

#[test]
fn timeouts_and_connection_errors_count_even_if_the_caller_has_disconnected() {
    let stalls = || async { Body::from_stream(futures::stream::pending::<std::io::Result<String>>()) };
    let router = Router::new().route("/hangs", get(std::future::pending::<()>)).route("/stalls", get(stalls));
    let server = Server::start(router);
    let url = server.url();
    let group = agent(&json!([
        {"name": "a", "url": url, "timeoutMs": 500, "breaker": {"consecutiveFailures": 3}},
        {"name": "down", "url": format!("http://127.0.0.1:{}", free_port()), "timeoutMs": 5000},
    ]))
    .running();
    let member = &group.all[0];
    assert_eq!(member.call("GET", "/v1/upstreams/a/hangs", "").status, 504);
    member.call("GET", "/v1/upstreams/a/stalls", "");
    let mut impatient = TcpStream::connect(member.api()).unwrap();
    impatient.write_all(b"GET /v1/upstreams/a/hangs HTTP/1.1\r\nhost: x\r\n\r\n").unwrap();
    until("the call is admitted", || breaker(member)["inFlight"] == 1 || breaker(member)["failures"] == 3);
    drop(impatient);
    until("the breaker opens", || breaker(member)["state"] == "open");

    let statuses: Vec<u16> = (0..7).map(|_| member.call("GET", "/v1/upstreams/down", "").status).collect();
    assert_eq!(statuses, [502, 502, 502, 502, 502, 502, 503]);
    assert_eq!(member.call("GET", "/v1/upstreams/other/x", "").status, 404);
}

#[test]
fn requests_reach_an_https_upstream_unchanged_and_both_bodies_stream() {
    let describe = |request: Request| async move {
        let header = |name: &str| request.headers().get(name).map(|value| value.to_str().unwrap().to_owned());
        let seen = json!([
            request.method().as_str(),
            request.uri().to_string(),
            header("host"),
            header("authorization")
        ]);
        ([("connection", "close")], seen.to_string())
    };
    let router = Router::new().route("/base/echo", post(|body: Body| async { body })).fallback(describe);
    let authority = Authority::new("upstream");
    let server = Server::with(serve_tls(router, &authority));
    let host = format!("localhost:{}", server.port());
    let upstream = |name, ca| json!({"name": name, "url": format!("https://{host}/base/"), "timeoutMs": 20_000, "tls": {"ca": ca}});
    let group = agent(&json!([upstream("ml", "ca.crt"), upstream("untrusted", "peers.crt")]));
    group.all[0].put("ca.crt", &authority.certificate);
    let group = group.running();
    let member = &group.all[0];

    let reply = request(
        member.api(),
        "PATCH",
        "/v1/upstreams/ml/a%2Fb?q=1%202",
        &[("authorization", "Bearer t")],
        "",
    );
    assert_eq!(reply.json(), json!(["PATCH", "/base/a%2Fb?q=1%202", host, "Bearer t"]));
    assert_eq!(member.call("GET", "/v1/upstreams/ml/../admin", "").status, 400);
    let untrusted = member.call("GET", "/v1/upstreams/untrusted/", "");
    assert!(untrusted.status == 502 && untrusted.body.contains("certificate"), "{untrusted:?}");

    // The first chunk comes back while the request is still open.
    let mut stream = TcpStream::connect(member.api()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let head = "POST /v1/upstreams/ml/echo HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n";
    stream.write_all(format!("{head}5\r\nfirst\r\n").as_bytes()).unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"first") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        response.extend(byte);
    }
    assert!(response.starts_with(b"HTTP/1.1 200"));
}
