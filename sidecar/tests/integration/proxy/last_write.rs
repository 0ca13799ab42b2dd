//! Read-your-writes between two sidecar processes, one of whose applications lags.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use decree_wire::document::{Mode, Reads, Rule};
use decree_wire::group::Durability;
use futures::{StreamExt, stream};
use http::HeaderMap;
use serde_json::json;
use tokio::sync::Semaphore;

use super::fixture::Proxied;
use crate::support::client::{TestResponse, post_until_result, request};
use crate::support::member::Members;
use crate::support::web::Server;
use crate::wait::WAIT_TIMEOUT;

const HEADER: &str = "decree-last-write";

/// Counts orders. Each takes one of the `permits`.
fn shop(permits: Arc<Semaphore>) -> Router {
    let orders = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&orders);
    let order = move || async move {
        permits.acquire().await.unwrap().forget();
        counted.fetch_add(1, Ordering::SeqCst);
    };
    let count = move || async move { orders.load(Ordering::SeqCst).to_string() };
    Router::new().route("/w", post(order)).route("/count", get(count))
}

async fn show_tokens(headers: HeaderMap) -> String {
    format!("{:?} {:?}", headers.get("cookie"), headers.get(HEADER))
}

/// The cookie as a browser sends it back.
fn cookie_of(response: &TestResponse) -> &str {
    response.header("set-cookie").unwrap().split(';').next().unwrap()
}

#[test]
fn a_lagging_agent_serves_a_client_only_once_it_has_applied_that_clients_write() {
    let permits = Arc::new(Semaphore::new(0));
    let servers =
        [Server::start(shop(Arc::new(Semaphore::new(1)))), Server::start(shop(Arc::clone(&permits)))];
    let members = Members::fixed(2, Durability::Quorum, |document| {
        let rules = vec![Rule { methods: vec!["POST".into()], path_prefix: "/w".into() }];
        document.classes[0].mode = Mode::Replicate { rules, reads: Reads::Local };
    });
    for (member, server) in members.all.iter().zip(&servers) {
        member.reconfigure(|document| document.classes[0].port = server.port());
    }
    members.extend("proxies", json!({"a": {"readYourWrites": true}}));
    let members = members.running();
    let read = |headers: &[(&str, &str)]| {
        let response = request(members.all[1].proxy(), "GET", "/count", headers, "");
        (response.status, response.body)
    };

    let written = post_until_result(members.all[0].proxy(), "/w", &[("idempotency-key", "k")], "");
    let token = written.header(HEADER).unwrap();
    let (epoch, position) = token.split_once('.').unwrap();
    assert_eq!(position, written.position().to_string());
    for sent in [("cookie", cookie_of(&written)), (HEADER, token)] {
        let (status, body) = read(&[sent, ("prefer", "wait=1")]);
        assert!(status == 503 && body.contains("your last write"), "{status} {body}");
    }
    let stale = (200, "0".to_owned());
    assert_eq!(read(&[]), stale);
    assert_eq!(read(&[(HEADER, token), ("decree-read", "local")]), stale);
    for ignored in [format!("{epoch}.{}", u64::MAX), format!("0.{position}"), "junk".to_owned()] {
        assert_eq!(read(&[(HEADER, ignored.as_str()), ("prefer", "wait=30")]), stale, "{ignored}");
    }

    std::thread::scope(|scope| {
        let address = members.all[1].proxy();
        let headers = [("cookie", cookie_of(&written)), ("prefer", "wait=30")];
        let waiting = scope.spawn(move || request(address, "GET", "/count", &headers, ""));
        permits.add_permits(1);
        let response = waiting.join().unwrap();
        assert_eq!((response.status, response.body.as_str()), (200, "1"));
    });
}

#[test]
fn the_application_never_sees_the_token_and_a_retry_gets_it_again() {
    let settings = json!({"readYourWrites": true, "storeHeaders": ["Cookie"]});
    let proxied = Proxied::start(Router::new().fallback(show_tokens), &settings);
    let key = ("idempotency-key", "k");
    let first = proxied.post("/w", &[key, ("cookie", "id=x")], "");
    let cookies = format!("{}; id=x", cookie_of(&first));
    let headers = [("cookie", cookies.as_str()), (HEADER, first.header(HEADER).unwrap())];
    let second = proxied.post("/w", &headers, "");
    let read = request(proxied.member().proxy(), "GET", "/", &headers, "");
    assert_eq!([second.body.as_str(), read.body.as_str()], [r#"Some("id=x") None"#; 2]);
    assert_eq!((read.header("set-cookie"), read.header(HEADER)), (None, None));

    assert_eq!(proxied.post("/w", &[key, ("cookie", "id=x")], "").header(HEADER), first.header(HEADER));
    let late_retry = proxied.post("/w", &[key, ("cookie", &format!("{}; id=x", cookie_of(&second)))], "");
    assert_eq!(late_retry.header(HEADER), second.header(HEADER));
    let stored = proxied.member().call("GET", "/v1/commands/k", "").body;
    assert!(stored.contains("applied") && !stored.contains(HEADER), "{stored}");
}

#[test]
fn an_engine_without_the_setting_adds_no_token_and_hides_those_of_others() {
    let proxied = Proxied::start(Router::new().fallback(show_tokens), &json!({"storeHeaders": ["Cookie"]}));
    let response = proxied.post("/w", &[("cookie", "decree-last-write-1=a.7")], "");
    assert_eq!(response.body, "None None");
    assert_eq!((response.header("set-cookie"), response.header(HEADER)), (None, None));
}

#[test]
fn a_client_can_read_while_its_own_response_is_streaming() {
    let endless = || async {
        let first = stream::iter([Ok::<_, std::io::Error>("data: 1\n\n")]);
        Body::from_stream(first.chain(stream::pending()))
    };
    let application = Router::new().route("/w", post(endless)).fallback(show_tokens);
    let proxied = Proxied::start(application, &json!({"readYourWrites": true}));
    let mut connection = TcpStream::connect(proxied.member().proxy()).unwrap();
    connection.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    connection.write_all(b"POST /w HTTP/1.1\r\nhost: test\r\ncontent-length: 0\r\n\r\n").unwrap();
    let mut head =
        BufReader::new(&connection).lines().map(Result::unwrap).take_while(|line| !line.is_empty());
    let token = head.find_map(|line| line.strip_prefix("decree-last-write: ").map(str::to_owned)).unwrap();
    assert!(token.ends_with(".s"), "{token}");
    assert_eq!(request(proxied.member().proxy(), "GET", "/", &[(HEADER, token.as_str())], "").status, 200);
}
