//! Forms a group of three voters and any number of learners, with the requests that the operator sends.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use decree_wire::identity;
use decree_wire::member::{Member, Role, path};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2::handshake;
use hyper::{Method, Request};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use crate::ca::CertificateAuthority;
use crate::config::{peer, pod};
use crate::rounds::MEMBERS;

const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A client of the sidecars' peer listeners.
#[derive(Debug)]
pub struct Operator {
    tls: Arc<ClientConfig>,
    /// The first one is the first leader's.
    peers: Vec<SocketAddr>,
}

impl Operator {
    pub(crate) fn new(authority: &CertificateAuthority, peers: Vec<SocketAddr>) -> Result<Self> {
        let (certificate, key) = authority.sign(&identity::Operator { cluster: peer(0).cluster })?;
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(authority.certificate.as_bytes())?)?;
        let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes())?];
        #[expect(deprecated, reason = "the product uses ring too")]
        let mut tls = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes())?)?;
        tls.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self { tls: Arc::new(tls), peers })
    }

    pub(crate) async fn form_group(&self, settings: &Value) -> Result<()> {
        let place = |n: usize| json!({"pod": pod(n), "address": self.peers[n], "zone": n.to_string()});
        let genesis = json!({"incarnation": "bench", "base": 0, "first": self.member(0).await?.id});
        self.post(0, path::INITIALIZE, &json!({"genesis": genesis, "place": place(0)})).await?;
        self.post(0, path::SETTINGS, settings).await?;
        for n in 1..self.peers.len() {
            let id = self.member(n).await?.id;
            self.post(n, path::JOIN, &json!({"genesis": genesis})).await?;
            self.change(path::LEARNER, json!({"id": id, "place": place(n)})).await?;
            if n < MEMBERS {
                self.change(path::PROMOTE, json!({"id": id})).await?;
            }
        }
        Ok(())
    }

    /// The Raft status of the member that was configured as `number`.
    pub async fn member(&self, number: usize) -> Result<Member> {
        let body = retry(async || self.send(number, Method::GET, path::MEMBER, Bytes::new()).await).await?;
        Ok(serde_json::from_slice(&body)?)
    }

    /// Asks the leader `from` to transfer its leadership, and returns once `to` leads. Both are numbers of members.
    pub async fn transfer_leadership(&self, from: usize, to: usize) -> Result<()> {
        let body = json!({"to": self.member(to).await?.id}).to_string();
        // The leader's response can time out on a busy machine, while the transfer goes on.
        let response = self.send(from, Method::POST, path::HAND_OVER, body.into()).await;
        retry(async || {
            let role = self.member(to).await?.role;
            ensure!(role == Role::Leader, "{} is a {role:?} after {response:?}", pod(to));
            Ok(())
        })
        .await
    }

    async fn post(&self, number: usize, path: &str, body: &Value) -> Result<()> {
        retry(async || self.send(number, Method::POST, path, body.to_string().into()).await.map(drop)).await
    }

    async fn change(&self, path: &str, body: Value) -> Result<()> {
        retry(async || {
            let mut body = body.clone();
            body["seen"] = json!(self.member(0).await?.membership.context("find the membership")?.at);
            self.send(0, Method::POST, path, body.to_string().into()).await.map(drop)
        })
        .await
    }

    async fn send(&self, number: usize, method: Method, path: &str, body: Bytes) -> Result<Bytes> {
        let address = self.peers[number];
        let stream = TcpStream::connect(address).await?;
        let stream = TlsConnector::from(self.tls.clone()).connect(address.ip().into(), stream).await?;
        let (mut connection, driver) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        tokio::spawn(driver);
        let request = Request::builder().method(method).uri(format!("https://{address}{path}"));
        let response = connection.send_request(request.body(Full::new(body))?).await?;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        ensure!(status.is_success(), "{path} of {} returned {status}: {body:?}", pod(number));
        Ok(body)
    }
}

async fn retry<T>(attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        match timeout(TIMEOUT, attempt()).await? {
            Err(_) if started.elapsed() < TIMEOUT => sleep(RETRY_DELAY).await,
            result => return result,
        }
    }
}
