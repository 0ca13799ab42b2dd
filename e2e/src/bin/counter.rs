//! Test application: a counter, kept in memory or on disk.
//!
//! - `POST /increment` increments, stores the body as a token, and returns the count.
//! - `GET /count` and `GET /tokens` return the state. `GET /health` is the health check.
//! - `POST /restore` appends the tokens in a response of `GET /tokens`.
//!
//! For an engine with `apply.batch`, `POST /propose` passes a token to the sidecar, and `POST /batch` increments once
//! for each event. `/propose` also passes on `Prefer`, and adds the command's `position` to the response.
//!
//! Fault injection:
//!
//! - `?hold-until=MILLISECONDS` (Unix time) on an increment applies it, then delays the response until that
//!   time.
//! - `?second-in=POD` makes an increment wait in that pod until the count is above zero.
//! - `?uneven-ms=MILLISECONDS` makes an increment wait for up to that long first, and differently in each pod.
//! - `POST /fail` returns 500, and `POST` under `/refuse` returns 429.
//! - `POST /die` exits without responding, unless `--mended` is set.
//! - `POST /garble` increments, and sends a malformed response the first time.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow};
use clap::Parser;
use decree_wire::pod::port;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tiny_http::{Header, Method, Request, Response, Server};

/// Several workers, so that a delayed response does not block health checks.
const WORKERS: usize = 8;
const MAX_BODY_BYTES: u64 = 1 << 20;
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(40);
const OVERTAKE_TIMEOUT: Duration = Duration::from_secs(120);

/// Counts POST requests.
#[derive(Debug, Parser)]
struct Arguments {
    #[arg(long, default_value_t = 8080)]
    port: u16,
    /// Persist tokens in this directory and load them on startup
    #[arg(long)]
    state: Option<PathBuf>,
    /// Respond to `POST /die` instead of exiting
    #[arg(long = "mended")]
    fixed: bool,
}

#[derive(Debug)]
struct Counter {
    tokens: Mutex<Tokens>,
    /// Increments whose response is still delayed.
    delayed: AtomicUsize,
    largest_batch: AtomicUsize,
    /// Whether the malformed response has been sent.
    garbled: AtomicBool,
    fixed: bool,
}

#[derive(Debug, Deserialize)]
struct Event {
    data: String,
    /// The query string of the request to `/propose`.
    #[serde(default)]
    query: String,
}

/// One token per increment, in order.
#[derive(Debug)]
struct Tokens {
    all: Vec<String>,
    file: Option<File>,
}

fn main() -> Result<()> {
    // PID 1 in a container has no default SIGTERM action, so it needs a handler to exit.
    let always = Arc::new(AtomicBool::new(true));
    signal_hook::flag::register_conditional_shutdown(signal_hook::consts::SIGTERM, 0, always)
        .context("listen for SIGTERM")?;

    let Arguments { port, state, fixed } = Arguments::parse();
    let tokens = Tokens::open(state.as_deref())?;
    let delayed = AtomicUsize::new(0);
    let garbled = AtomicBool::new(false);
    let counter =
        Counter { tokens: Mutex::new(tokens), delayed, largest_batch: AtomicUsize::new(0), garbled, fixed };
    let server = Server::http(SocketAddr::from(([0, 0, 0, 0], port)))
        .map_err(|error| anyhow!("listen on {port}: {error}"))?;
    std::thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(|| {
                for request in server.incoming_requests() {
                    if request.url().starts_with("/propose") {
                        // It waits for a delivery, which needs a free worker.
                        scope.spawn(|| counter.respond(request));
                    } else {
                        counter.respond(request);
                    }
                }
            });
        }
    });
    Ok(())
}

impl Tokens {
    fn open(directory: Option<&Path>) -> Result<Self> {
        let Some(directory) = directory else { return Ok(Self { all: Vec::new(), file: None }) };
        let path = directory.join("tokens");
        let file = File::options().create(true).append(true).open(&path);
        let file = file.with_context(|| format!("open {}", path.display()))?;
        let stored = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        Ok(Self { all: stored.lines().map(str::to_owned).collect(), file: Some(file) })
    }

    /// Appends a token and returns the new count.
    fn add(&mut self, token: String) -> std::io::Result<usize> {
        if let Some(file) = &mut self.file {
            writeln!(file, "{token}")?;
        }
        self.all.push(token);
        Ok(self.all.len())
    }
}

