//! An application that keeps decisions of 200 bytes in SQLite. The cluster test of a large state shares this file.

use std::path::Path;

use anyhow::{Result, anyhow};
use rusqlite::Connection;
use tiny_http::{Method, Response, Server};

pub(crate) const ROWS_PER_MIB: u64 = 4860;

/// Creates a database of about that size. It has the same rows each time, and 30 of each row's bytes do not compress.
pub(crate) fn fill(path: &Path, mebibytes: u64) -> Result<()> {
    let rows = mebibytes * ROWS_PER_MIB;
    Ok(Connection::open(path)?.execute_batch(&format!(
        r#"PRAGMA journal_mode = OFF;
        PRAGMA synchronous = OFF;
        CREATE TABLE decisions (id INTEGER PRIMARY KEY, body TEXT);
        WITH RECURSIVE numbers (id, a, b) AS (
            SELECT 1, 1, 1
            UNION ALL SELECT id + 1, a * 48271 % 2147483647, b * 40692 % 2147483399 FROM numbers WHERE id < {rows}
        )
        INSERT INTO decisions (body) SELECT printf(
            '%-140s%015x%015x%015x%015x', '{{"approved": true, "account": ' || id || '}}',
            a * a >> 2, a * b >> 2, b * b >> 2, (2147483647 - a) * b >> 2
        ) FROM numbers;"#
    ))?)
}

/// `POST /` appends a row, and `POST /ID` overwrites one. Both return its ID. `GET /` returns the last ID, and
/// `GET /ID` that row.
pub(crate) fn serve(host: &str, port: u16, path: &Path) -> Result<()> {
    let database = Connection::open(path)?;
    database.execute_batch("PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;")?;
    let mut append = database.prepare("INSERT INTO decisions (body) VALUES (?)")?;
    let mut overwrite = database.prepare("UPDATE decisions SET body = ? WHERE id = ?")?;
    let mut last = database.prepare("SELECT json_quote(max(id)) FROM decisions")?;
    let mut read = database.prepare("SELECT json_quote(max(body)) FROM decisions WHERE id = ?")?;
    let server = Server::http((host, port)).map_err(|error| anyhow!("listen on {port}: {error}"))?;
    for mut request in server.incoming_requests() {
        let Ok(body) = std::io::read_to_string(request.as_reader()) else { continue };
        let id = request.url().trim_start_matches('/').parse::<i64>().ok();
        let response: String = match (request.method(), id) {
            (Method::Post, None) => append.insert([body])?.to_string(),
            (Method::Post, Some(id)) => {
                overwrite.execute((body, id))?;
                id.to_string()
            }
            (_, None) => last.query_row([], |row| row.get(0))?,
            (_, Some(id)) => read.query_row([id], |row| row.get(0))?,
        };
        // The client may have been killed.
        let _ = request.respond(Response::from_string(response));
    }
    Ok(())
}
