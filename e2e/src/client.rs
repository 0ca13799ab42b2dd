//! HTTP client that behaves like a typical application: it uses timeouts and retries with the same
//! idempotency key.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use ureq::http;

use crate::client::history::ClientResult;

pub mod history;

/// Timeout per attempt. A deleted pod never responds.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Environment variable with the address of the in-cluster proxy, for processes outside the cluster.
pub const TUNNEL_VARIABLE: &str = "DECREE_DOOR";

static TUNNEL: OnceLock<Option<ureq::Proxy>> = OnceLock::new();

/// Routes all clients that this process creates from now on through a proxy.
pub(crate) fn use_proxy(address: &str) -> Result<()> {
    let proxy = ureq::Proxy::new(address).with_context(|| format!("read {address} as a proxy"))?;
    ensure!(TUNNEL.set(Some(proxy)).is_ok(), "the cluster proxy is already configured");
    Ok(())
}

/// Creates an HTTP agent. It uses the tunnel if there is one, except for loopback addresses.
pub fn http(base: &str, timeout: Duration) -> ureq::Agent {
    let tunnel = TUNNEL.get_or_init(|| ureq::Proxy::new(&std::env::var(TUNNEL_VARIABLE).ok()?).ok());
    let proxy = if base.starts_with("http://127.0.0.1:") { None } else { tunnel.clone() };
    let config = ureq::Agent::config_builder().timeout_global(Some(timeout)).http_status_as_error(false);
    config.proxy(proxy).build().new_agent()
}

/// HTTP client for one base address.
#[derive(Debug, Clone)]
pub struct Client {
    http: ureq::Agent,
    base: String,
}

/// A request that can be retried unchanged.
#[derive(Debug, Clone, Default)]
pub struct Request {
    pub method: &'static str,
    pub path: String,
    /// The `Idempotency-Key` header, which makes retries safe.
    pub id: Option<String>,
    pub headers: Vec<(&'static str, String)>,
    pub body: String,
}

/// An HTTP response.
#[derive(Debug, Clone)]
pub struct Reply {
    pub status: u16,
    pub headers: http::HeaderMap,
    pub body: String,
}

/// Result of a request after retries.
#[derive(Debug)]
pub struct Outcome {
    /// The response or error of the last attempt.
    pub last: Result<Reply>,
    pub attempts: usize,
}

impl Client {
    /// `base` is `http://address:port`.
    pub fn new(base: impl Into<String>) -> Self {
        Self::with_timeout(base, ATTEMPT_TIMEOUT)
    }

    /// Creates a client with a custom timeout per attempt.
    pub fn with_timeout(base: impl Into<String>, timeout: Duration) -> Self {
        let base = base.into();
        Self { http: http(&base, timeout), base }
    }

    /// Sends a request once.
    pub fn send(&self, request: &Request) -> Result<Reply> {
        let mut builder =
            http::Request::builder().method(request.method).uri(format!("{}{}", self.base, request.path));
        for (name, value) in &request.headers {
            builder = builder.header(*name, value);
        }
        if let Some(id) = &request.id {
            builder = builder.header("idempotency-key", id);
        }
        let what = || format!("{} {}{}", request.method, self.base, request.path);
        let mut response = if request.body.is_empty() {
            self.http.run(builder.body(()).with_context(what)?)
        } else {
            self.http.run(builder.body(request.body.as_str()).with_context(what)?)
        }
        .with_context(what)?;
        let body = response.body_mut().with_config().limit(64 << 20).read_to_string().with_context(what)?;
        Ok(Reply { status: response.status().as_u16(), headers: response.headers().clone(), body })
    }

    /// Retries a request until it gets a final response or `timeout` elapses.
    pub fn send_with_retries(&self, request: &Request, timeout: Duration) -> Outcome {
        let start = Instant::now();
        let mut attempts = 0;
        loop {
            attempts += 1;
            let last = self.send(request);
            let is_final = last.as_ref().is_ok_and(Reply::is_final);
            if is_final || start.elapsed() >= timeout {
                return Outcome { last, attempts };
            }
            std::thread::sleep(RETRY_DELAY);
        }
    }

