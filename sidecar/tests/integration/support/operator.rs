//! A client that calls the sidecars' peer port as the operator does.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::backend::raft::peers::identity::Material;
use decree_wire::member::{self, path};
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ClientConfig;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;

use super::insecure_client;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Opens a new connection for each request.
pub(crate) struct Operator {
    runtime: Runtime,
    config: Arc<ClientConfig>,
}

/// A response's status and body.
#[derive(Debug)]
pub(crate) struct Response(pub(crate) u16, pub(crate) String);

impl Response {
    pub(crate) fn read<T: DeserializeOwned>(&self) -> T {
        assert_eq!(self.0, 200, "{self:?}");
        serde_json::from_str(&self.1).unwrap()
    }
}

impl Operator {
    /// Creates a client that presents the certificate in `material`.
    pub(crate) fn new(material: &Material) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Self { runtime, config: Arc::new(insecure_client::config(Some(material))) }
    }

    /// The state that a member reports, if it responds.
    pub(crate) fn member(&self, at: SocketAddr) -> Option<member::Member> {
        let response = self.get(at, path::MEMBER);
        (response.0 == 200).then(|| response.read())
    }

    pub(crate) fn get(&self, at: SocketAddr, path: &str) -> Response {
        self.send(at, "GET", path, Bytes::new())
    }

    pub(crate) fn post(&self, at: SocketAddr, path: &str, body: &impl Serialize) -> Response {
        self.post_bytes(at, path, serde_json::to_vec(body).unwrap())
    }

    pub(crate) fn post_bytes(&self, at: SocketAddr, path: &str, body: Vec<u8>) -> Response {
        self.send(at, "POST", path, body.into())
    }

    /// The status is 0 if there is no response.
    fn send(&self, at: SocketAddr, method: &str, path: &str, body: Bytes) -> Response {
        let request = Request::builder().method(method).uri(format!("https://sidecar{path}"));
        let request = request.body(Full::new(body)).unwrap();
        let sent = async { tokio::time::timeout(REQUEST_TIMEOUT, exchange(&self.config, at, request)).await };
        let failed = |error: Box<dyn std::error::Error>| Response(0, error.to_string());
        self.runtime.block_on(sent).unwrap_or_else(|elapsed| Err(elapsed.into())).unwrap_or_else(failed)
    }
}

async fn exchange(
    config: &Arc<ClientConfig>,
    at: SocketAddr,
    request: Request<Full<Bytes>>,
) -> Result<Response, Box<dyn std::error::Error>> {
    let stream = TcpStream::connect(at).await?;
    let name = "peer.decree.invalid".try_into()?;
    let stream = tokio_rustls::TlsConnector::from(config.clone()).connect(name, stream).await?;
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    let driver = tokio::spawn(connection);
    let response = sender.send_request(request).await?;
    let status = response.status().as_u16();
    let body = response.into_body().collect().await?.to_bytes();
    driver.abort();
    Ok(Response(status, String::from_utf8_lossy(&body).into_owned()))
}
