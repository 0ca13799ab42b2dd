//! A class whose application calls a model at the path in each command, and stores the answer. The query `reject` or
//! `abort` says what it does with its own response if the call fails. With `stream`, it begins that response before
//! the call. With an origin and a space before the path, it makes the call as a hook routes it.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::group::Durability;
use decree_wire::hook::{ACCEPT_STREAM_HEADER, ORIGIN_HEADER, ROUTES_HEADER};
use futures::{StreamExt, stream};
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::runtime::Runtime;

use crate::support::client::{TestResponse, request};
use crate::support::member::{Members, static_group};
use crate::support::old_log;
use crate::support::ports::{free_port, listen_async};
use crate::support::web;
use crate::wait::{until, until_some};

pub(super) const KEY: &str = "Bearer key";
pub(super) const EVENTS: [&str; 3] = ["data: one\n\n", "data: two\r\n\r\n", "data: three\n\n"];
/// Together they are more than a socket takes.
pub(super) const LARGE_EVENTS: usize = 4000;

pub(super) fn large_event() -> String {
    format!("data: {}\n\n", "x".repeat(1024))
}

const ERROR_EVENT: &str = "event: error\ndata: overloaded\n\n";
const EVENT_STREAM: [(&str, &str); 1] = [("content-type", "text/event-stream")];

#[derive(Default)]
pub(super) struct Model {
    calls: Mutex<Vec<HeaderMap>>,
    /// Makes responses stream blanks without an end.
    pub(super) is_holding: AtomicBool,
    /// The path whose behavior every call gets instead of its own.
    pub(super) outage: Mutex<Option<&'static str>>,
    /// Prepared in advance, because generating it can outlast the upstream's timeout.
    pub(super) large_body: Mutex<String>,
}

pub(super) fn random(bytes: usize) -> String {
    (0..bytes / 36).map(|_| uuid::Uuid::new_v4().to_string()).collect()
}

/// A response that is aborted after `start`.
fn broken(start: String) -> Response {
    let pause = stream::once(tokio::time::sleep(Duration::from_millis(100)));
    let error = pause.map(|()| Err(std::io::Error::other("broken")));
    Body::from_stream(stream::iter([Ok(start)]).chain(error)).into_response()
}

/// Sends one and a half events, and the rest once the model is not holding. Comments would be events too, so it sends
/// nothing meanwhile.
fn events(model: Arc<Model>) -> Response {
    let mut start = EVENTS.concat();
    let rest = start.split_off(EVENTS[0].len() + 4);
    let rest = stream::once(async move {
        while model.is_holding.load(SeqCst) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok::<_, std::io::Error>(rest)
    });
    (EVENT_STREAM, Body::from_stream(stream::iter([Ok(start)]).chain(rest))).into_response()
}

/// Sends an error event, and ends a while later.
fn error_event() -> Response {
    let events = stream::iter([format!("{}{ERROR_EVENT}", EVENTS[0])]);
    let end = stream::once(tokio::time::sleep(Duration::from_millis(300))).map(|()| String::new());
    (EVENT_STREAM, Body::from_stream(events.chain(end).map(Ok::<_, std::io::Error>))).into_response()
}

/// Sends many events, and breaks off once they are written.
fn broken_events() -> Response {
    let events = stream::repeat_with(|| Ok(large_event())).take(LARGE_EVENTS);
    let pause = stream::once(tokio::time::sleep(Duration::from_secs(1)));
    let error = pause.map(|()| Err(std::io::Error::other("broken")));
    (EVENT_STREAM, Body::from_stream(events.chain(error))).into_response()
}

/// Copies a raw response to `received` as it arrives. Returns it, with status 502 if it lacks the last chunk.
fn read_stream(api: SocketAddr, agent: usize, path: &str, received: &Mutex<String>) -> (u16, String) {
    received.lock().clear();
    let Ok(mut connection) = TcpStream::connect(api) else { return (0, String::new()) };
    let head = format!("host: test\r\nconnection: close\r\nx-agent: {agent}\r\ncontent-length: 0");
    let _ = write!(connection, "POST /v1/upstreams/llm{path} HTTP/1.1\r\n{head}\r\n\r\n");
    if path.contains("broken") {
        // A replay then reaches the error while the socket is full.
        std::thread::sleep(Duration::from_millis(500));
    }
    let mut buffer = vec![0; 64 << 10];
    while let Ok(length @ 1..) = connection.read(&mut buffer) {
        let text = str::from_utf8(&buffer[..length]).unwrap();
        received.lock().push_str(text);
        if text.contains(ERROR_EVENT) {
            return (502, text.to_owned());
        }
    }
    let response = received.lock().clone();
    (if response.ends_with("\r\n0\r\n\r\n") { 200 } else { 502 }, response)
}

