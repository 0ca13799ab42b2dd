//! HTTP delivery to the application: request format, connection reuse and failure classification.

use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::app::http::{HttpApp, Settings, Target};
use decree_sidecar::app::{App, BatchResponse, Connected, Delivery, DeliveryError, HealthError, Outcome};
use decree_wire::command::{Command, Identity, Request};
use decree_wire::delivery::Place;
use decree_wire::position::{Incarnation, Position};
use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::support::ports::{free_port, listen_async};
use crate::support::replica::app_settings;
use crate::wait::Deadline;

const OK: &str =
    "HTTP/1.1 200 OK\r\ncontent-length: 2\r\ncontent-type: text/plain\r\nconnection: keep-alive\r\n\r\nok";

/// An application that sends the same response to every request, and optionally closes the connection.
struct Server {
    port: u16,
    requests: mpsc::Receiver<String>,
    connections: Arc<AtomicUsize>,
    /// How many connections the server has closed after a response.
    closed: watch::Sender<usize>,
}

impl Server {
    async fn start(response: &'static str, close: bool) -> Self {
        Self::on(TcpListener::bind("127.0.0.1:0").await.unwrap(), response, close)
    }

    fn on(listener: TcpListener, response: &'static str, close: bool) -> Self {
        let port = listener.local_addr().unwrap().port();
        let (sender, requests) = mpsc::channel(256);
        let connections = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&connections);
        let closed = watch::Sender::new(0);
        let closes = closed.clone();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::SeqCst);
                let sender = sender.clone();
                let closes = closes.clone();
                tokio::spawn(async move {
                    while let Some(request) = read(&mut stream).await {
                        sender.send(request).await.unwrap();
                        stream.write_all(response.as_bytes()).await.unwrap();
                        if close {
                            close_socket(stream);
                            return closes.send_modify(|count| *count += 1);
                        }
                    }
                });
            }
        });
        Self { port, requests, connections, closed }
    }

    /// A server that handles one connection at a time, until the client closes it.
    async fn single_connection() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (sender, requests) = mpsc::channel(1 << 20);
        let connections = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::SeqCst);
                while let Some(request) = read(&mut stream).await {
                    sender.send(request).await.unwrap();
                    stream.write_all(OK.as_bytes()).await.unwrap();
                }
            }
        });
        Self { port, requests, connections, closed: watch::Sender::new(0) }
    }

    fn app(&self, target: Target, health_path: Option<&str>) -> HttpApp {
        HttpApp::new(Settings {
            target,
            health_path: health_path.map(str::to_owned),
            ..app_settings(self.port)
        })
    }

    fn apply(&self) -> HttpApp {
        self.app(Target::Apply { path: "/decisions".into() }, None)
    }
}

/// Closes a socket at once. A drop alone has no effect while another test's new child process has a copy of it.
fn close_socket(socket: impl AsFd) {
    // This fails if the peer has already reset the connection.
    let _ = rustix::net::shutdown(socket, rustix::net::Shutdown::Both);
}

/// Reads a request and its `Content-Length` body. Returns `None` if the connection closes.
async fn read(stream: &mut TcpStream) -> Option<String> {
    let mut bytes = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            if body.len() >= length.map_or(0, |length| length.parse().unwrap()) {
                return Some(text);
            }
        }
        let mut part = [0; 4096];
        match stream.read(&mut part).await {
            Ok(0) | Err(_) => return None,
            Ok(read) => bytes.extend_from_slice(&part[..read]),
        }
    }
}

async fn deliver(app: &dyn App, command: &Command) -> Result<Outcome, DeliveryError> {
    let incarnation = Incarnation("t".into());
    let identity = Identity { source: "s".into(), id: "1".into() };
    let place = Place { incarnation: &incarnation, position: Position(7), log_time: 0 };
    app.deliver(&Delivery { command, identity: &identity, place }).await
}

fn command() -> Command {
    Command { payload: Bytes::from_static(b"hello"), ..Command::default() }
}

