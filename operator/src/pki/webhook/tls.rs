//! Builds the webhook's rustls server configuration.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::pem;

use crate::pki::ca::Material;

/// The reason a certificate cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The certificate or key is not valid PEM.
    #[error("cannot parse the webhook's certificate")]
    Unreadable(#[from] pem::Error),
    /// rustls rejected the certificate, for example because the key does not match.
    #[error("cannot serve the webhook's certificate")]
    Unusable(#[from] rustls::Error),
}

/// Builds a server configuration for the leaf certificate of `material`.
///
/// # Errors
/// Fails if the certificate or key cannot be parsed, or they do not match.
pub fn server(material: &Material) -> Result<Arc<ServerConfig>, Error> {
    let chain = decree_tls::certificates(&material.certificate)?;
    let key = decree_tls::private_key(&material.key)?;
    let mut config = ServerConfig::builder_with_provider(decree_tls::provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}