async fn respond(State(model): State<Arc<Model>>, request: Request) -> Response {
    model.calls.lock().push(request.headers().clone());
    let start = || stream::iter([Ok::<_, std::io::Error>(random(36))]);
    let pause = || tokio::time::sleep(Duration::from_millis(100));
    let location = [("location", request.uri().query().unwrap_or_default().to_owned())];
    let outage = *model.outage.lock();
    match outage.unwrap_or(request.uri().path()) {
        "/moved" => (StatusCode::TEMPORARY_REDIRECT, location).into_response(),
        "/accepted" => (StatusCode::ACCEPTED, location).into_response(),
        "/large" => model.large_body.lock().clone().into_response(),
        "/oversized" => "x".repeat((16 << 20) + 1).into_response(),
        "/silent" => std::future::pending().await,
        "/stalled" => Body::from_stream(start().chain(stream::pending())).into_response(),
        "/broken" => broken(random(36)),
        "/events" => events(model),
        "/events/error" => error_event(),
        "/events/broken" => broken_events(),
        "/failing" => (StatusCode::INTERNAL_SERVER_ERROR, random(36)).into_response(),
        _ => {
            let held =
                stream::repeat(()).take_while(move |()| std::future::ready(model.is_holding.load(SeqCst)));
            Body::from_stream(start().chain(held.then(move |()| pause()).map(|()| Ok(" ".into()))))
                .into_response()
        }
    }
}

/// One instance. Dropping it closes its port and connections.
struct App {
    answers: Arc<Mutex<Vec<String>>>,
    /// What has arrived of the last stream.
    received: Arc<Mutex<String>>,
    runtime: Option<Runtime>,
}

impl Drop for App {
    fn drop(&mut self) {
        // Its handler may be blocked in a call.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl App {
    fn start(agent: usize, port: u16, api: SocketAddr, prompt: &'static str) -> Self {
        let answers = Arc::<Mutex<Vec<String>>>::default();
        let stored = Arc::clone(&answers);
        let received = Arc::<Mutex<String>>::default();
        let progress = Arc::clone(&received);
        let apply = async move |path: String| {
            let on_failure = path.split_once('?').map(|(_, query)| query.to_owned());
            let stream_path = path.starts_with("/events").then(|| path.clone());
            let call = move || {
                if let Some(kind) = path.strip_prefix("/upload/") {
                    let boundary =
                        if kind == "random" { uuid::Uuid::new_v4().to_string() } else { kind.into() };
                    let headers = [("content-type", &*format!("multipart/form-data; boundary={boundary}"))];
                    let body = format!("--{boundary}\r\n\r\nfile\r\n--{boundary}--\r\n");
                    return request(api, "POST", "/v1/upstreams/llm/upload", &headers, &body);
                }
                let agent = agent.to_string();
                let mut headers = vec![("x-agent", agent.as_str()), ("authorization", "placeholder")];
                let mut path = path.as_str();
                if let Some((origin, rest)) = path.split_once(' ') {
                    headers.extend([
                        (ORIGIN_HEADER, origin),
                        (ACCEPT_STREAM_HEADER, "1"),
                        (ROUTES_HEADER, "a"),
                    ]);
                    path = rest;
                }
                let body = if path == "/without-prompt" { "" } else { prompt };
                request(api, "POST", &format!("/v1/upstreams/llm{path}"), &headers, body)
            };
            let progress = Arc::clone(&progress);
            let calling = tokio::task::spawn_blocking(move || match stream_path {
                Some(path) => read_stream(api, agent, &path, &progress),
                None => {
                    let response = call();
                    (response.status, response.header("location").unwrap_or(&response.body).to_owned())
                }
            });
            let answering = async {
                let (status, body) = calling.await.unwrap();
                (status, format!("{status} {body:.100} {:x}", Sha256::digest(&body)))
            };
            if on_failure.as_deref() == Some("stream") {
                let stored = Arc::clone(&stored);
                let end = stream::once(answering).map(move |(_, answer)| {
                    stored.lock().push(answer.clone());
                    Ok::<_, std::io::Error>(answer)
                });
                return Body::from_stream(stream::iter([Ok("\n".into())]).chain(end)).into_response();
            }
            let (status, answer) = answering.await;
            let on_failure = if status == 200 { None } else { on_failure.as_deref() };
            if on_failure == Some("reject") {
                return StatusCode::SERVICE_UNAVAILABLE.into_response();
            }
            stored.lock().push(answer.clone());
            if on_failure == Some("abort") {
                broken(format!("from agent {agent}"))
            } else {
                answer.into_response()
            }
        };
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(async { listen_async(port) });
        runtime.spawn(async {
            axum::serve(listener, Router::new().route("/", axum::routing::post(apply))).await
        });
        Self { answers, received, runtime: Some(runtime) }
    }
}

pub(super) struct Class {
    pub(super) members: Members,
    pub(super) model: Arc<Model>,
    /// The URL of the upstream `llm`.
    pub(super) url: String,
    /// The body of the calls of applications that start from now on.
    pub(super) prompt: &'static str,
    apps: Vec<(u16, Option<App>)>,
    commands: usize,
    runtime: Runtime,
}

impl Class {
    pub(super) fn start(agents: usize) -> Self {
        Self::with_max_attempts(agents, 8)
    }

