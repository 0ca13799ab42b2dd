//! HTTP replication: matching requests go through the log, others are proxied, and nothing is served while
//! the application's state is unknown.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use super::agent::{Running, apply, document, replicating, serve_application, settings, start, start_with};
use super::http::{TestResponse, send};
use super::raw;
use crate::wait::{Deadline, eventually};
use axum::Router;
use axum::extract::{Request, State};
use decree_sidecar::app::scripted::ScriptedResponse;
use decree_sidecar::log::{Log, NewEntry};
use decree_sidecar::server::listener::Limits;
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

type Received = Arc<Mutex<Vec<String>>>;

/// Starts an application that records and echoes proxied requests. It keeps no connection open, because a scripted
/// restart would not close it.
async fn application() -> (u16, Received) {
    async fn echo(
        State(received): State<Received>,
        request: Request,
    ) -> ([(&'static str, &'static str); 3], String) {
        let (parts, body) = request.into_parts();
        let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
        let names: Vec<_> = parts.headers.keys().map(|name| name.as_str()).collect();
        let line =
            format!("{} {} {} {}", parts.method, parts.uri, String::from_utf8_lossy(&body), names.join(","));
        received.lock().push(line.clone());
        ([("x-app", "1"), ("keep-alive", "timeout=5"), ("connection", "close")], line)
    }
    let received = Received::default();
    let router = Router::new().fallback(echo).with_state(received.clone());
    (serve_application(router).await, received)
}

async fn request(
    agent: &Running,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &'static str,
) -> TestResponse {
    send(method, &format!("{}{path}", agent.replicate), headers, body).await
}

#[tokio::test]
async fn a_matching_request_goes_through_the_log_and_gets_the_applications_response() {
    let (port, received) = application().await;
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
        "an omitted body must not look like an empty one"
    );
    let tricked = request(&agent, "PUT", "/x/%2e%2e/v1/data", &[], "6").await;
    assert!(tricked.header("decree-position").is_some(), "{tricked:?}");
    assert!(received.lock().is_empty(), "no request bypassed the log");
}

#[tokio::test]
async fn a_replicated_head_response_has_no_content_length() {
    let rule = Rule { methods: vec!["GET".into()], path_prefix: "/v1/".into() };
    let agent = start(Mode::Replicate { rules: vec![rule], reads: Reads::Local }, 1).await;
    let head = request(&agent, "HEAD", "/v1/data", &[], "").await;
    assert_eq!((head.status.as_u16(), head.header("decree-position")), (200, Some("1")));
    assert_eq!(head.header("content-length"), None);
}

#[tokio::test]
async fn a_client_cannot_pass_a_forwarded_request_off_as_a_delivery() {
    let (port, _seen) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    let forged =
        ["decree-time", "Decree_Time", "decree.seed", "decree-position", "decree-hook", "decree_hook"];
    let headers: Vec<_> = forged.into_iter().chain(["decrees"]).map(|name| (name, "1")).collect();
    let response = request(&agent, "GET", "/other", &headers, "").await;
    let names = response.text().rsplit(' ').next().unwrap().split(',');
    assert_eq!(names.filter(|name| name.starts_with("decree")).collect::<Vec<_>>(), ["decrees"]);
}

#[tokio::test]
async fn other_requests_are_forwarded_without_hop_by_hop_headers() {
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
    let body = request(&agent, "QUERY", "/other", &[], "hello").await;
    assert!(body.text().starts_with("QUERY /other hello"), "{}", body.text());
    let mut search = raw::connect(&agent.replicate).await;
    let chunked =
        "GET /search HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n";
    search.write_all(chunked.as_bytes()).await.unwrap();
    let found = raw::read_until(&mut search, "GET /search hello").await;
    assert!(found.contains("GET /search hello"), "{found}");
}

#[tokio::test]
#[ignore = "needs IPv6: cargo verify"]
async fn an_application_that_listens_only_on_ipv6_is_reached() {
    let listener = TcpListener::bind("[::1]:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let router = Router::new().fallback(|| async { "six" });
    tokio::spawn(async move { axum::serve(listener, router).await });
    let agent = start(replicating(Reads::Local), port).await;
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.text(), "six");
}

