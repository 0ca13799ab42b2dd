//! HTTP replication: matching requests go through the log, others are proxied, and nothing is served while
//! the application's state is unknown.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use super::agent::{Running, apply, replicating, serve_application, settings, start};
use super::http::{Answer, send};
use super::raw;
use super::wait::until;
use axum::Router;
use axum::extract::{Request, State};
use decree_sidecar::app::scripted::ScriptedResponse;
use decree_sidecar::log::{Log, NewEntry};
use decree_wire::control::Control;
use decree_wire::document::{Mode, Reads, Rule};
use decree_wire::heartbeat::State as Replica;
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use http::Response;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

type Seen = Arc<Mutex<Vec<String>>>;

/// Starts an application that records and echoes proxied requests. It keeps no connection open, because a scripted
/// restart would not close it.
async fn application() -> (u16, Seen) {
    async fn answer(
        State(seen): State<Seen>,
        request: Request,
    ) -> ([(&'static str, &'static str); 3], String) {
        let (parts, body) = request.into_parts();
        let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
        let names: Vec<_> = parts.headers.keys().map(|name| name.as_str()).collect();
        let line =
            format!("{} {} {} {}", parts.method, parts.uri, String::from_utf8_lossy(&body), names.join(","));
        seen.lock().push(line.clone());
        ([("x-app", "1"), ("keep-alive", "timeout=5"), ("connection", "close")], line)
    }
    let seen = Seen::default();
    let router = Router::new().fallback(answer).with_state(seen.clone());
    (serve_application(router).await, seen)
}

async fn request(
    agent: &Running,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &'static str,
) -> Answer {
    send(method, &format!("{}{path}", agent.replicate), headers, body).await
}

#[tokio::test]
async fn what_matches_is_ordered_and_answered_by_the_application() {
    let (port, seen) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    agent.app.then([ScriptedResponse::Answer(204, "")]);
    let put = request(&agent, "PUT", "/v1/data/x?a=1", &[("idempotency-key", "k")], "5").await;
    assert_eq!((put.status.as_u16(), put.header("decree-position")), (204, Some("1")));
    assert_eq!(put.header("decree-id"), Some("k"));
    let again = request(&agent, "PUT", "/v1/data/x?a=1", &[("idempotency-key", "k")], "5").await;
    assert_eq!((again.status.as_u16(), again.header("decree-duplicate")), (204, Some("true")));
    let other = request(&agent, "PUT", "/v1/data/y", &[("idempotency-key", "k")], "5").await;
    assert_eq!((other.status.as_u16(), other.problem().as_str()), (409, "id-reused"));
    agent.app.then([ScriptedResponse::Large(200, 9 << 20)]);
    let large = request(&agent, "PUT", "/v1/data/z", &[], "6").await;
    assert_eq!(
        (large.status.as_u16(), large.problem().as_str()),
        (410, "outcome-gone"),
        "not empty and well"
    );
    let tricked = request(&agent, "PUT", "/x/%2e%2e/v1/data", &[], "6").await;
    assert!(tricked.header("decree-position").is_some(), "{tricked:?}");
    assert!(seen.lock().is_empty(), "nothing passed by the log");
}

#[tokio::test]
async fn an_ordered_head_is_not_told_that_there_is_nothing() {
    let rule = Rule { methods: vec!["GET".into()], path_prefix: "/v1/".into() };
    let agent = start(Mode::Replicate { rules: vec![rule], reads: Reads::Local }, 1).await;
    let head = request(&agent, "HEAD", "/v1/data", &[], "").await;
    assert_eq!((head.status.as_u16(), head.header("decree-position")), (200, Some("1")));
    assert_eq!(head.header("content-length"), None);
}

#[tokio::test]
async fn the_rest_passes_through_without_hop_by_hop_headers() {
    let (port, _seen) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    let headers =
        [("x-a", "1"), ("connection", "x-mine"), ("x-mine", "1"), ("te", "trailers"), ("cookie", "c")];
    let get = request(&agent, "GET", "/v1/data?q=%20a", &headers, "").await;
    assert_eq!((get.status.as_u16(), get.header("x-app")), (200, Some("1")));
    assert_eq!(get.header("keep-alive"), None);
    assert!(get.text().starts_with("GET /v1/data?q=%20a  "), "{}", get.text());
    for (name, passes) in [("x-a", true), ("cookie", true), ("host", true), ("x-mine", false), ("te", false)]
    {
        let names = get.text().rsplit(' ').next().unwrap();
        assert_eq!(names.split(',').any(|n| n == name), passes, "{name} in {names}");
    }
    let body = request(&agent, "POST", "/other", &[], "hello").await;
    assert!(body.text().starts_with("POST /other hello"), "{}", body.text());
    let mut search = raw::connect(&agent.replicate).await;
    let chunked =
        "GET /search HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n";
    search.write_all(chunked.as_bytes()).await.unwrap();
    let found = raw::read_until(&mut search, "GET /search hello").await;
    assert!(found.contains("GET /search hello"), "{found}");
}