#[tokio::test]
async fn a_batch_is_posted_as_cloudevents_and_needs_a_list_of_outcomes() {
    let incarnation = Incarnation("t".into());
    let command = command();
    let identity = Identity { source: "s".into(), id: "1".into() };
    let place = Place { incarnation: &incarnation, position: Position(7), log_time: 0 };
    let batch = [Delivery { command: &command, identity: &identity, place }; 2];
    let mut responses = Vec::new();
    for response in [
        "HTTP/1.1 200 OK\r\ncontent-length: 31\r\n\r\n[{\"status\":204},{\"status\":409}]",
        "HTTP/1.1 413 Too Large\r\ncontent-length: 0\r\n\r\n",
        OK,
    ] {
        let mut server = Server::start(response, false).await;
        let app = server.apply();
        app.connect().await.unwrap();
        responses.push(app.deliver_batch(&batch).await);
        let request = server.requests.recv().await.unwrap();
        let (head, body) = request.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("POST /decisions ") && !head.contains("ce-id"), "{head}");
        assert!(head.contains("content-type: application/cloudevents-batch+json"), "{head}");
        let events: [serde_json::Value; 2] = serde_json::from_str(body).unwrap();
        assert_eq!(events[1]["data_base64"], "aGVsbG8=");
    }
    let [
        Ok(BatchResponse::Outcomes(outcomes)),
        Ok(BatchResponse::Rejected(rejected)),
        Err(DeliveryError::Invalid(_)),
    ] = &responses[..]
    else {
        panic!("{responses:?}");
    };
    assert_eq!([outcomes[0].status, outcomes[1].status, rejected.status], [204, 409, 413]);
}

#[tokio::test]
async fn a_command_is_posted_and_the_response_becomes_its_outcome() {
    let mut server = Server::start(OK, false).await;
    let app = server.apply();
    assert_eq!(app.connect().await, Ok(Connected::Fresh));
    let outcome = deliver(&app, &command()).await.unwrap();
    assert_eq!((outcome.status, outcome.body.as_ref()), (200, &b"ok"[..]));
    assert_eq!(outcome.headers, [("content-type".to_owned(), Bytes::from_static(b"text/plain"))]);
    let request = server.requests.recv().await.unwrap();
    assert!(request.starts_with("POST /decisions HTTP/1.1\r\n"), "{request}");
    for line in ["ce-id: 1\r\n", "decree-position: 7\r\n", "host: 127.0.0.1:", "\r\n\r\nhello"] {
        assert!(request.contains(line), "{line:?} in {request}");
    }
}

#[tokio::test]
async fn deliveries_get_the_engines_headers_and_the_health_check_does_not() {
    let mut server = Server::start(OK, true).await;
    let app = server.app(Target::Apply { path: "/decisions".into() }, Some("/health"));
    let port = server.port;
    let settings = |token| Settings {
        health_path: Some("/health".into()),

        deliver_headers: [(http::header::AUTHORIZATION, http::HeaderValue::from_static(token))]
            .into_iter()
            .collect(),
        ..app_settings(port)
    };
    let one = "Bearer one";
    let two = "Bearer two";
    // Columns: new token, whether to swap credentials, whether previous ones exist, expected token.
    let steps = [
        (Some(one), false, false, one),
        (Some(two), true, true, one),
        (None, true, true, two),
        (None, true, false, two), // The application has accepted the newest token.
    ];
    for (set, swap, has_before, token) in steps {
        if let Some(token) = set {
            app.configure(settings(token));
        }
        assert_eq!(swap && app.swap_credentials(), has_before);
        app.connect().await.unwrap();
        deliver(&app, &command()).await.unwrap();
        let checked = server.requests.recv().await.unwrap();
        assert!(checked.starts_with("GET /health") && !checked.contains("authorization"), "{checked}");
        let delivered = server.requests.recv().await.unwrap();
        assert!(delivered.contains(&format!("authorization: {token}\r\n")), "{delivered}");
    }
}

#[tokio::test]
async fn a_replayed_request_keeps_all_but_its_hop_by_hop_headers() {
    let mut server = Server::start(OK, false).await;
    let app = server.app(Target::Replicate, None);
    let header = |name: &str, value: &'static str| (name.to_owned(), Bytes::from_static(value.as_bytes()));
    let headers =
        vec![header("x-a", "1"), header("transfer-encoding", "chunked"), header("content-length", "999")];
    let request = Request { method: "PATCH".into(), target: "/v1/a%20b?c=d".into(), headers };
    app.connect().await.unwrap();
    deliver(&app, &Command { request: Some(request), ..command() }).await.unwrap();
    let request = server.requests.recv().await.unwrap();
    assert!(request.starts_with("PATCH /v1/a%20b?c=d HTTP/1.1\r\n"), "{request}");
    assert!(request.contains("x-a: 1\r\n") && request.contains("content-length: 5\r\n"), "{request}");
    assert!(!request.contains("chunked"), "{request}");
}

