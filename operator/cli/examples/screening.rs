//! A service with one rule to change, for trying `decree replay`: `screening LIMIT [exit]`. It listens on `$PORT`.
//!
//! | Request | Effect |
//! | --- | --- |
//! | `POST /payments` with a number | Approves an amount up to `LIMIT`. Declines a larger one, or exits with `exit`. |
//! | `POST /transfers` with a number | Pays that amount, but at most `LIMIT`, through the upstream `bank`. |
//! | `POST /ping` | Returns the process ID, which differs in every copy. |
//! | `GET /total` | Returns the sum of the approved amounts. |

use anyhow::{Context, Result, anyhow, bail};
use serde_json::json;
use tiny_http::{Response, Server};

fn transfer(amount: u64) -> Result<(u16, String)> {
    let url = format!("http://{}/v1/upstreams/bank/payments/ann", std::env::var("DECREE_API")?);
    let client: ureq::Agent =
        ureq::Agent::config_builder().proxy(None).http_status_as_error(false).build().into();
    let mut response = client.post(url).send(amount.to_string())?;
    Ok((response.status().as_u16(), response.body_mut().read_to_string()?))
}

fn main() -> Result<()> {
    let limit: u64 = std::env::args().nth(1).context("usage: screening LIMIT [exit]")?.parse()?;
    let exits = std::env::args().nth(2).is_some();
    let port: u16 = std::env::var("PORT").map_or(Ok(8000), |port| port.parse())?;
    let server = Server::http(("127.0.0.1", port)).map_err(|error| anyhow!(error))?;
    let mut total = 0_u64;
    for mut request in server.incoming_requests() {
        let amount: Option<u64> =
            std::io::read_to_string(request.as_reader()).ok().and_then(|body| body.trim().parse().ok());
        let (status, body) = match (request.url(), amount) {
            ("/payments", Some(amount)) if amount <= limit => {
                total = total.saturating_add(amount);
                (200, json!({"approved": true}).to_string())
            }
            ("/payments", Some(amount)) if exits => {
                // Dropping the request would send a response.
                std::mem::forget(request);
                bail!("cannot handle {amount}");
            }
            ("/payments", Some(_)) => (402, json!({"approved": false}).to_string()),
            ("/transfers", Some(amount)) => transfer(amount.min(limit))?,
            ("/ping", _) => (200, json!({"pid": std::process::id()}).to_string()),
            ("/total", _) => (200, json!({"total": total}).to_string()),
            _ => (404, json!({"error": "no such route"}).to_string()),
        };
        // An error means that the client has gone.
        let _ = request.respond(Response::from_string(body).with_status_code(status));
    }
    Ok(())
}