#[tokio::test]
async fn an_application_that_listens_on_ipv6_alone_is_reached() {
    let Ok(listener) = TcpListener::bind("[::1]:0").await else { return }; // a machine without IPv6
    let port = listener.local_addr().unwrap().port();
    let router = Router::new().fallback(|| async { "six" });
    tokio::spawn(async move { axum::serve(listener, router).await });
    let agent = start(replicating(Reads::Local), port).await;
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.text(), "six");
}

#[tokio::test]
async fn reads_leave_an_application_that_serves_one_connection_at_a_time_to_others() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let application = format!("http://{}", listener.local_addr().unwrap());
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            while raw::read_until(&mut stream, "\r\n\r\n").await.ends_with("\r\n\r\n") {
                stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await.unwrap();
            }
        }
    });
    let agent = start(replicating(Reads::Local), port).await;
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.text(), "ok");
    let other = tokio::spawn(async move {
        let mut stream = raw::connect(&application).await;
        stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        raw::read_until(&mut stream, "ok").await
    });
    while !other.is_finished() {
        assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.text(), "ok");
    }
    assert!(other.await.unwrap().ends_with("ok"));
}

#[tokio::test]
async fn a_read_behind_a_barrier_waits_for_what_was_ordered() {
    let (port, _) = application().await;
    let agent = start(replicating(Reads::Barrier), port).await;
    let head = agent.agent.progress().unwrap().next;
    request(&agent, "GET", "/v1/data", &[], "").await;
    assert_eq!(agent.agent.progress().unwrap().next.0, head.0 + 1, "the engine asks for it");
    request(&agent, "GET", "/v1/data", &[("decree-read", "local")], "").await;
    assert_eq!(agent.agent.progress().unwrap().next.0, head.0 + 1, "the client does not");
    let nonsense = request(&agent, "GET", "/v1/data", &[("decree-read", "fresh")], "").await;
    assert_eq!((nonsense.status.as_u16(), nonsense.problem().as_str()), (400, "bad-request"));
}

#[tokio::test]
async fn limits_answer() {
    let (port, _) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    let url = format!("{}/v1/data", agent.replicate);
    let large = send("PUT", &url, &[], vec![b'x'; 1 << 20]).await;
    assert_eq!((large.status.as_u16(), large.problem().as_str()), (413, "too-large"));
    let long = "x".repeat(13 << 10);
    let headers = send("PUT", &url, &[("x-long", &long)], "5").await;
    assert_eq!((headers.status.as_u16(), headers.problem().as_str()), (431, "headers-too-large"));
    assert!(large.text().contains("replicate.maxBodySize"), "{}", large.text());
    let upgrade = send("PUT", &url, &[("connection", "upgrade"), ("upgrade", "websocket")], "").await;
    assert_eq!((upgrade.status.as_u16(), upgrade.problem().as_str()), (501, "upgrade-not-supported"));
}

#[tokio::test]
async fn an_unknown_state_answers_nothing_reads_included() {
    let (port, seen) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    request(&agent, "PUT", "/v1/data", &[], "5").await;
    // The replay hangs, so the application's state stays unknown.
    agent.app.then([ScriptedResponse::Hang]);
    agent.life.restart(2);
    for method in ["GET", "PUT"] {
        let refused = request(&agent, method, "/v1/data", &[], "").await;
        assert_eq!((refused.status.as_u16(), refused.problem().as_str()), (503, "unavailable"), "{method}");
        assert!(refused.header("retry-after").is_some());
    }
    assert!(seen.lock().is_empty());
}

#[tokio::test]
async fn an_agent_behind_the_logs_version_sends_clients_to_others_and_tells_its_own_application_why() {
    let (port, seen) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    let barrier = Settings { version: Some(2), ..settings() };
    agent.log.append(&NewEntry::Control(Control::Settings(barrier))).await.unwrap();
    until("it stands before it", || agent.agent.progress().is_some_and(|p| p.state == Replica::Halted)).await;
    for method in ["GET", "PUT"] {
        let refused = request(&agent, method, "/v1/data", &[], "").await;
        assert_eq!((refused.status.as_u16(), refused.problem().as_str()), (503, "unavailable"), "{method}");
    }
    let own = send("POST", &format!("{}/v1/commands", agent.api), &[], "x").await;
    assert_eq!((own.status.as_u16(), own.problem().as_str()), (409, "version-behind"));
    assert!(seen.lock().is_empty());
}

