//! The rustls client configurations of the operator, the sidecar and their Kafka and Pulsar clients, and a
//! connector for egress proxies.

use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WantsClientCert};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

mod no_proxy;
mod proxy;
mod trusted;
mod unverified;

pub use proxy::ProxyConnector;
pub use trusted::trusting;
pub use unverified::unverified;

/// The cryptography provider. It does not depend on a process-wide default being installed.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, which SECURITY.md states")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Parses every certificate in a PEM text. The error never quotes the text, which may also hold a key.
pub fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, pem::Error> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().map_err(redact)
}

/// Parses the first private key in a PEM text. The error never quotes the text, so it is safe to log.
pub fn private_key(pem: &str) -> Result<PrivateKeyDer<'static>, pem::Error> {
    PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(redact)
}

/// Removes the line that a parse error quotes. If the PEM text has lost its line breaks, that line is all of it.
fn redact(error: pem::Error) -> pem::Error {
    match error {
        pem::Error::MissingSectionEnd { .. } => pem::Error::MissingSectionEnd { end_marker: Vec::new() },
        pem::Error::IllegalSectionStart { .. } => pem::Error::IllegalSectionStart { line: Vec::new() },
        other => other,
    }
}

/// Loads a PEM CA bundle, or else the system's, which blocks.
pub fn bundle(ca: Option<&str>) -> Result<Vec<CertificateDer<'static>>, pem::Error> {
    ca.map_or_else(|| Ok(rustls_native_certs::load_native_certs().certs), certificates)
}

/// Like [`bundle`]. Skips unusable certificates, so it may be empty.
pub fn roots(ca: Option<&str>) -> Result<RootCertStore, pem::Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(bundle(ca)?);
    Ok(roots)
}

/// Starts a configuration that verifies the server's certificate chain and host name.
pub fn builder(roots: RootCertStore) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    builder.expect("ring supports the default protocol versions").with_root_certificates(roots)
}

/// Mutual TLS to a sidecar's peer listener. Resumption is disabled because it skips `verifier`.
pub fn peer_client(verifier: Arc<dyn ServerCertVerifier>, key: Arc<SingleCertAndKey>) -> ClientConfig {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("ring supports TLS 1.3")
        .dangerous() // Required for a custom verifier. Pods have no host name to verify.
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(key);
    config.alpn_protocols = vec![b"h2".to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &str = "c2VjcmV0IGtleSBtYXRlcmlhbA==";

    fn key_pem(line_break: &str) -> String {
        ["-----BEGIN PRIVATE KEY-----", BODY, "-----END PRIVATE KEY-----", ""].join(line_break)
    }

    #[test]
    fn a_well_formed_private_key_is_parsed() {
        assert_eq!(private_key(&key_pem("\n")).unwrap().secret_der(), b"secret key material");
    }

    #[test]
    fn a_parse_error_does_not_quote_a_key_on_one_line() {
        // The parser's errors print the line as a list of byte values.
        let bytes = format!("{:?}", BODY.as_bytes());
        let quotes_key = |error: pem::Error| {
            let text = format!("{error} {error:?}");
            text.contains(BODY) || text.contains(bytes.trim_matches(['[', ']']))
        };
        for pem in ["", " ", "\\n"].map(key_pem) {
            assert!(quotes_key(PrivateKeyDer::from_pem_slice(pem.as_bytes()).unwrap_err()), "{pem}");
            assert!(!quotes_key(private_key(&pem).unwrap_err()), "{pem}");
            assert!(!quotes_key(certificates(&pem).unwrap_err()), "{pem}");
        }
    }
}