    /// Like [`Self::send_with_retries`], but fails unless the request is acknowledged.
    pub fn send_acknowledged(&self, request: &Request, timeout: Duration) -> Result<Reply> {
        let outcome = self.send_with_retries(request, timeout);
        ensure!(outcome.result() == ClientResult::Acknowledged, "{request:?} got {:?}", outcome.last);
        outcome.last
    }

    /// Gets JSON. Any status other than 200 is an error.
    pub fn get_json(&self, path: &str) -> Result<Value> {
        self.send(&Request { method: "GET", path: path.to_owned(), ..Request::default() })?.json()
    }
}

impl Request {
    /// A `POST` with `token` as both its body and its idempotency key.
    pub fn post_token(path: &str, token: &str) -> Self {
        Self {
            method: "POST",
            path: path.into(),
            id: Some(token.into()),
            body: token.into(),
            ..Self::default()
        }
    }
}

impl Reply {
    /// Whether repeating the request would be pointless.
    fn is_final(&self) -> bool {
        !matches!(self.status, 429 | 502 | 503 | 504)
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The command's position in the log.
    pub fn position(&self) -> Result<u64> {
        let position = self.header("decree-position").and_then(|text| text.parse().ok());
        position.with_context(|| format!("find the position in {self:?}"))
    }

    /// The body of a 200 as JSON.
    pub fn json(&self) -> Result<Value> {
        ensure!(self.status == 200, "status {}: {}", self.status, self.body);
        serde_json::from_str(&self.body).with_context(|| format!("parse {:?}", self.body))
    }
}

impl Outcome {
    /// What the client can conclude. A retryable response does not reveal whether an earlier attempt took
    /// effect.
    pub fn result(&self) -> ClientResult {
        match &self.last {
            Ok(reply) if reply.status < 400 => ClientResult::Acknowledged,
            Ok(reply) if reply.is_final() && reply.status < 500 && reply.status != 410 => {
                ClientResult::Refused
            }
            Ok(_) | Err(_) => ClientResult::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Serves these status codes in order, and reports the idempotency keys that it receives.
    fn server(statuses: &'static [u16]) -> (Client, mpsc::Receiver<String>) {
        let server = tiny_http::Server::http("127.0.0.1:0").unwrap();
        let client = Client::new(format!("http://{}", server.server_addr().to_ip().unwrap()));
        let (seen, ids) = mpsc::channel();
        std::thread::spawn(move || {
            for status in statuses {
                let request = server.recv().unwrap();
                let id = request.headers().iter().find(|header| header.field.equiv("idempotency-key"));
                seen.send(id.map(|header| header.value.to_string()).unwrap_or_default()).unwrap();
                request.respond(tiny_http::Response::from_string("x").with_status_code(*status)).unwrap();
            }
        });
        (client, ids)
    }

    #[test]
    fn retryable_statuses_are_retried_with_the_same_idempotency_key() {
        for method in ["POST", "DELETE"] {
            let (client, ids) = server(&[503, 504, 429, 200]);
            let request = Request { method, path: "/".into(), id: Some("a".into()), ..Request::default() };
            let outcome = client.send_with_retries(&request, Duration::from_secs(30));
            assert_eq!((outcome.result(), outcome.attempts), (ClientResult::Acknowledged, 4));
            assert_eq!(ids.iter().collect::<Vec<_>>(), ["a"; 4]);
        }
    }

    #[test]
    fn a_404_is_a_refusal_and_a_503_or_connection_error_has_an_unknown_result() {
        let request = Request { method: "PUT", path: "/".into(), body: "b".into(), ..Request::default() };
        let (client, _ids) = server(&[404]);
        assert_eq!(client.send_with_retries(&request, Duration::ZERO).result(), ClientResult::Refused);
        let (client, _ids) = server(&[503]);
        assert_eq!(client.send_with_retries(&request, Duration::ZERO).result(), ClientResult::Unknown);
        let unreachable = Client::new("http://127.0.0.1:1");
        assert_eq!(unreachable.send_with_retries(&request, Duration::ZERO).result(), ClientResult::Unknown);
    }
}
