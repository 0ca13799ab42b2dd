//! A TLS client configuration that skips server certificate verification.

use std::sync::Arc;

use decree_sidecar::backend::raft::peers::identity::Material;
use rustls::ClientConfig;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

/// An HTTP/2 configuration that presents the certificate in `material`, if any.
pub(crate) fn config(material: Option<&Material>) -> ClientConfig {
    let mut config = decree_tls::unverified().unwrap();
    if let Some(material) = material {
        let chain = decree_tls::certificates(&material.certificate).unwrap();
        let key = decree_tls::private_key(&material.key).unwrap();
        let key = CertifiedKey::from_der(chain, key, &decree_tls::provider()).unwrap();
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(key));
    }
    config.alpn_protocols = vec![b"h2".to_vec()];
    config
}
