//! A client for the sidecar's HTTP API, over a local socket or a port forward.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use decree_wire::document::local_api::{TOKEN_FILE, parse_token};
use http::request::Builder;
use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(crate) mod backup;
pub(crate) mod entry;
mod note;
pub(crate) mod status;
mod stream;

use entry::Entries;
use status::Status;
use stream::{ReadErrorsOnly, Transport};

/// Longer than the sidecar's own timeouts, so that its error is the one shown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_BODY_BYTES: usize = 16 << 20;

/// An error response of the sidecar.
#[derive(Debug, Deserialize)]
pub(crate) struct Problem {
    #[serde(skip)]
    pub(crate) status: u16,
    pub(crate) detail: String,
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Advice about the query parameter is for HTTP clients.
        f.write_str(self.detail.split("; use from=").next().unwrap_or_default())
    }
}

impl std::error::Error for Problem {}

/// The status code, if `error` is a response of the sidecar.
pub(crate) fn status_code(error: &anyhow::Error) -> Option<u16> {
    error.downcast_ref::<Problem>().map(|problem| problem.status)
}

type Body = UnsyncBoxBody<Bytes, io::Error>;

#[derive(Debug)]
pub(crate) struct Connection {
    sender: SendRequest<Body>,
    authorization: Option<HeaderValue>,
}

impl Connection {
    pub(crate) async fn over(stream: impl Transport + 'static) -> Result<Self> {
        // One type for sockets and port forwards, so that hyper's client is compiled once.
        let stream: Box<dyn Transport> = Box::new(stream);
        let (sender, connection) = http1::handshake(TokioIo::new(ReadErrorsOnly(stream))).await?;
        // Its errors also reach the request. It ends once the sender and the last response are dropped.
        tokio::spawn(connection);
        Ok(Self { sender, authorization: None })
    }

    pub(crate) async fn to(address: SocketAddr) -> Result<Self> {
        Self::over(timeout(STATUS_TIMEOUT, TcpStream::connect(address)).await??).await
    }

    /// Connects to a local sidecar, with the token in its configuration directory if there is one.
    pub(crate) async fn local(api: SocketAddr, config_dir: &Path) -> Result<Self> {
        let connection = Self::to(api).await?;
        let file = config_dir.join(TOKEN_FILE);
        match std::fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(connection),
            token => {
                connection.with_token(&token.with_context(|| format!("cannot read {}", file.display()))?)
            }
        }
    }

    /// Sends the token of a restricted local API with every request.
    pub(crate) fn with_token(self, token: &[u8]) -> Result<Self> {
        let token = parse_token(token).context("the local API's token is invalid")?;
        let mut value = HeaderValue::try_from(format!("Bearer {token}"))?;
        value.set_sensitive(true);
        Ok(Self { authorization: Some(value), ..self })
    }

    pub(crate) async fn status(&mut self) -> Result<Status> {
        let status = timeout(STATUS_TIMEOUT, self.json(Method::GET, "/v1/status")).await;
        status.map_err(|_| no_response(STATUS_TIMEOUT))?
    }

    /// Streams the log from `from`, or from its earliest entry.
    pub(crate) async fn entries(mut self, from: Option<u64>) -> Result<Entries> {
        let from = from.map_or("earliest".to_owned(), |position| position.to_string());
        let response = self.send(Method::GET, &format!("/v1/decisions?from={from}")).await?;
        Ok(Entries::new(response.into_body()))
    }

    pub(crate) async fn json<T: DeserializeOwned>(&mut self, method: Method, path: &str) -> Result<T> {
        let body = read(self.send(method, path).await?).await?;
        serde_json::from_slice(&body).with_context(|| format!("cannot parse the response to {path}"))
    }

    /// The metrics in OpenMetrics text. Only the health port has them.
    pub(crate) async fn metrics(&mut self) -> Result<String> {
        let body =
            timeout(STATUS_TIMEOUT, async { read(self.send(Method::GET, "/metrics").await?).await }).await;
        Ok(String::from_utf8_lossy(&body.map_err(|_| no_response(STATUS_TIMEOUT))??).into_owned())
    }

    /// Sends a request. An unsuccessful response becomes a [`Problem`].
    pub(crate) async fn send(&mut self, method: Method, path: &str) -> Result<Response<Incoming>> {
        let head =
            Request::builder().method(method).uri(path).header(header::ACCEPT, "application/x-ndjson, */*");
        let response = timeout(REQUEST_TIMEOUT, self.exchange(head, full(Vec::new()))).await;
        response.map_err(|_| no_response(REQUEST_TIMEOUT))?
    }

    /// Like [`Self::send`], with a body and without a timeout.
    async fn exchange(&mut self, head: Builder, body: Body) -> Result<Response<Incoming>> {
        let mut request = head.header(header::HOST, "localhost").body(body)?;
        if let Some(value) = &self.authorization {
            request.headers_mut().insert(header::AUTHORIZATION, value.clone());
        }
        let exchange = async {
            self.sender.ready().await?;
            self.sender.send_request(request).await
        };
        let response = exchange.await.context("the sidecar does not respond")?;
        if response.status().is_success() {
            return Ok(response);
        }
        let status = response.status().as_u16();
        let body = read(response).await?;
        let detail = serde_json::from_slice::<Problem>(&body)
            .map_or_else(|_| String::from_utf8_lossy(&body).trim().to_owned(), |problem| problem.detail);
        Err(Problem { status, detail }.into())
    }
}

fn full(bytes: Vec<u8>) -> Body {
    Full::new(Bytes::from(bytes)).map_err(io::Error::other).boxed_unsync()
}

async fn read(response: Response<Incoming>) -> Result<Bytes> {
    let body = timeout(REQUEST_TIMEOUT, Limited::new(response.into_body(), MAX_BODY_BYTES).collect()).await;
    Ok(body.map_err(|_| no_response(REQUEST_TIMEOUT))?.map_err(|error| anyhow!(error))?.to_bytes())
}

fn no_response(limit: Duration) -> anyhow::Error {
    anyhow!("the sidecar did not respond within {limit:?}")
}