#[tokio::test]
async fn an_empty_body_gets_a_content_length_unless_the_method_is_safe() {
    let mut server = Server::start(OK, false).await;
    let app = server.apply();
    app.connect().await.unwrap();
    deliver(&app, &Command::default()).await.unwrap();
    let request = server.requests.recv().await.unwrap();
    assert!(request.contains("\r\ncontent-length: 0\r\n"), "{request}");
    let app = server.app(Target::Replicate, None);
    for (method, has_length) in
        [("POST", true), ("PUT", true), ("PATCH", true), ("DELETE", true), ("GET", false)]
    {
        let length = ("content-length".to_owned(), Bytes::from_static(b"9"));
        let request = Request { method: method.into(), target: "/v1/a".into(), headers: vec![length] };
        app.connect().await.unwrap();
        deliver(&app, &Command { request: Some(request), ..Command::default() }).await.unwrap();
        let request = server.requests.recv().await.unwrap();
        assert_eq!(request.contains("\r\ncontent-length: 0\r\n"), has_length, "{request}");
        assert_eq!(request.matches("content-length").count(), usize::from(has_length), "{request}");
    }
}

#[tokio::test]
#[ignore = "needs IPv6: cargo verify"]
async fn an_application_that_listens_only_on_ipv6_is_reached() {
    let listener = TcpListener::bind("[::1]:0").await.unwrap();
    let server = Server::on(listener, OK, false);
    let app = server.app(Target::Apply { path: "/decisions".into() }, Some("/health"));
    assert_eq!(app.healthy().await, Ok(()));
    assert_eq!(app.connect().await, Ok(Connected::Fresh));
    assert_eq!(deliver(&app, &command()).await.unwrap().status, 200);
}

#[tokio::test]
async fn an_idle_connection_is_closed_if_it_blocks_the_health_check() {
    let server = Server::single_connection().await;
    let app = server.app(Target::Apply { path: "/decisions".into() }, Some("/health"));
    for _ in 0..3 {
        app.connect().await.unwrap();
        deliver(&app, &command()).await.unwrap();
        assert_eq!(app.healthy().await, Ok(()));
    }
    assert!(matches!(deliver(&app, &command()).await, Err(DeliveryError::NotConnected(_))));
    assert_eq!(app.connect().await, Ok(Connected::Fresh));
}

#[tokio::test]
async fn continuous_deliveries_do_not_starve_other_clients() {
    let server = Server::single_connection().await;
    let app = server.apply();
    let port = server.port;
    app.connect().await.unwrap();
    deliver(&app, &command()).await.unwrap();
    let other = tokio::spawn(async move {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        stream.read(&mut [0; 1024]).await.unwrap()
    });
    let mut deliveries = 0;
    let deadline = Deadline::after(Duration::from_secs(20));
    while !other.is_finished() {
        app.connect().await.unwrap();
        deliver(&app, &command()).await.unwrap();
        deliveries += 1;
        deadline.check(&format!("the other client is still waiting after {deliveries} deliveries"));
    }
    assert!(
        server.connections.load(Ordering::SeqCst) < 10.max(deliveries / 2),
        "connections are still reused"
    );
}

/// Keeps paused time from advancing while the test waits for a socket, until the result is dropped. Tokio does
/// not auto-advance while a blocking task runs.
fn hold_clock() -> std::sync::mpsc::Sender<()> {
    let (guard, dropped) = std::sync::mpsc::channel();
    tokio::task::spawn_blocking(move || dropped.recv_timeout(Duration::from_secs(60)));
    guard
}

