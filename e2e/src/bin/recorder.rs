//! Test application: records POST requests in memory, in order, with no knowledge of Decree.
//!
//! - `POST /decisions` records the request and returns the count. With the JSON body `{"hold_ms": 500}` the
//!   response is delayed. With `{"answer": 422}` the request is rejected with that status and not recorded.
//! - `GET /log` returns all recorded requests.
//! - `GET /healthz` is the health check.
//! - `GET /livez` returns 200 until `POST /sicken`, then 500 until the process exits.

use std::io::Read;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tiny_http::{Header, Method, Request, Response, Server};

/// Several workers, so that a slow delivery does not block health checks.
const WORKERS: usize = 4;
const MAX_BODY_BYTES: u64 = 8 << 20;

/// Settings from environment variables.
#[derive(Debug)]
struct Settings {
    port: u16,
    /// Delay before the port is opened.
    start_delay: Duration,
    /// Delay added to every delivery.
    apply_delay: Duration,
    /// Exit successfully after recording this many requests.
    exit_after: Option<usize>,
}

/// One request that was recorded.
#[derive(Debug, Clone, Serialize)]
struct Recorded {
    position: Option<u64>,
    id: Option<String>,
    source: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    seed: Option<String>,
    time: Option<String>,
    authorization: Option<String>,
    body: String,
}

/// Behavior that a request body can select.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Behavior {
    hold_ms: u64,
    #[serde(rename = "answer")]
    status: Option<u16>,
}

#[derive(Debug)]
struct Recorder {
    settings: Settings,
    log: Mutex<Vec<Recorded>>,
    /// Deliveries started, including those in progress.
    started: AtomicUsize,
    unhealthy: AtomicBool,
}

fn main() -> Result<()> {
    // PID 1 in a container has no default SIGTERM action, so it needs a handler to exit.
    let always = Arc::new(AtomicBool::new(true));
    signal_hook::flag::register_conditional_shutdown(signal_hook::consts::SIGTERM, 0, always)
        .context("listen for SIGTERM")?;

    let settings = Settings::from_environment()?;
    std::thread::sleep(settings.start_delay);
    let server = Server::http(SocketAddr::from(([0, 0, 0, 0], settings.port)))
        .map_err(|error| anyhow!("listen on {}: {error}", settings.port))?;
    let recorder = Recorder {
        settings,
        log: Mutex::new(Vec::new()),
        started: AtomicUsize::new(0),
        unhealthy: AtomicBool::new(false),
    };
    let full = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(|| {
                for request in server.incoming_requests() {
                    recorder.respond(request);
                    if recorder.is_full() && !full.swap(true, Ordering::SeqCst) {
                        // Let the last response reach the client before exiting.
                        std::thread::sleep(Duration::from_millis(200));
                        std::process::exit(0);
                    }
                }
            });
        }
    });
    Ok(())
}

impl Settings {
    fn from_environment() -> Result<Self> {
        let number = |name: &str| match std::env::var(name) {
            Ok(text) => text.parse::<u64>().map(Some).with_context(|| format!("read {name}={text:?}")),
            Err(_) => Ok(None),
        };
        Ok(Self {
            port: u16::try_from(number("PORT")?.unwrap_or(8080)).context("read PORT")?,
            start_delay: Duration::from_millis(number("START_DELAY_MS")?.unwrap_or(0)),
            apply_delay: Duration::from_millis(number("APPLY_DELAY_MS")?.unwrap_or(0)),
            exit_after: number("EXIT_AFTER")?.map(usize::try_from).transpose().context("read EXIT_AFTER")?,
        })
    }
}

impl Recorder {
    fn respond(&self, mut request: Request) {
        let path = request.url().split('?').next().unwrap_or_default().to_owned();
        let (status, body) = match (request.method(), path.as_str()) {
            (Method::Post, "/decisions") => self.record(&mut request),
            (Method::Get, "/log") => (200, json!(self.recorded())),
            (Method::Get, "/healthz") => {
                (200, json!({"begun": self.started.load(Ordering::SeqCst), "recorded": self.count()}))
            }
            (Method::Post, "/sicken") => {
                self.unhealthy.store(true, Ordering::SeqCst);
                (200, json!({}))
            }
            (Method::Get, "/livez") => {
                let unhealthy = self.unhealthy.load(Ordering::SeqCst);
                (if unhealthy { 500 } else { 200 }, json!({"sick": unhealthy}))
            }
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

    fn record(&self, request: &mut Request) -> (u16, Value) {
        let mut body = String::new();
        if let Err(error) = request.as_reader().take(MAX_BODY_BYTES).read_to_string(&mut body) {
            return (400, json!({"error": format!("read the body: {error}")}));
        }
        self.started.fetch_add(1, Ordering::SeqCst);
        let behavior: Behavior = serde_json::from_str(&body).unwrap_or_default();
        std::thread::sleep(self.settings.apply_delay + Duration::from_millis(behavior.hold_ms));
        if let Some(status) = behavior.status {
            return (status, json!({"answered": status}));
        }
        let recorded = Recorded {
            position: header(request, "decree-position").and_then(|text| text.parse().ok()),
            id: header(request, "ce-id"),
            source: header(request, "ce-source"),
            kind: header(request, "ce-type"),
            seed: header(request, "decree-seed"),
            time: header(request, "decree-time"),
            authorization: header(request, "authorization"),
            body,
        };
        let mut log = self.log.lock();
        log.push(recorded);
        (200, json!({"applied": log.len()}))
    }

    fn recorded(&self) -> Vec<Recorded> {
        self.log.lock().clone()
    }

    fn count(&self) -> usize {
        self.log.lock().len()
    }

    fn is_full(&self) -> bool {
        self.settings.exit_after.is_some_and(|limit| self.count() >= limit)
    }
}

fn header(request: &Request, name: &'static str) -> Option<String> {
    let found = request.headers().iter().find(|header| header.field.equiv(name))?;
    Some(found.value.as_str().to_owned())
}
