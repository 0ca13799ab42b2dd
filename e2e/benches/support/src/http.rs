//! A keep-alive HTTP/1.1 connection to a sidecar, with one request at a time.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::HOST;
use hyper::http::request::Builder;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const BARRIER_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// A persistent connection.
#[derive(Debug)]
pub struct HttpConnection {
    connection: SendRequest<Full<Bytes>>,
}

impl HttpConnection {
    pub async fn connect(to: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(to).await.with_context(|| format!("connect to {to}"))?;
        stream.set_nodelay(true)?;
        let (connection, driver) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(driver);
        Ok(Self { connection })
    }

    pub async fn get(&mut self, path: &str) -> Result<u16> {
        self.send(hyper::Request::get(path).header(HOST, "bench").body(Full::default())?).await
    }

    /// Proposes a command and waits until it is ordered and durable.
    pub async fn propose(&mut self, id: &str, payload: Bytes) -> Result<u16> {
        self.send(proposal(id, payload)?).await
    }

    /// Waits until the sidecar has applied every committed command. The lag in its status could be out of date.
    pub(crate) async fn barrier(&mut self) -> Result<()> {
        let deadline = Instant::now() + BARRIER_TIMEOUT;
        loop {
            let request =
                hyper::Request::post("/v1/barrier").header(HOST, "bench").header("prefer", "wait=10");
            let status = self.send(request.body(Full::default())?).await?;
            if status == 204 {
                return Ok(());
            }
            ensure!(status >= 500 && Instant::now() < deadline, "a barrier returned status {status}");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    pub async fn send(&mut self, request: hyper::Request<Full<Bytes>>) -> Result<u16> {
        let exchange = async {
            let response = self.open(request).await?;
            let status = response.status().as_u16();
            response.into_body().collect().await?;
            anyhow::Ok(status)
        };
        tokio::time::timeout(REQUEST_TIMEOUT, exchange).await.context("request timed out")?
    }

    /// Returns at the response's headers. The caller sets the timeout.
    pub async fn open(&mut self, request: hyper::Request<Full<Bytes>>) -> Result<hyper::Response<Incoming>> {
        self.connection.ready().await?;
        Ok(self.connection.send_request(request).await?)
    }
}

pub(crate) fn proposal(id: &str, payload: Bytes) -> Result<hyper::Request<Full<Bytes>>> {
    let request = hyper::Request::post("/v1/commands")
        .header(HOST, "bench")
        .header("ce-id", id)
        .header("prefer", "respond-async")
        .header("content-type", "application/octet-stream")
        .body(Full::new(payload))?;
    Ok(request)
}

pub fn with_json(request: Builder, body: Bytes) -> Result<hyper::Request<Full<Bytes>>> {
    Ok(request.header(HOST, "bench").header("content-type", "application/json").body(body.into())?)
}

/// A JSON string of this size.
pub fn json_payload(bytes: usize) -> Bytes {
    format!("\"{}\"", "x".repeat(bytes - 2)).into()
}