#[tokio::test]
async fn continuous_reads_do_not_starve_other_clients_of_a_single_connection_server() {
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
async fn the_read_mode_decides_whether_a_read_appends_a_barrier() {
    let (port, _) = application().await;
    let agent = start(replicating(Reads::Barrier), port).await;
    let head = agent.agent.progress().unwrap().next;
    request(&agent, "GET", "/v1/data", &[], "").await;
    assert_eq!(agent.agent.progress().unwrap().next.0, head.0 + 1, "the engine's default appends a barrier");
    request(&agent, "GET", "/v1/data", &[("decree-read", "local")], "").await;
    assert_eq!(agent.agent.progress().unwrap().next.0, head.0 + 1, "a local read appends no barrier");
    let nonsense = request(&agent, "GET", "/v1/data", &[("decree-read", "fresh")], "").await;
    assert_eq!((nonsense.status.as_u16(), nonsense.problem().as_str()), (400, "bad-request"));
}

#[tokio::test]
async fn reads_include_acknowledged_writes_once_the_log_has_their_level_without_a_new_configuration() {
    let (port, _) = application().await;
    let mut document = document(replicating(Reads::Local), port);
    document.acknowledged_reads = vec!["a".into()];
    let agent = start_with(Settings { level: Some(22), ..settings() }, &document, Limits::new(64)).await;
    let read_while_cut_off = async || {
        agent.log.set_isolated(Some(agent.log.committed()));
        let status = request(&agent, "GET", "/v1/data", &[], "").await.status;
        agent.log.set_isolated(None);
        status
    };
    assert_eq!(read_while_cut_off().await, 200);

    agent.log.append(&NewEntry::Control(Control::Settings(settings()))).await.unwrap();
    assert!(request(&agent, "PUT", "/v1/data", &[], "5").await.status.is_success());
    assert_eq!(read_while_cut_off().await, 503);
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.status, 200);
}

#[tokio::test]
async fn oversized_requests_and_replicated_upgrades_are_rejected() {
    let (port, _) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    let url = format!("{}/v1/data", agent.replicate);
    let large = send("PUT", &url, &[], vec![b'x'; 1 << 20]).await;
    assert_eq!((large.status.as_u16(), large.problem().as_str()), (413, "too-large"));
    for (header, body) in [(22 << 10, 1), (13 << 10, (1 << 20) - (16 << 10))] {
        let headers = send("PUT", &url, &[("x-long", &"x".repeat(header))], vec![b'x'; body]).await;
        assert_eq!((headers.status.as_u16(), headers.problem().as_str()), (431, "headers-too-large"));
    }
    let fits = send("PUT", &url, &[("x-long", &"x".repeat(20 << 10))], "5").await;
    assert!(fits.status.is_success(), "{}", fits.text());
    assert!(large.text().contains("replicate.maxBodySize"), "{}", large.text());
    let upgrade = send("PUT", &url, &[("connection", "upgrade"), ("upgrade", "websocket")], "").await;
    assert_eq!((upgrade.status.as_u16(), upgrade.problem().as_str()), (501, "upgrade-not-supported"));
}

#[tokio::test]
async fn reads_and_writes_get_503_while_the_applications_state_is_unknown() {
    let (port, received) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    request(&agent, "PUT", "/v1/data", &[], "5").await;
    // The replay hangs, so the application's state stays unknown.
    agent.app.then([ScriptedResponse::Hang]);
    agent.detector.restart(2);
    for method in ["GET", "PUT"] {
        let refused = request(&agent, method, "/v1/data", &[], "").await;
        assert_eq!((refused.status.as_u16(), refused.problem().as_str()), (503, "unavailable"), "{method}");
        assert!(refused.header("retry-after").is_some());
    }
    assert!(received.lock().is_empty());
}

