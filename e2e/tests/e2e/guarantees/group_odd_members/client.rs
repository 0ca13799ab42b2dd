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
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, Error, SignatureScheme, StreamOwned};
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
    let key = material["key"].as_str().context("find the certificate's key")?;
    let chain: Result<Vec<CertificateDer<'static>>, _> =
        CertificateDer::pem_slice_iter(certificate.as_bytes()).collect();
    #[expect(deprecated, reason = "the product uses ring too")]
    let mut config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyServer))
        .with_client_auth_cert(chain?, PrivateKeyDer::from_pem_slice(key.as_bytes())?)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// Accepts any server certificate.
#[derive(Debug)]
struct AcceptAnyServer;

impl ServerCertVerifier for AcceptAnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    #[expect(deprecated, reason = "the product uses ring too")]
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ring::default_provider().signature_verification_algorithms.supported_schemes()
    }
}
