//! Test application: approves payments up to a limit, so that its decisions depend on its pod template.
//!
//! - `POST /payments` takes an object with an `amount`, and stores and returns the decision. Without `--fixed`, its
//!   `fault` can be `reject` for status 503, `crash`, or `random` for a decision that differs in every pod.
//! - `POST /propose` passes such an object to the sidecar, for a class with `apply`.
//! - `GET /snapshot` returns all decisions by position, and `POST /restore` appends such a list.
//! - `POST /events/NAME` is a subscription's endpoint. `GET /events/NAME` returns the bodies in order of arrival.
//! - `GET /health` is the health check.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Parser;
use decree_e2e::client::{self, Client};
use decree_e2e::fixtures::manifests::APPROVER_PORT;
use decree_e2e::util::wait;
use decree_wire::pod::port;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tiny_http::{Method, Request, Response, Server};

/// Several workers, so that a held restore or a proposal does not block other requests.
const WORKERS: usize = 8;
const HOLD_TIMEOUT: Duration = Duration::from_secs(600);
/// Longer than the sidecar waits for an outcome.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(35);

/// Approves or refuses payments.
#[derive(Debug, Parser)]
struct Arguments {
    /// The largest amount to approve
    #[arg(long)]
    limit: u64,
    /// The port to listen on
    #[arg(long, default_value_t = APPROVER_PORT)]
    port: u16,
    /// Persist decisions in this directory and load them on startup
    #[arg(long)]
    state: Option<PathBuf>,
    /// Refuse earlier decisions: fail `POST /restore`, and exit if the directory has any
    #[arg(long)]
    incompatible: bool,
    /// Delay `POST /restore` until `GET /release`
    #[arg(long)]
    hold_restore: bool,
    /// Ignore a payment's `fault`
    #[arg(long)]
    fixed: bool,
}

#[derive(Debug)]
struct Approver {
    arguments: Arguments,
    decisions: Mutex<Vec<Value>>,
    /// The bodies that each path below `/events/` has received.
    events: Mutex<BTreeMap<String, Vec<Value>>>,
    file: Option<File>,
    is_held: AtomicBool,
}

/// A failure for which the sidecar repeats the delivery.
#[derive(Debug)]
struct Rejected;

impl fmt::Display for Rejected {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the payment cannot be processed")
    }
}

fn main() -> Result<()> {
    // PID 1 in a container has no default SIGTERM action, so it needs a handler to exit.
    let always = Arc::new(AtomicBool::new(true));
    signal_hook::flag::register_conditional_shutdown(signal_hook::consts::SIGTERM, 0, always)
        .context("listen for SIGTERM")?;

    let approver = Approver::open(Arguments::parse())?;
    let server =
        Server::http(("0.0.0.0", approver.arguments.port)).map_err(|error| anyhow!("listen: {error}"))?;
    std::thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(|| {
                for request in server.incoming_requests() {
                    approver.respond(request);
                }
            });
        }
    });
    Ok(())
}

impl Approver {
    fn open(arguments: Arguments) -> Result<Self> {
        let path = arguments.state.as_ref().map(|directory| directory.join("decisions"));
        let file =
            path.as_ref().map(|path| File::options().create(true).append(true).open(path)).transpose()?;
        let stored = path.map(fs::read_to_string).transpose()?.unwrap_or_default();
        ensure!(stored.is_empty() || !arguments.incompatible, "the stored decisions have an unknown format");
        let decisions = stored.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
        let is_held = AtomicBool::new(arguments.hold_restore);
        Ok(Self { arguments, decisions: Mutex::new(decisions), events: Mutex::default(), file, is_held })
    }

    fn respond(&self, mut request: Request) {
        let response = match self.handle(&mut request) {
            Ok(body) => Response::from_string(body.to_string()),
            Err(error) => {
                let status = if error.is::<Rejected>() { 503 } else { 400 };
                Response::from_string(format!("{error:#}")).with_status_code(status)
            }
        };
        if let Err(error) = request.respond(response) {
            eprintln!("respond: {error}");
        }
    }

    fn handle(&self, request: &mut Request) -> Result<Value> {
        let body = io::read_to_string(request.as_reader())?;
        match (request.method(), request.url()) {
            (Method::Post, "/payments") => return self.decide(request, &serde_json::from_str(&body)?),
            (Method::Post, "/propose") => return propose(&serde_json::from_str(&body)?),
            (Method::Get, "/snapshot") => return Ok(self.snapshot().into()),
            (Method::Post, "/restore") => self.restore(serde_json::from_str(&body)?)?,
            (Method::Post, path) if path.starts_with("/events/") => {
                self.events.lock().entry(path.to_owned()).or_default().push(serde_json::from_str(&body)?);
            }
            (Method::Get, path) if path.starts_with("/events/") => {
                return Ok(self.events.lock().get(path).cloned().unwrap_or_default().into());
            }
            (Method::Get, "/release") => self.is_held.store(false, Ordering::SeqCst),
            (Method::Get, "/health") => {}
            (method, path) => bail!("no route for {method} {path}"),
        }
        Ok(json!({}))
    }

    fn decide(&self, request: &Request, payment: &Value) -> Result<Value> {
        match payment["fault"].as_str() {
            Some("reject") if !self.arguments.fixed => bail!(Rejected),
            Some("crash") if !self.arguments.fixed => std::process::exit(1),
            _ => {}
        }
        let header = request.headers().iter().find(|header| header.field.equiv("decree-position"));
        let position: u64 = header.context("find the position")?.value.as_str().parse()?;
        let limit = self.arguments.limit;
        let approved = payment["amount"].as_u64().context("find the amount")? <= limit;
        let mut decision =
            json!({"payment": payment, "position": position, "limit": limit, "approved": approved});
        if payment["fault"] == "random" && !self.arguments.fixed {
            decision["reference"] = json!(RandomState::new().hash_one(position));
        }
        self.store(decision.clone())?;
        Ok(decision)
    }

    /// Sorted, because commands with different keys arrive in any order.
    fn snapshot(&self) -> Vec<Value> {
        let mut decisions = self.decisions.lock().clone();
        decisions.sort_by_key(|decision| decision["position"].as_u64());
        decisions
    }

    fn restore(&self, decisions: Vec<Value>) -> Result<()> {
        ensure!(!self.arguments.incompatible, "the decisions have an unknown format");
        wait::until("GET /release", HOLD_TIMEOUT, || {
            Ok((!self.is_held.load(Ordering::SeqCst)).then_some(()))
        })?;
        decisions.into_iter().try_for_each(|decision| self.store(decision))
    }

    fn store(&self, decision: Value) -> Result<()> {
        if let Some(mut file) = self.file.as_ref() {
            file.write_all(format!("{decision}\n").as_bytes())?;
        }
        self.decisions.lock().push(decision);
        Ok(())
    }
}

fn propose(payment: &Value) -> Result<Value> {
    let request = client::Request {
        method: "POST",
        path: "/v1/commands".into(),
        id: payment["id"].as_str().map(str::to_owned),
        headers: vec![("content-type", "application/json".into())],
        body: payment.to_string(),
    };
    Client::with_timeout(format!("http://127.0.0.1:{}", port::API), PROPOSAL_TIMEOUT).send(&request)?.json()
}