#[tokio::test]
async fn an_agent_behind_the_logs_version_returns_503_on_the_proxy_and_409_on_the_local_api() {
    let (port, received) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    let barrier = Settings { version: Some(2), ..settings() };
    agent.log.append(&NewEntry::Control(Control::Settings(barrier))).await.unwrap();
    eventually("the agent halts at the version barrier", async || {
        agent.agent.progress().is_some_and(|p| p.state == Replica::Halted)
    })
    .await;
    for method in ["GET", "PUT"] {
        let refused = request(&agent, method, "/v1/data", &[], "").await;
        assert_eq!((refused.status.as_u16(), refused.problem().as_str()), (503, "unavailable"), "{method}");
    }
    let local = send("POST", &format!("{}/v1/commands", agent.api), &[], "x").await;
    assert_eq!((local.status.as_u16(), local.problem().as_str()), (409, "version-behind"));
    assert!(received.lock().is_empty());
}

#[tokio::test]
async fn a_503_closes_a_keep_alive_connection() {
    let (port, _) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    request(&agent, "PUT", "/v1/data", &[], "5").await;
    let get = b"GET /v1/data HTTP/1.1\r\nhost: a\r\n\r\n";
    let mut connection = raw::connect(&agent.replicate).await;
    for _ in 0..2 {
        connection.write_all(get).await.unwrap();
        let response = raw::read_until(&mut connection, "GET /v1/data ").await;
        assert!(
            response.starts_with("HTTP/1.1 200 ") && !response.contains("connection: close"),
            "{response}"
        );
    }
    agent.app.then([ScriptedResponse::Hang]); // stay unavailable until the next request
    agent.detector.restart(2);
    connection.write_all(get).await.unwrap();
    let refused = raw::read_until(&mut connection, "the other side closes it").await;
    assert!(refused.starts_with("HTTP/1.1 503 ") && refused.contains("connection: close\r\n"), "{refused}");
}

#[tokio::test]
async fn a_replaced_log_rejects_writes_while_reads_continue() {
    let (port, _) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    assert_eq!(request(&agent, "PUT", "/v1/data", &[], "5").await.status, 200);
    let readyz = format!("{}/readyz", agent.health);
    agent.log.recreate();
    eventually("the agent halts", async || {
        agent.agent.progress().is_some_and(|p| p.state == Replica::Halted)
    })
    .await;
    let refused = request(&agent, "PUT", "/v1/data", &[], "6").await;
    assert_eq!((refused.status.as_u16(), &refused.json()["reason"]), (503, &"LogReplaced".into()));
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.status, 200);
    assert_eq!(send("GET", &readyz, &[], "").await.status, 200);
    assert_eq!(agent.agent.troubles()[0].reason, "LogReplaced", "the problem is reported");
    let barrier = request(&agent, "GET", "/v1/data", &[("decree-read", "barrier")], "").await;
    assert_eq!((barrier.status.as_u16(), &barrier.json()["reason"]), (503, &"LogReplaced".into()));
    assert_eq!(agent.log.head().await, Ok(Position(0)), "nothing is put into another log");

    agent.detector.restart(2); // the application's state is now unknown
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.status, 503);
    eventually("the agent is not ready", async || !agent.agent.unready().is_empty()).await;
    assert_eq!(send("GET", &readyz, &[], "").await.json()["reasons"][0]["reason"], "LogReplaced");
}

#[tokio::test]
async fn an_unreachable_application_results_in_503() {
    let agent = start(replicating(Reads::Local), 1).await;
    let response = request(&agent, "GET", "/v1/data", &[], "").await;
    assert_eq!((response.status.as_u16(), response.problem().as_str()), (503, "unavailable"));
}

#[tokio::test]
async fn the_proxy_accepts_writes_during_the_shutdown_grace_period() {
    let (port, _) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    agent.agent.shutdown().begin();
    for (method, body) in [("PUT", "5"), ("GET", "")] {
        let response = request(&agent, method, "/v1/data", &[], body).await;
        assert_eq!((response.status.as_u16(), response.header("connection")), (200, Some("close")));
    }
    agent.agent.shutdown().terminate();
    assert_eq!(request(&agent, "PUT", "/v1/data", &[], "6").await.problem(), "unavailable");
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.status, 200);
}