#[tokio::test]
async fn who_keeps_a_connection_is_led_away_from_an_agent_that_does_not_serve() {
    let (port, _) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    request(&agent, "PUT", "/v1/data", &[], "5").await;
    let get = b"GET /v1/data HTTP/1.1\r\nhost: a\r\n\r\n";
    let mut kept = raw::connect(&agent.replicate).await;
    for _ in 0..2 {
        kept.write_all(get).await.unwrap();
        let answer = raw::read_until(&mut kept, "GET /v1/data ").await;
        assert!(answer.starts_with("HTTP/1.1 200 ") && !answer.contains("connection: close"), "{answer}");
    }
    agent.app.then([ScriptedResponse::Hang]); // stay unavailable until the next request
    agent.life.restart(2);
    kept.write_all(get).await.unwrap();
    let refused = raw::read_until(&mut kept, "the other side closes it").await;
    assert!(refused.starts_with("HTTP/1.1 503 ") && refused.contains("connection: close\r\n"), "{refused}");
}

#[tokio::test]
async fn a_log_that_is_gone_takes_nothing_more_and_reads_go_on() {
    let (port, _) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    assert_eq!(request(&agent, "PUT", "/v1/data", &[], "5").await.status, 200);
    let readyz = format!("{}/readyz", agent.health);
    agent.log.recreate();
    until("it is halted", || agent.agent.progress().is_some_and(|p| p.state == Replica::Halted)).await;
    let refused = request(&agent, "PUT", "/v1/data", &[], "6").await;
    assert_eq!((refused.status.as_u16(), &refused.json()["reason"]), (503, &"LogReplaced".into()));
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.status, 200);
    assert_eq!(send("GET", &readyz, &[], "").await.status, 200);
    assert_eq!(agent.agent.troubles()[0].reason, "LogReplaced", "and it is said");
    let barrier = request(&agent, "GET", "/v1/data", &[("decree-read", "barrier")], "").await;
    assert_eq!((barrier.status.as_u16(), &barrier.json()["reason"]), (503, &"LogReplaced".into()));
    assert_eq!(agent.log.head().await, Ok(Position(0)), "nothing is put into another log");

    agent.life.restart(2); // the application's state is now unknown
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.status, 503);
    until("it is not ready", || !agent.agent.unready().is_empty()).await;
    assert_eq!(send("GET", &readyz, &[], "").await.json()["reasons"][0]["reason"], "LogReplaced");
}

#[tokio::test]
async fn an_application_that_is_away_is_said_so() {
    let agent = start(replicating(Reads::Local), 1).await;
    let away = request(&agent, "GET", "/v1/data", &[], "").await;
    assert_eq!((away.status.as_u16(), away.problem().as_str()), (503, "unavailable"));
}

#[tokio::test]
async fn the_services_door_stays_open_for_its_grace() {
    let (port, _) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    agent.agent.shutdown().begin();
    for (method, body) in [("PUT", "5"), ("GET", "")] {
        let answer = request(&agent, method, "/v1/data", &[], body).await;
        assert_eq!((answer.status.as_u16(), answer.header("connection")), (200, Some("close")));
    }
    agent.agent.shutdown().terminate();
    assert_eq!(request(&agent, "PUT", "/v1/data", &[], "6").await.problem(), "unavailable");
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.status, 200);
}