impl Counter {
    fn respond(&self, mut request: Request) {
        let url = request.url().to_owned();
        let (path, query) = url.split_once('?').unwrap_or((url.as_str(), ""));
        let (status, body) = match (request.method(), path) {
            (Method::Post, "/garble") if !self.garbled.swap(true, Ordering::SeqCst) => {
                self.increment(&mut request, query);
                let mut raw = request.into_writer();
                if let Err(error) = raw.write_all(b"rubbish\r\n\r\n").and_then(|()| raw.flush()) {
                    eprintln!("respond to {path}: {error}");
                }
                return;
            }
            (Method::Post, "/increment" | "/garble") => self.increment(&mut request, query),
            (Method::Post, "/propose") => propose(&mut request, query)
                .unwrap_or_else(|error| (503, json!({"error": error.to_string()}))),
            (Method::Post, "/batch") => self
                .apply_batch(&mut request)
                .unwrap_or_else(|error| (500, json!({"error": error.to_string()}))),
            (Method::Post, "/restore") => match self.restore(&mut request) {
                Ok(()) => (200, json!({})),
                Err(error) => (400, json!({"error": error.to_string()})),
            },
            (Method::Post, "/fail") => (500, json!({"error": "as you wish"})),
            (Method::Post, path) if path.starts_with("/refuse") => (429, json!({"error": "no quota"})),
            (Method::Post, "/die") if self.fixed => (200, json!({"lives": true})),
            (Method::Post, "/die") => std::process::exit(1),
            (Method::Get, "/count") => (200, json!({"count": self.tokens().len()})),
            (Method::Get, "/largest-batch") => (200, json!(self.largest_batch.load(Ordering::SeqCst))),
            (Method::Get, "/tokens") => (200, json!(self.tokens())),
            (Method::Get, "/health") => (200, json!({"holding": self.delayed.load(Ordering::SeqCst)})),
            (method, path) => (404, json!({"error": format!("no route for {method} {path}")})),
        };
        let mut response = Response::from_string(body.to_string()).with_status_code(status);
        if let Ok(json) = Header::from_bytes("content-type", "application/json") {
            response.add_header(json);
        }
        if let Err(error) = request.respond(response) {
            eprintln!("respond to {path}: {error}");
        }
    }

    fn increment(&self, request: &mut Request, query: &str) -> (u16, Value) {
        let mut token = String::new();
        if let Err(error) = request.as_reader().take(MAX_BODY_BYTES).read_to_string(&mut token) {
            return (400, json!({"error": format!("read the body: {error}")}));
        }
        if token.contains(['\n', '\r']) {
            return (400, json!({"error": "a token is one line"}));
        }
        if query
            .strip_prefix("second-in=")
            .is_some_and(|pod| std::env::var("HOSTNAME").is_ok_and(|hostname| hostname == pod))
        {
            self.wait_for_an_increment();
        }
        if let Some(Ok(limit @ 1..)) = query.strip_prefix("uneven-ms=").map(str::parse::<u64>) {
            std::thread::sleep(Duration::from_millis(RandomState::new().hash_one(&token) % limit));
        }
        let count = self.tokens.lock().add(token);
        self.delay(query);
        match count {
            Ok(count) => (200, json!({"count": count})),
            Err(error) => (500, json!({"error": format!("store the token: {error}")})),
        }
    }

    fn apply_batch(&self, request: &mut Request) -> Result<(u16, Value)> {
        let events: Vec<Event> = serde_json::from_reader(std::io::BufReader::new(request.as_reader()))?;
        self.largest_batch.fetch_max(events.len(), Ordering::SeqCst);
        let mut outcomes = Vec::new();
        for Event { data, query } in events {
            let count = self.tokens.lock().add(data)?;
            self.delay(&query);
            outcomes.push(json!({"status": 200, "data": {"count": count}}));
        }
        Ok((200, outcomes.into()))
    }

    fn wait_for_an_increment(&self) {
        self.delayed.fetch_add(1, Ordering::SeqCst);
        let started = Instant::now();
        while self.tokens().is_empty() && started.elapsed() < OVERTAKE_TIMEOUT {
            std::thread::sleep(Duration::from_millis(20));
        }
        self.delayed.fetch_sub(1, Ordering::SeqCst);
    }

    fn delay(&self, query: &str) {
        self.delayed.fetch_add(1, Ordering::SeqCst);
        std::thread::sleep(delay(query));
        self.delayed.fetch_sub(1, Ordering::SeqCst);
    }

    fn restore(&self, request: &mut Request) -> Result<()> {
        let restored: Vec<String> = serde_json::from_reader(std::io::BufReader::new(request.as_reader()))?;
        let mut tokens = self.tokens.lock();
        Ok(restored.into_iter().try_for_each(|token| tokens.add(token).map(drop))?)
    }

    fn tokens(&self) -> Vec<String> {
        self.tokens.lock().all.clone()
    }
}

/// Proposes the request's token under its idempotency key, and returns the sidecar's response.
fn propose(request: &mut Request, query: &str) -> Result<(u16, Value)> {
    let token = std::io::read_to_string(request.as_reader().take(MAX_BODY_BYTES))?;
    let header = |name: &'static str| request.headers().iter().find(|header| header.field.equiv(name));
    let mut proposal = ureq::post(format!("http://127.0.0.1:{}/v1/commands", port::API))
        .config()
        .http_status_as_error(false)
        .timeout_global(Some(PROPOSAL_TIMEOUT))
        .build()
        .header("ce-id", header("idempotency-key").context("find the idempotency key")?.value.as_str())
        .header("ce-query", query)
        .content_type("text/plain");
    if let Some(prefer) = header("prefer") {
        proposal = proposal.header("prefer", prefer.value.as_str());
    }
    let mut response = proposal.send(token)?;
    let mut body: Value = response.body_mut().read_json()?;
    if let (Some(fields), Some(position)) = (body.as_object_mut(), response.headers().get("decree-position"))
    {
        fields.insert("position".into(), position.to_str()?.parse::<u64>()?.into());
    }
    Ok((response.status().as_u16(), body))
}

/// Remaining response delay. Zero once the requested time has passed, so that replay is fast.
fn delay(query: &str) -> Duration {
    let until = query.strip_prefix("hold-until=").and_then(|text| text.parse().ok()).unwrap_or(0);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Duration::from_millis(until).saturating_sub(now)
}