#[tokio::test]
async fn a_command_whose_body_arrives_after_sigterm_is_not_appended() {
    let (port, _) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    let mut late = Vec::new();
    for (base_url, line) in [(&agent.replicate, "PUT /v1/data"), (&agent.api, "POST /v1/commands")] {
        let mut stream = raw::connect(base_url).await;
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
    assert_eq!(agent.log.head().await, Ok(Position(1)), "the log has only its settings");
}

#[tokio::test]
async fn an_in_flight_delivery_is_awaited_after_the_application_closes_its_port() {
    let (port, _) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    agent.app.then([ScriptedResponse::Hang]);
    let url = format!("{}/v1/data", agent.replicate);
    let pending = tokio::spawn(async move { send("PUT", &url, &[], "5").await });
    eventually("the command is delivered", async || agent.app.positions().len() == 1).await;
    agent.agent.shutdown().begin();
    agent.detector.stop();
    for _ in 0..10 {
        agent.agent.cancel_waits_if_application_gone();
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    agent.app.release();
    assert_eq!(pending.await.unwrap().status, 200);
    eventually("pending waits are canceled", async || {
        agent.agent.cancel_waits_if_application_gone();
        agent.agent.cancel_waits().is_cancelled()
    })
    .await;
}

#[tokio::test]
async fn an_in_flight_read_completes_after_the_application_closes_its_port() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let agent = start(replicating(Reads::Local), listener.local_addr().unwrap().port()).await;
    assert_eq!(request(&agent, "PUT", "/v1/data", &[], "5").await.status, 200);
    let url = format!("{}/v1/data", agent.replicate);
    let pending = tokio::spawn(async move { send("GET", &url, &[], "").await });
    let (mut stream, _) = listener.accept().await.unwrap();
    raw::read_until(&mut stream, "\r\n\r\n").await;
    drop(listener);
    agent.detector.stop();
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await.unwrap();
    let response = pending.await.unwrap();
    assert_eq!((response.status.as_u16(), response.text()), (200, "ok"));
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.status, 503, "new reads are rejected");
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
    agent.detector.restart(2);
    // Reads keep the old connection from going idle.
    let is_rebuilt = || agent.agent.progress().is_some_and(|p| p.tally.rebuilds == 1 && p.rebuild.is_none());
    let deadline = Deadline::start();
    loop {
        let was_rebuilt = is_rebuilt();
        let read = request(&agent, "GET", "/v1/data", &[], "").await;
        if was_rebuilt && read.status == 200 {
            return assert_eq!(read.text(), "new");
        }
        deadline.tick("the application is rebuilt").await;
    }
}

#[tokio::test]
async fn a_changed_rule_applies_to_later_requests_without_a_rebuild() {
    let (port, received) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    let ordered = request(&agent, "PUT", "/v1/data", &[], "5").await;
    let refused = request(&agent, "PUT", "/v2/data", &[], "6").await;
    assert_eq!((ordered.header("decree-position"), refused.status.as_u16()), (Some("1"), 400));

    let rule = Rule { methods: vec!["PUT".into()], path_prefix: "/v2/".into() };
    agent.set_class(Mode::Replicate { rules: vec![rule], reads: Reads::Local }, port).await;
    let refused = request(&agent, "PUT", "/v1/data", &[], "7").await;
    let ordered = request(&agent, "PUT", "/v2/data", &[], "8").await;
    assert_eq!((ordered.header("decree-position"), refused.status.as_u16()), (Some("2"), 400));
    assert!(received.lock().is_empty(), "no write was forwarded");
    assert_eq!(agent.app.positions(), [1, 2], "the application was not rebuilt");
}

#[tokio::test]
async fn the_proxy_returns_404_for_a_class_in_apply_mode() {
    let agent = start(apply(), 1).await;
    let nothing = request(&agent, "PUT", "/v1/data", &[], "5").await;
    assert_eq!((nothing.status.as_u16(), nothing.problem().as_str()), (404, "not-found"));
}

#[tokio::test]
async fn after_a_switch_to_apply_mode_an_old_pod_serves_reads_and_rejects_writes() {
    let (port, received) = application().await;
    let agent = start(replicating(Reads::Local), port).await;
    agent.set_class(apply(), port).await;
    assert_eq!(request(&agent, "GET", "/v1/data", &[], "").await.status, 200);
    let change = request(&agent, "PUT", "/v1/data", &[], "5").await;
    assert_eq!((change.status.as_u16(), change.problem().as_str()), (503, "unavailable"));
    assert_eq!(received.lock().len(), 1, "only the read was forwarded");
}