    pub(super) fn with_max_attempts(agents: usize, max_attempts: u32) -> Self {
        Self::new(agents, max_attempts, false).running()
    }

    /// A class whose log is at the first protocol level with recorded calls.
    pub(super) fn at_oldest_level(agents: usize) -> Self {
        let class = Self::new(agents, 8, false);
        old_log::start_at(&class.members, 9);
        class.running()
    }

    pub(super) fn with_streams(agents: usize) -> Self {
        Self::new(agents, 8, true).running()
    }

    pub(super) fn new(agents: usize, max_attempts: u32, streams: bool) -> Self {
        let runtime = Runtime::new().unwrap();
        let model = Arc::<Model>::default();
        let address = runtime.block_on(web::serve(Router::new().fallback(respond).with_state(model.clone())));
        let breaker = json!({"timeoutMs": 600_000});
        let url = format!("http://{address}");
        let timeout_ms = if streams { 60_000 } else { 3000 };
        let upstream = json!({"name": "llm", "url": url, "timeoutMs": timeout_ms, "breaker": breaker});
        let members = Members::fixed(agents, Durability::Quorum, |document| {
            let features = json!({"upstreams": [upstream], "snapshots": {"everyCommands": 1000}});
            document.features = serde_json::from_value(features).unwrap();
            document.upstream_egress.entry("llm".into()).or_default().declares_breaker = true;
            document.classes[0].overdue_after_ms = 1000;
            let settings = &mut static_group(document).settings;
            settings.classes.get_mut("a").unwrap().max_attempts = max_attempts;
            settings.classes.get_mut("a").unwrap().extensions.recorded = vec!["llm".into()];
            if streams {
                settings.classes.get_mut("a").unwrap().extensions.streamed = vec!["llm".into()];
            }
        });
        let apps = members.all.iter().map(|member| {
            let port = free_port();
            member.reconfigure(|document| document.classes[0].port = port);
            member.put("headers.json", &json!({"Authorization": KEY}).to_string());
            (port, None)
        });
        let mut class = Self { apps: apps.collect(), members, model, url, prompt: "", commands: 0, runtime };
        for n in 0..agents {
            class.restart_app(n);
        }
        class
    }

    pub(super) fn running(self) -> Self {
        self.members.extend("upstreamHeaders", json!({"llm": "headers.json"}));
        Self { members: self.members.running(), ..self }
    }

    /// Serves the model at a second origin, and returns its URL.
    pub(super) fn mirror(&self) -> String {
        let router = Router::new().fallback(respond).with_state(self.model.clone());
        format!("http://{}", self.runtime.block_on(web::serve(router)))
    }

