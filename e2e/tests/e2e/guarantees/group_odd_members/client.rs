//! A TLS client that connects to the peer port with a pod's certificate and does not verify the server.

use std::fs;
use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use decree_e2e::Namespace;
use decree_e2e::fixtures::agents::Agent;
use decree_wire::pod::{CONTAINER, path, port};
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use serde_json::Value;

/// Time allowed for a member to accept or reject the connection.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct PeerClient {
    /// The pod that the certificate was issued to.
    pub(super) pod: String,
    /// Issue time in Unix seconds, by that pod's clock.
    pub(super) issued_at: u64,
    config: Arc<ClientConfig>,
}

impl PeerClient {
    /// Reads a sidecar's certificate and key through `/proc`, because no other container mounts that volume.
    pub(super) fn with_key_of(namespace: &Namespace, agent: &Agent) -> Result<Self> {
        let pod = agent.pod.clone();
        let sidecar = namespace.cluster().container_process(&namespace.get_json("pod", &pod)?, CONTAINER)?;
        let file = format!("/proc/{}/root{}/issued.json", sidecar.id(), path::IDENTITY);
        let text = fs::read_to_string(&file).with_context(|| format!("read {file}"))?;
        let issued: Value = serde_json::from_str(&text).with_context(|| format!("parse {file}"))?;
        let issued_at = issued["issuedAt"].as_u64().context("find when a certificate was issued")?;
        Ok(Self { pod, issued_at, config: Arc::new(config(&issued["material"])?) })
    }

    /// Whether the member accepts the connection, in which case it sends the first HTTP/2 frame.
    pub(super) fn is_accepted(&self, member: &Agent) -> Result<bool> {
        let stream =
            TcpStream::connect((member.address.as_str(), port::PEERS)).context("connect to a member")?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let name = ServerName::from(stream.peer_addr()?.ip());
        let connection = ClientConnection::new(self.config.clone(), name)?;
        match StreamOwned::new(connection, stream).read(&mut [0; 64]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(error).context("wait for a member"),
            read => Ok(read.is_ok_and(|bytes| bytes > 0)),
        }
    }
}

fn config(material: &Value) -> Result<ClientConfig> {
    let certificate = material["certificate"].as_str().context("find the certificate")?;
    let key = decree_tls::private_key(material["key"].as_str().context("find the certificate's key")?)?;
    let key = CertifiedKey::from_der(decree_tls::certificates(certificate)?, key, &decree_tls::provider())?;
    let mut config = decree_tls::unverified()?;
    config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(key));
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}
