//! The application: it asks a model about each payment, and appends the payment to a large SQLite database.
//!
//! It does not deduplicate, so a command that is applied twice leaves two rows.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use decree_e2e::client;
use decree_wire::pod::port;
use hyper::Method;
use hyper::http::request::Parts;
use parking_lot::Mutex;
use rusqlite::Connection;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use signal_hook::consts::SIGTERM;

use super::chats;
use crate::serial::large_state::application::fill;
use crate::serial::server::{self, EVENT_STREAM, Handler};

pub(super) const PORT: u16 = 8000;
pub(super) const SIZE_VARIABLE: &str = "DECREE_STATE_MIB";
/// Set only in the application's container.
pub(super) const RELEASE_VARIABLE: &str = "PAYMENTS_RELEASE";

const SCHEMA: &str = "PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    CREATE TABLE IF NOT EXISTS payments (account TEXT, number INTEGER, body TEXT, PRIMARY KEY (account, number));";
/// Its values are random, so the copies stay equal only if one pod migrates for all.
const MIGRATION: &str = "BEGIN;
    ALTER TABLE payments ADD COLUMN reference TEXT;
    UPDATE payments SET reference = hex(randomblob(8));
    CREATE INDEX payments_by_reference ON payments (reference);
    PRAGMA user_version = 2;
    COMMIT;";

/// The response to a write, and its row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Payment {
    pub(super) id: String,
    /// Counts the payments of the account.
    number: u32,
    pub(super) score: usize,
    /// What the model streamed after the score.
    pub(super) tokens: Vec<String>,
    pub(super) request_hash: String,
    pub(super) release: u32,
}

impl Payment {
    /// Reads a response: the payment, or an event for each of its tokens and then one for the payment.
    pub(super) fn of_response(body: &str) -> Result<Self> {
        let mut events: Vec<&str> = body.lines().filter_map(|line| line.strip_prefix("data: ")).collect();
        let payment: Self = serde_json::from_str(events.pop().unwrap_or(body))?;
        ensure!(payment.tokens == events, "{payment:?} follows the tokens {events:?}");
        Ok(payment)
    }
}

/// A request's body is the payment's ID. An upload has a document on a second line.
fn payment_id(body: &str) -> &str {
    body.lines().next().unwrap_or_default()
}

pub(super) fn hash(body: &str) -> String {
    BASE64_STANDARD.encode(&Sha256::digest(body)[..6])
}

/// The data of a stream's events, until it ends or breaks.
fn events(body: ureq::Body) -> impl Iterator<Item = String> {
    let lines = BufReader::new(body.into_reader()).lines().map_while(Result::ok);
    lines.filter_map(|line| line.strip_prefix("data: ").map(str::to_owned))
}

fn sidecar_url() -> String {
    format!("http://127.0.0.1:{}", port::API)
}

struct Application {
    database: Mutex<Connection>,
    model: ureq::Agent,
    release: u32,
}

#[test]
#[ignore = "the application in the pods of this module's tests"]
fn child_application() -> Result<()> {
    let Ok(release) = std::env::var(RELEASE_VARIABLE) else { return Ok(()) };
    let release: u32 = release.parse()?;
    // A container's first process ignores the signal unless it has a handler.
    signal_hook::flag::register_conditional_shutdown(SIGTERM, 0, AtomicBool::new(true).into())?;
    let path = Path::new("/data/app.db");
    if !path.exists() {
        fill(path, std::env::var(SIZE_VARIABLE)?.parse()?)?;
    }
    let database = Connection::open(path)?;
    database.execute_batch(SCHEMA)?;
    let version: u32 = database.query_row("PRAGMA user_version", [], |row| row.get(0))?;
    if release == 2 && version < 2 {
        database.execute_batch(MIGRATION)?;
    }
    // A call also waits for the log, so it must outlast a failover.
    let model = client::http(&sidecar_url(), Duration::from_secs(600));
    let application = Application { database: Mutex::new(database), model, release };
    let runtime = server::start(TcpListener::bind(("0.0.0.0", PORT))?, Arc::new(application))?;
    runtime.block_on(std::future::pending())
}

impl Application {
    /// Returns the response's body. For `/score`, it has the score as JSON or as its first event.
    fn call_model(&self, head: &Parts, path: &str, body: &str, accept: &str) -> Result<ureq::Body> {
        let position = head.headers.get("decree-position").context("find the position")?;
        let call = self.model.post(format!("{}/v1/upstreams/model{path}", sidecar_url()));
        let response = call.header("decree-command", position).header("accept", accept).send(body)?;
        ensure!(response.status() == 200, "the model responded with {}", response.status());
        Ok(response.into_body())
    }

    /// Appends a row, and returns it.
    fn store(&self, head: &Parts, body: &str, score: usize, tokens: Vec<String>) -> Result<String> {
        let account = head.uri.path();
        let id = payment_id(body).to_owned();
        let request_hash = hash(body);
        let database = self.database.lock();
        let next = "SELECT coalesce(max(number), 0) + 1 FROM payments WHERE account = ?";
        let number = database.query_row(next, [account], |row| row.get(0))?;
        let payment = Payment { id, number, score, tokens, request_hash, release: self.release };
        let row = serde_json::to_string(&payment)?;
        database.execute(
            "INSERT INTO payments (account, number, body) VALUES (?, ?, ?)",
            (account, number, &row),
        )?;
        Ok(row)
    }

    fn pay(&self, head: &Parts, body: &str) -> Result<(u16, String)> {
        let id = payment_id(body);
        match self
            .call_model(head, "/score", id, "application/json")
            .and_then(|mut answer| Ok(answer.read_json()?))
        {
            Ok(score) => Ok((200, self.store(head, body, score, Vec::new())?)),
            Err(error) => {
                eprintln!("the model failed for {id}: {error:#}");
                Ok((503, String::new()))
            }
        }
    }
}

impl Handler for Application {
    /// Passes on the model's tokens, and ends with the payment. If the model's stream breaks, that has the tokens so far.
    fn stream(&self, head: &Parts, body: &str, send: &dyn Fn(&str)) -> Result<()> {
        if head.uri.path().starts_with(chats::PATH) {
            for word in
                events(self.call_model(head, chats::MODEL_PATH, &chats::prompt(body), EVENT_STREAM)?)
            {
                send(&word);
            }
            return Ok(());
        }
        let mut events = events(self.call_model(head, "/score", payment_id(body), EVENT_STREAM)?);
        let score = events.next().context("receive the score")?.parse()?;
        let tokens = events.inspect(|token| send(token)).collect();
        send(&self.store(head, body, score, tokens)?);
        Ok(())
    }

    fn handle(&self, head: &Parts, body: &str) -> Result<(u16, String)> {
        if head.uri.path().starts_with(chats::PATH) {
            return Ok((200, "stopped".into()));
        }
        if head.method == Method::POST {
            return self.pay(head, body);
        }
        let query = match head.uri.path() {
            "/payments" => "SELECT json_group_array(json(body)) FROM payments",
            "/references" => {
                "SELECT json_group_array(reference) FROM (SELECT * FROM payments ORDER BY account, number)"
            }
            "/last-decision" => "SELECT json_quote(max(id)) FROM decisions",
            _ => return Ok((404, String::new())),
        };
        Ok((200, self.database.lock().query_row(query, [], |row| row.get(0))?))
    }
}
