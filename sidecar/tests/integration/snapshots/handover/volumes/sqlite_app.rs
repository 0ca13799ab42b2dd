//! An application that appends each command to a SQLite database in WAL mode. Its new revision migrates that.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use parking_lot::Mutex;
use rusqlite::Connection;

use crate::support::web::Server;

/// It draws a value, so two runs of it would differ.
const MIGRATION: &str = "BEGIN; ALTER TABLE writes ADD COLUMN note; \
    UPDATE revision SET token = hex(randomblob(8)); PRAGMA user_version = 2; COMMIT";
/// The token before the migration.
pub(super) const UNMIGRATED: &str = "old";

/// One instance. Dropping it closes its port and its database.
pub(super) struct SqliteApp {
    state: Arc<AppState>,
    _server: Server,
}

struct AppState {
    database: Mutex<Option<Connection>>,
    holds_commands: AtomicBool,
}

impl SqliteApp {
    /// A new database has about `kibibytes` of rows that no command changes.
    pub(super) fn start(port: u16, volume: &Path, kibibytes: u64, migrates: bool) -> Self {
        let database = Connection::open(volume.join("app.db")).unwrap();
        database.execute_batch("PRAGMA synchronous = OFF").unwrap();
        let version = || database.query_row("PRAGMA user_version", [], |row| row.get::<_, i32>(0)).unwrap();
        if version() == 0 {
            let set_up = format!(
                "BEGIN; CREATE TABLE writes (body); CREATE TABLE revision AS SELECT '{UNMIGRATED}' AS token; \
                 CREATE TABLE bulk AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {kibibytes}) \
                 SELECT printf('%1000d', i) FROM n; PRAGMA user_version = 1; COMMIT; PRAGMA journal_mode = WAL"
            );
            database.execute_batch(&set_up).unwrap();
        }
        if version() == 1 && migrates {
            database.execute_batch(MIGRATION).unwrap();
        }
        let state = Arc::new(AppState { database: Mutex::new(Some(database)), holds_commands: false.into() });
        let router = Router::new().route("/data/writes", post(append)).with_state(state.clone());
        Self { state, _server: Server::at(port, router) }
    }

    /// The first value of a statement's first row.
    pub(super) fn query(&self, sql: &str) -> String {
        self.state.query(sql).unwrap()
    }

    pub(super) fn run(&self, sql: &str) {
        self.state.database.lock().as_ref().unwrap().execute_batch(sql).unwrap();
    }

    pub(super) fn hold_commands(&self, is_holding: bool) {
        self.state.holds_commands.store(is_holding, SeqCst);
    }
}

impl Drop for SqliteApp {
    /// A handler may outlive the server, and must not write to the next pod's volume.
    fn drop(&mut self) {
        *self.state.database.lock() = None;
    }
}

impl AppState {
    fn query(&self, sql: &str) -> Option<String> {
        Some(self.database.lock().as_ref()?.query_row(sql, [], |row| row.get(0)).unwrap())
    }
}

/// Responds with the revision's token.
async fn append(State(app): State<Arc<AppState>>, body: String) -> String {
    while app.holds_commands.load(SeqCst) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    if let Some(database) = &*app.database.lock() {
        database.execute("INSERT INTO writes (body) VALUES (?)", [body]).unwrap();
    }
    match app.query("SELECT token FROM revision") {
        Some(token) => token,
        None => std::future::pending().await,
    }
}
