//! Sidecar processes that replicate `POST /KEY` to applications that can hold up a command.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use decree_wire::document::{Class, Document, Mode, Reads, Rule};
use decree_wire::group::Durability;
use decree_wire::key::{Concurrency, KeyRule, KeySource};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use serde_json::json;

use crate::support::client::{TestResponse, request};
use crate::support::member::{Member, Members, static_group};
use crate::support::old_log;
use crate::support::settings::class_settings;
use crate::support::web::Server;
use crate::wait::{WAIT_TIMEOUT, until};

/// The commands of one key that a sidecar orders before it has measured a delivery.
pub(super) const WINDOW: usize = 2;
/// The body of every response, and so of every event.
pub(super) const RESULT: &str = "result";
pub(super) const ASYNC: (&str, &str) = ("prefer", "respond-async");

pub(super) struct Engine {
    pub(super) members: Members,
    pub(super) apps: Vec<Arc<App>>,
    _servers: Vec<Server>,
}

pub(super) struct App {
    received: Mutex<Vec<String>>,
    is_released: AtomicBool,
    api: SocketAddr,
}

impl App {
    pub(super) fn release(&self) {
        self.is_released.store(true, SeqCst);
    }

    pub(super) fn count(&self, body: &str) -> usize {
        self.received.lock().iter().filter(|received| *received == body).count()
    }
}

/// `hold`, `propose` and `call` wait for [`App::release`]. The last two then propose a command, or call the model.
/// `slow` takes a while before its response, and `stream` after the response's first part.
async fn apply(State(app): State<Arc<App>>, body: String) -> Body {
    app.received.lock().push(body.clone());
    while matches!(body.as_str(), "hold" | "propose" | "call") && !app.is_released.load(SeqCst) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    if body == "slow" {
        tokio::time::sleep(Duration::from_millis(100)).await;
    } else if body == "propose" {
        let propose = move || request(app.api, "POST", "/v1/commands", &[ASYNC, ("ce-id", "nested")], "");
        assert_eq!(tokio::task::spawn_blocking(propose).await.unwrap().status, 202);
    } else if body == "call" {
        let call = move || request(app.api, "POST", "/v1/upstreams/model/score", &[], "");
        assert_eq!(tokio::task::spawn_blocking(call).await.unwrap().status, 200);
    } else if body == "stream" {
        let end = stream::once(tokio::time::sleep(Duration::from_millis(200))).map(|()| "\n");
        return Body::from_stream(stream::iter([RESULT]).chain(end).map(Ok::<_, std::io::Error>));
    }
    RESULT.into()
}

/// Puts the second member in the class `b`, which receives the commands and the events of the first.
pub(super) fn add_subscribed_class(member: &mut Member) {
    member.reconfigure(|document| {
        let mode = Mode::Apply { path: "/".into() };
        document.classes.push(Class { name: "b".into(), mode, ..document.classes[0].clone() });
        let settings = &mut static_group(document).settings;
        settings.classes.insert("b".into(), class_settings());
        settings.classes.get_mut("a").unwrap().extensions.subscriptions =
            serde_json::from_value(json!({"learn": {"class": "b"}})).unwrap();
    });
    if member.pod.ends_with('1') {
        member.environment.push(("DECREE_CLASS", "b".into()));
    }
}

pub(super) fn enable_keys(document: &mut Document) {
    let mut concurrency = Concurrency::new(4);
    concurrency.any_script = true;
    concurrency.rules = vec![KeyRule::new(vec!["POST".into()], "/".into(), Some(KeySource::Segment(1)))];
    let settings = &mut static_group(document).settings;
    settings.classes.get_mut("a").unwrap().extensions.concurrency = Some(concurrency);
}

/// A client that waits for its response. It leaves when it is dropped.
pub(super) struct Client(TcpStream);

impl Client {
    pub(super) fn send(to: &Member, path: &str, id: Option<&str>, body: &str) -> Self {
        Self::send_to(to.proxy(), path, id, body)
    }

    pub(super) fn send_to(listener: SocketAddr, path: &str, id: Option<&str>, body: &str) -> Self {
        let mut stream = TcpStream::connect(listener).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let id = id.map(|id| format!("ce-id: {id}\r\n")).unwrap_or_default();
        let head = format!("POST {path} HTTP/1.1\r\nhost: a\r\nprefer: wait=300\r\n{id}");
        stream.write_all(format!("{head}content-length: {}\r\n\r\n{body}", body.len()).as_bytes()).unwrap();
        Self(stream)
    }
}

#[track_caller]
pub(super) fn assert_served(clients: impl IntoIterator<Item = Client>) {
    for Client(stream) in clients {
        assert_eq!(BufReader::new(stream).lines().next().unwrap().unwrap(), "HTTP/1.1 200 OK");
    }
}

/// The methods use the first member.
impl Engine {
    pub(super) fn start() -> Self {
        Self::start_with(1, |_| {})
    }

    pub(super) fn start_with(count: usize, prepare: impl Fn(&mut Member)) -> Self {
        Self::prepare(count, prepare).running()
    }

    /// One member whose log is at an older protocol level.
    pub(super) fn start_at_level(level: u32) -> Self {
        let engine = Self::prepare(1, |_| {});
        old_log::start_at(&engine.members, level);
        engine.running()
    }

    fn running(self) -> Self {
        Self { members: self.members.running(), ..self }
    }

    fn prepare(count: usize, prepare: impl Fn(&mut Member)) -> Self {
        let mut members = Members::fixed(count, Durability::Quorum, |_| {});
        let mut apps = Vec::new();
        let mut servers = Vec::new();
        for member in &mut members.all {
            let app =
                Arc::new(App { received: Mutex::default(), is_released: false.into(), api: member.api() });
            let server = Server::start(Router::new().fallback(apply).with_state(app.clone()));
            member.reconfigure(|document| {
                let rules = vec![Rule { methods: vec!["POST".into()], path_prefix: "/".into() }];
                document.classes[0].port = server.port();
                document.classes[0].mode = Mode::Replicate { rules, reads: Reads::Local };
            });
            prepare(member);
            apps.push(app);
            servers.push(server);
        }
        Self { members, apps, _servers: servers }
    }

    pub(super) fn member(&self) -> &Member {
        &self.members.all[0]
    }

    pub(super) fn post(&self, path: &str, headers: &[(&str, &str)], body: &str) -> TestResponse {
        request(self.member().proxy(), "POST", path, headers, body)
    }

    pub(super) fn send(&self, count: usize, body: &str) -> Vec<Client> {
        (0..count).map(|_| Client::send(self.member(), "/hot", None, body)).collect()
    }

    /// Takes all slots of the key `hot`, with the IDs `0`, `1` and so on.
    pub(super) fn fill_window(&self, body: &str) -> Vec<Client> {
        let send = |n: usize| Client::send(self.member(), "/hot", Some(&n.to_string()), body);
        let clients = (0..WINDOW).map(send).collect();
        until("the commands are ordered", || (0..WINDOW).all(|n| self.state(&n.to_string()) == "ordered"));
        clients
    }

    pub(super) fn state(&self, id: &str) -> serde_json::Value {
        self.member().call("GET", &format!("/v1/commands/{id}"), "").json()["state"].take()
    }

    #[track_caller]
    pub(super) fn until_pending(&self, count: usize) {
        until("the requests are pending", || self.member().status()["proposals"]["outstanding"] == count);
    }

    /// The sum of the metric's series.
    pub(super) fn metric(&self, name: &str) -> usize {
        let metrics = self.member().metrics();
        let series = metrics.lines().filter(|line| line.starts_with(name));
        series.map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap()).sum()
    }
}
