//! Requests a certificate from the operator. The private key is generated locally and never sent. The pod's
//! service account token authenticates the request.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decree_wire::issuance::{Issued, PATH, Request};
use http::header;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

use super::error_chain;
use super::identity::Material;
use crate::util::task;

/// Timeout for one request, including the operator's calls to the API server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum response size. Ample for a few PEM certificates.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Minimum and maximum renewal interval, whatever the operator requests.
pub(super) const RENEWAL_BOUNDS: (Duration, Duration) =
    (Duration::from_secs(10), Duration::from_secs(24 * 3600));

/// The operator's certificate endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issuer {
    /// `host:port`. The server certificate must be valid for that host.
    pub address: String,
    /// PEM CA bundle for verifying the server certificate.
    pub authorities: String,
}

/// A failed certificate request.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The pod's token could not be read.
    #[error("cannot read the pod's token at {0}: {1}")]
    Token(String, #[source] std::io::Error),
    /// Generating the key or the signing request failed.
    #[error("cannot create a certificate signing request: {0}")]
    Request(String),
    /// The operator is unreachable, failed TLS verification or sent an invalid response.
    #[error("cannot get a certificate from the operator at {0}: {1}")]
    Unreachable(String, String),
    /// The operator rejected the request.
    #[error("the operator at {address} rejected the certificate request with {status}: {text}")]
    Refused {
        /// The operator's address.
        address: String,
        /// The HTTP status.
        status: u16,
        /// The start of the response body.
        text: String,
    },
}

/// Requests a certificate. Returns it with the delay until it should be renewed.
///
/// # Errors
/// See [`Error`]. All errors may be transient.
pub async fn issue(issuer: &Issuer, token: &Path) -> Result<(Material, Duration), Error> {
    let contents = tokio::fs::read_to_string(token).await;
    let token = contents.map_err(|error| Error::Token(token.display().to_string(), error))?;
    let failed = |error: &dyn std::error::Error| Error::Request(error_chain(error));
    // The CA's curve. The library's default, P-384, makes every handshake many times slower.
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| failed(&error))?;
    let csr = CertificateParams::default().serialize_request(&key).map_err(|error| failed(&error))?;
    let signing_request = csr.pem().map_err(|error| failed(&error))?;
    let body = serde_json::to_vec(&Request { signing_request }).map_err(|error| failed(&error))?;
    let response = timeout(REQUEST_TIMEOUT, post_signing_request(issuer, token.trim(), body.into())).await;
    let (status, body) = response
        .unwrap_or_else(|_| Err(format!("no response within {REQUEST_TIMEOUT:?}")))
        .map_err(|reason| Error::Unreachable(issuer.address.clone(), reason))?;
    if status != 200 {
        let text = String::from_utf8_lossy(&body).chars().take(500).collect();
        return Err(Error::Refused { address: issuer.address.clone(), status, text });
    }
    let Issued { certificate, authorities, renew_after_seconds } = serde_json::from_slice(&body)
        .map_err(|error| Error::Unreachable(issuer.address.clone(), error.to_string()))?;
    let renew_after = Duration::from_secs(renew_after_seconds).clamp(RENEWAL_BOUNDS.0, RENEWAL_BOUNDS.1);
    Ok((Material { authorities, certificate, key: key.serialize_pem() }, renew_after))
}

async fn post_signing_request(issuer: &Issuer, token: &str, body: Bytes) -> Result<(u16, Bytes), String> {
    let host = issuer.address.rsplit_once(':').map_or(issuer.address.as_str(), |(host, _)| host);
    let name = ServerName::try_from(host.to_owned()).map_err(|error| error.to_string())?;
    let roots = decree_tls::roots(Some(&issuer.authorities)).map_err(|error| error.to_string())?;
    let config = decree_tls::builder(roots).with_no_client_auth();
    let stream = TcpStream::connect(&issuer.address).await.map_err(|error| error.to_string())?;
    let stream =
        TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|e| error_chain(&e))?;
    let (mut sender, driver) =
        http1::Builder::new().handshake(TokioIo::new(stream)).await.map_err(|e| error_chain(&e))?;
    // A connection error also fails the request, so it can be dropped here.
    let _driver = AbortOnDropHandle::new(task::spawn(async move { drop(driver.await) }));
    let request = http::Request::post(PATH)
        .header(header::HOST, host)
        .header(header::AUTHORIZATION, format!("Bearer {token}"))
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::new(body))
        .map_err(|error| error.to_string())?;
    let response = sender.send_request(request).await.map_err(|error| error_chain(&error))?;
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES)
        .collect()
        .await
        .map_err(|error| error_chain(&*error))?;
    Ok((status, body.to_bytes()))
}