/// Makes `count` deliveries and returns the connection state before the first and after each.
async fn deliveries(count: usize) -> (Server, HttpApp, Vec<Connected>) {
    let server = Server::start(OK, false).await;
    let app = server.apply();
    let mut connected = vec![app.connect().await.unwrap()];
    for _ in 0..count {
        deliver(&app, &command()).await.unwrap();
        connected.push(app.connect().await.unwrap());
    }
    (server, app, connected)
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_reused_until_it_has_been_idle_for_a_second() {
    let _clock = hold_clock();
    let (server, app, connected) = deliveries(3).await;
    assert_eq!(connected, [Connected::Fresh, Connected::Kept, Connected::Kept, Connected::Kept]);
    assert_eq!(server.connections.load(Ordering::SeqCst), 1);
    tokio::time::advance(Duration::from_secs(1)).await;
    assert_eq!(app.connect().await, Ok(Connected::Fresh));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_delivered_after_a_disconnect_until_the_next_connect() {
    let _clock = hold_clock();
    let (server, app, connected) = deliveries(1).await;
    assert_eq!(connected, [Connected::Fresh, Connected::Kept]);
    app.disconnect().await;
    assert!(matches!(deliver(&app, &command()).await, Err(DeliveryError::NotConnected(_))));
    assert_eq!(app.connect().await, Ok(Connected::Fresh));
    deliver(&app, &command()).await.unwrap();
    assert_eq!(server.connections.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn a_connection_that_the_application_closed_is_not_used() {
    let server = Server::start(OK, true).await;
    let app = server.apply();
    app.connect().await.unwrap();
    let mut closed = server.closed.subscribe();
    for n in 1..=50 {
        deliver(&app, &command()).await.unwrap();
        timeout(Duration::from_secs(20), closed.wait_for(|count| *count == n)).await.unwrap().unwrap();
        assert_eq!(app.connect().await, Ok(Connected::Fresh));
    }
}

#[tokio::test]
async fn a_close_before_the_first_byte_is_reported_as_not_connected() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let app = HttpApp::new(app_settings(port));
    assert!(
        matches!(deliver(&app, &command()).await, Err(DeliveryError::NotConnected(_))),
        "nothing was connected"
    );
    app.connect().await.unwrap();
    close_socket(listener.accept().await.unwrap().0);
    // Outlast the time for which the client assumes that a new connection is still open.
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert!(matches!(deliver(&app, &command()).await, Err(DeliveryError::NotConnected(_))));
}

#[tokio::test]
async fn a_connection_lost_after_the_first_byte_leaves_the_delivery_in_doubt() {
    for response in ["", "HTTP/1.1 200 OK\r\ncontent-le", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf"]
    {
        let server = Server::start(response, true).await;
        let app = server.apply();
        app.connect().await.unwrap();
        let result = deliver(&app, &command()).await;
        assert!(matches!(result, Err(DeliveryError::Lost(_))), "after {response:?}: {result:?}");
        assert_eq!(app.connect().await, Ok(Connected::Fresh));
    }
}

#[tokio::test]
async fn keep_alive_is_turned_off_for_a_server_that_closes_after_each_response() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            if read(&mut stream).await.is_some() {
                stream.write_all(OK.as_bytes()).await.unwrap();
                read(&mut stream).await; // close with the next request in flight
            }
        }
    });
    let app = HttpApp::new(app_settings(port));
    let mut lost = 0;
    for _ in 0..20 {
        app.connect().await.unwrap();
        lost += usize::from(deliver(&app, &command()).await.is_err());
    }
    // Without close detection about every second delivery is lost. On a busy machine, an extra close may be
    // mistaken for a crash.
    assert!((1..5).contains(&lost), "{lost}");
}

#[tokio::test]
async fn a_connect_timeout_is_reported_as_busy_and_not_as_unreachable() {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener = socket.listen(1).unwrap();
    let address = listener.local_addr().unwrap();
    let mut queue = Vec::new();
    while let Ok(queued) = timeout(Duration::from_millis(500), TcpStream::connect(address)).await {
        queue.push(queued.unwrap());
    }
    let app = HttpApp::new(app_settings(address.port()));
    assert!(matches!(app.connect().await, Err(HealthError::Silent { .. })));
}

