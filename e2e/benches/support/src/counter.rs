//! Benchmark application that counts commands and keeps nothing else in memory.

use std::io;
use std::path::Path;

use anyhow::{Result, anyhow};
use serde_json::json;
use tiny_http::{Method, Response, Server};

/// Counts each POST. Any other request gets the count and the path of the application's `directory`.
pub fn serve(port: u16, directory: &Path) -> Result<()> {
    let server = Server::http(("127.0.0.1", port)).map_err(|error| anyhow!("listen on {port}: {error}"))?;
    let mut commands = 0_u64;
    for mut request in server.incoming_requests() {
        let body = if *request.method() == Method::Post {
            io::copy(request.as_reader(), &mut io::sink())?;
            commands += 1;
            json!({})
        } else {
            json!({"commands": commands, "directory": directory})
        };
        request.respond(Response::from_string(body.to_string()))?;
    }
    Ok(())
}