#[tokio::test]
async fn a_command_whose_body_comes_too_late_for_the_drain_is_not_ordered() {
    let (port, _) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    let mut late = Vec::new();
    for (door, line) in [(&agent.replicate, "PUT /v1/data"), (&agent.api, "POST /v1/commands")] {
        let mut stream = raw::connect(door).await;
        let head = format!("{line} HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 1\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        raw::read_until(&mut stream, "100 Continue\r\n\r\n").await;
        late.push(stream);
    }
    agent.agent.shutdown().terminate();
    for mut stream in late {
        stream.write_all(b"5").await.unwrap();
        let refused = raw::read_until(&mut stream, "}").await;
        assert!(refused.starts_with("HTTP/1.1 503 "), "{refused}");
    }
    assert_eq!(agent.log.head().await, Ok(Position(1)), "the settings alone");
}

#[tokio::test]
async fn an_application_that_closes_its_port_and_ends_its_work_is_waited_for() {
    let (port, _) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    agent.app.then([ScriptedResponse::Hang]);
    let url = format!("{}/v1/data", agent.replicate);
    let asked = tokio::spawn(async move { send("PUT", &url, &[], "5").await });
    until("it is delivered", || agent.app.positions().len() == 1).await;
    agent.agent.shutdown().begin();
    agent.life.stop();
    for _ in 0..10 {
        agent.agent.give_up_if_gone();
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    agent.app.release();
    assert_eq!(asked.await.unwrap().status, 200);
    until("nothing more is waited for", || {
        agent.agent.give_up_if_gone();
        agent.agent.given_up().is_cancelled()
    })
    .await;
}

#[tokio::test]
async fn an_application_that_closes_its_port_still_answers_the_reads_it_has() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let agent = start(replicating(Reads::Local), listener.local_addr().unwrap().port()).await;
    assert_eq!(request(&agent, "PUT", "/v1/data", &[], "5").await.status, 200);
    let url = format!("{}/v1/data", agent.replicate);
    let asked = tokio::spawn(async move { send("GET", &url, &[], "").await });
    let (mut stream, _) = listener.accept().await.unwrap();
    raw::read_until(&mut stream, "\r\n\r\n").await;
    drop(listener);
    agent.life.stop();
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await.unwrap();
    let answer = asked.await.unwrap();
    assert_eq!((answer.status.as_u16(), answer.text()), (200, "ok"));
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.status, 503, "it takes no more");
}

#[tokio::test]
async fn a_connection_to_a_replaced_instance_is_never_used_again() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let agent = start(replicating(Reads::Local), listener.local_addr().unwrap().port()).await;
    // Each connection responds with the name of the instance that accepted it, and outlives that instance.
    let (name, names) = tokio::sync::watch::channel("old");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let name = *names.borrow();
            let respond = move |_| async move { Ok::<_, Infallible>(Response::new(name.to_owned())) };
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(respond)));
        }
    });
    assert_eq!(request(&agent, "PUT", "/v1/data", &[], "5").await.status, 200);
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.text(), "old");
    name.send_replace("new");
    agent.life.restart(2);
    // Reads keep the old connection from going idle.
    let is_rebuilt = || agent.agent.progress().is_some_and(|p| p.tally.rebuilds == 1 && p.rebuild.is_none());
    for _ in 0..1000 {
        let was_rebuilt = is_rebuilt();
        let read = request(&agent, "GET", "/v1/data", &[], "").await;
        if was_rebuilt && read.status == 200 {
            return assert_eq!(read.text(), "new");
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("the application was not rebuilt");
}

#[tokio::test]
async fn a_changed_rule_holds_from_then_on_and_the_application_stays_as_it_is() {
    let (port, seen) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    let ordered = request(&agent, "PUT", "/v1/data", &[], "5").await;
    let passed = request(&agent, "PUT", "/v2/data", &[], "6").await;
    assert_eq!((ordered.header("decree-position"), passed.header("decree-position")), (Some("1"), None));

    let rule = Rule { methods: vec!["PUT".into()], path_prefix: "/v2/".into() };
    agent.changes(Mode::Replicate { rules: vec![rule], reads: Reads::Local }, port).await;
    let passed = request(&agent, "PUT", "/v1/data", &[], "7").await;
    let ordered = request(&agent, "PUT", "/v2/data", &[], "8").await;
    assert_eq!((ordered.header("decree-position"), passed.header("decree-position")), (Some("2"), None));
    assert_eq!(seen.lock().len(), 2, "what no rule named at its time");
    assert_eq!(agent.app.positions(), [1, 2], "a new life would be sent all again");
}

#[tokio::test]
async fn a_class_that_applies_replicates_nothing() {
    let agent = start(apply(), 1).await;
    let nothing = request(&agent, "PUT", "/v1/data", &[], "5").await;
    assert_eq!((nothing.status.as_u16(), nothing.problem().as_str()), (404, "not-found"));
}

#[tokio::test]
async fn a_pod_from_before_its_class_applied_answers_reads_and_lets_no_change_past_the_log() {
    let (port, seen) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    agent.changes(apply(), port).await;
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.status, 200);
    let change = request(&agent, "PUT", "/v1/data", &[], "5").await;
    assert_eq!((change.status.as_u16(), change.problem().as_str()), (503, "unavailable"));
    assert_eq!(seen.lock().len(), 1, "the read alone");
}