    /// Restarts all members with the newest level, and with a second upstream at `url`.
    pub(super) fn upgrade(&mut self, url: &str) {
        for member in &mut self.members.all {
            member.kill();
            member.reconfigure(|document| {
                let upstream = json!({"name": "files", "url": url, "timeoutMs": 3000});
                document.features.upstreams.push(serde_json::from_value(upstream).unwrap());
                static_group(document).settings.level = Some(PROTOCOL_LEVEL);
            });
            member.extend("upstreamHeaders", json!({"llm": "headers.json"}));
        }
        for n in 0..self.apps.len() {
            self.restart_app(n);
        }
        self.members.start();
        self.members.until_ready();
        until("the new level", || self.members.logged_settings().last().unwrap().level() == PROTOCOL_LEVEL);
    }

    pub(super) fn restart_app(&mut self, n: usize) {
        let (port, app) = &mut self.apps[n];
        *app = None;
        *app = Some(App::start(n, *port, self.members.all[n].api(), self.prompt));
    }

    /// Replaces member `n` with one that has an empty disk and a new application.
    pub(super) fn replace(&mut self, n: usize) {
        self.members.all[n].kill();
        self.members.all[n].lose_disk();
        self.restart_app(n);
        self.members.all[n].start();
    }

    /// Sends a command through member `n` until it has an outcome.
    pub(super) fn ask(&mut self, n: usize, path: &str) -> TestResponse {
        self.commands += 1;
        let id = self.commands.to_string();
        until_some("the command has an outcome", || {
            let response =
                request(self.members.all[n].api(), "POST", "/v1/commands", &[("ce-id", &id)], path);
            (response.status == 200).then_some(response)
        })
    }

    pub(super) fn calls(&self) -> Vec<HeaderMap> {
        self.model.calls.lock().clone()
    }

    pub(super) fn answers(&self, n: usize) -> Vec<String> {
        self.apps[n].1.as_ref().unwrap().answers.lock().clone()
    }

    /// The head and the raw body of the last stream, as far as application `n` has read it.
    pub(super) fn received(&self, n: usize) -> (String, String) {
        let received = self.apps[n].1.as_ref().unwrap().received.lock();
        let (head, body) = received.split_once("\r\n\r\n").unwrap_or_default();
        (head.to_owned(), body.to_owned())
    }

    /// Opens every agent's breaker with calls that pass through, because no command is in delivery.
    pub(super) fn open_breakers(&mut self) {
        self.until_equal();
        for member in &self.members.all {
            until("the breaker opens", || member.call("POST", "/v1/upstreams/llm/failing", "").status == 503);
        }
    }

    /// Waits until every member has a snapshot of all commands so far.
    pub(super) fn snapshot(&self) {
        let wanted =
            self.members.all[0].call("POST", "/v1/snapshots", "").json()["position"].as_u64().unwrap();
        for member in &self.members.all {
            member.until_snapshot(wanted);
        }
    }

    /// Checks that a replay and a restore reach the same answers without a call. With one attempt for each command, a
    /// rejection that counted or a delivery in doubt would halt them.
    pub(super) fn assert_rebuilds(&mut self) {
        let answers = self.until_equal();
        let calls = self.calls().len();
        self.restart_app(1);
        assert_eq!(self.until_equal(), answers);
        self.snapshot();
        self.replace(2);
        assert_eq!(self.until_equal(), answers);
        assert!(self.members.all[2].status()["snapshots"]["restored"].is_number());
        assert_eq!(self.calls().len(), calls);
        assert!(self.members.all.iter().all(|member| member.trouble("NotDeterministic").is_none()));
    }

    /// Waits until all replicas are running with equal digests and answers, and returns those. Restarts the
    /// applications whose sidecars ask for that.
    pub(super) fn until_equal(&mut self) -> Vec<String> {
        until("all replicas agree", || {
            let replicas: Vec<Value> =
                self.members.all.iter().map(|member| member.status()["replica"].take()).collect();
            (0..replicas.len()).all(|n| {
                if replicas[n]["callsFor"] == "ContainerRestart" {
                    self.restart_app(n);
                }
                replicas[n]["state"] == "Running"
                    && replicas[n]["lag"] == 0
                    && replicas[n]["digest"] == replicas[0]["digest"]
                    && self.answers(n) == self.answers(0)
            })
        });
        self.answers(0)
    }
}