#[tokio::test]
async fn connect_reports_the_result_of_the_health_check() {
    let port = free_port();
    let listener = listen_async(port);
    let app = HttpApp::new(app_settings(port));
    assert_eq!(app.healthy().await, Ok(()), "the port accepts connections");
    close_socket(listener);
    assert!(matches!(app.connect().await, Err(HealthError::Unreachable { .. })));
    assert!(matches!(app.healthy().await, Err(HealthError::Unreachable { .. })));

    let mut unhealthy = Server::start("HTTP/1.1 500 No\r\ncontent-length: 0\r\n\r\n", false).await;
    let app = unhealthy.app(Target::Replicate, Some("/health?full"));
    assert!(matches!(app.connect().await, Err(HealthError::Unhealthy { .. })));
    assert!(unhealthy.requests.recv().await.unwrap().starts_with("GET /health?full HTTP/1.1"));

    let busy = Server::start("", false).await;
    let app = busy.app(Target::Replicate, Some("/health"));
    assert!(
        matches!(app.healthy().await, Err(HealthError::Silent { .. })),
        "the server accepts the request but does not respond"
    );
    assert!(matches!(app.connect().await, Ok(Connected::Silent(HealthError::Silent { .. }))));

    let healthy = Server::start("HTTP/1.1 204 Yes\r\n\r\n", false).await;
    let app = healthy.app(Target::Replicate, Some("/health"));
    assert_eq!(app.connect().await, Ok(Connected::Fresh));
}

fn siblings<const N: usize>(app: &HttpApp) -> [Arc<dyn App>; N] {
    std::array::from_fn(|_| app.sibling().unwrap())
}

#[tokio::test]
async fn siblings_that_connect_together_share_one_health_check() {
    let server = Server::start(OK, false).await;
    let siblings = siblings::<64>(&server.app(Target::Replicate, Some("/health")));
    let connected = join_all(siblings.iter().map(|sibling| sibling.connect())).await;
    assert_eq!(connected, vec![Ok(Connected::Fresh); 64]);
    assert_eq!(server.requests.len(), 1);
}

#[tokio::test]
async fn idle_siblings_do_not_block_a_server_that_takes_one_connection() {
    let server = Server::single_connection().await;
    let app = server.app(Target::Apply { path: "/decisions".into() }, Some("/health"));
    let siblings = siblings::<8>(&app);
    async fn send(client: &dyn App) {
        client.connect().await.unwrap();
        assert_eq!(deliver(client, &command()).await.unwrap().status, 200);
    }
    let all = async {
        for _ in 0..2 {
            send(&app).await;
            join_all(siblings.iter().map(|sibling| send(&**sibling))).await;
        }
        app.healthy().await
    };
    assert_eq!(timeout(Duration::from_secs(40), all).await.unwrap(), Ok(()));
}

#[tokio::test]
async fn each_sibling_tries_both_credentials_whatever_the_others_swap() {
    let mut server = Server::start("HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n", false).await;
    let app = server.apply();
    let siblings = siblings::<2>(&app);
    for token in ["old", "new"] {
        let header = (http::header::AUTHORIZATION, http::HeaderValue::from_static(token));
        app.configure(Settings {
            deliver_headers: [header].into_iter().collect(),
            ..app_settings(server.port)
        });
    }
    // Columns: the sibling, the token that it sends, and the siblings that then handle their 401.
    let steps: [(usize, &str, &[usize]); 5] =
        [(0, "new", &[]), (1, "new", &[0, 1]), (0, "old", &[0]), (1, "old", &[1]), (1, "new", &[])];
    for (n, token, swapping) in steps {
        siblings[n].connect().await.unwrap();
        deliver(&*siblings[n], &command()).await.unwrap();
        let request = server.requests.recv().await.unwrap();
        assert!(request.contains(&format!("authorization: {token}\r\n")), "{request}");
        assert!(swapping.iter().all(|n| siblings[*n].swap_credentials()));
    }
}

#[tokio::test(start_paused = true)]
async fn siblings_take_turns_to_replace_their_expired_connections() {
    let _clock = hold_clock();
    let server = Server::start(OK, false).await;
    let first = server.apply();
    let second = first.sibling().unwrap();
    first.connect().await.unwrap();
    second.connect().await.unwrap();

    tokio::time::advance(Duration::from_millis(500)).await;
    assert_eq!(first.connect().await, Ok(Connected::Fresh));
    assert_eq!(second.connect().await, Ok(Connected::Kept));

    tokio::time::advance(Duration::from_millis(50)).await;
    assert_eq!(first.connect().await, Ok(Connected::Kept));
    assert_eq!(second.connect().await, Ok(Connected::Fresh));
}
