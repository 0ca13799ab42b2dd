//! The application: it asks a model about each payment, and appends the payment to a large SQLite database.
//!
//! It does not deduplicate, so a command that is applied twice leaves two rows.

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anyhow::{Context, Result};
use decree_e2e::client::{Client, Request};
use decree_wire::pod::port;
use hyper::Method;
use hyper::http::request::Parts;
use parking_lot::Mutex;
use rusqlite::Connection;
use serde::{Deserialize, Serialize};
use signal_hook::consts::SIGTERM;

use crate::serial::large_state::application::fill;
use crate::serial::server::{self, Handler};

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
    pub(super) release: u32,
}

struct Application {
    database: Mutex<Connection>,
    model: Client,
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
    let url = format!("http://127.0.0.1:{}/v1/upstreams/model", port::API);
    // A call also waits for the log, so it must outlast a failover.
    let model = Client::with_timeout(url, Duration::from_secs(600));
    let application = Application { database: Mutex::new(database), model, release };
    let runtime = server::start(TcpListener::bind(("0.0.0.0", PORT))?, Arc::new(application))?;
    runtime.block_on(std::future::pending())
}

impl Application {
    fn pay(&self, head: &Parts, id: &str) -> Result<(u16, String)> {
        let position = head.headers.get("decree-position").context("find the position")?.to_str()?;
        let headers = vec![("decree-command", position.to_owned())];
        let call = Request { method: "POST", path: "/score".into(), headers, body: id.into(), id: None };
        let score = match self.model.send(&call).and_then(|reply| reply.json()) {
            Ok(score) => serde_json::from_value(score)?,
            Err(error) => {
                eprintln!("the model failed for {id}: {error:#}");
                return Ok((503, String::new()));
            }
        };
        let account = head.uri.path();
        let database = self.database.lock();
        let next = "SELECT coalesce(max(number), 0) + 1 FROM payments WHERE account = ?";
        let number = database.query_row(next, [account], |row| row.get(0))?;
        let body = serde_json::to_string(&Payment { id: id.into(), number, score, release: self.release })?;
        database.execute(
            "INSERT INTO payments (account, number, body) VALUES (?, ?, ?)",
            (account, number, &body),
        )?;
        Ok((200, body))
    }
}

impl Handler for Application {
    fn handle(&self, head: &Parts, body: &str) -> Result<(u16, String)> {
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
