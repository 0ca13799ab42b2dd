//! Builds a rustls configuration from the connection's PEM settings.

use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use crate::connection::Tls;

/// Returns the configuration, or what is wrong with the settings. Blocks if it must read the system's CA bundle.
pub(crate) fn config(tls: &Tls) -> Result<ClientConfig, String> {
    let authorities = match &tls.ca {
        Some(pem) => certificates(pem, "CA bundle")?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities);
    if roots.is_empty() {
        return Err("the CA bundle has no valid certificate".into());
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots);
    Ok(match &tls.client {
        None => builder.with_no_client_auth(),
        Some(client) => {
            // The parse error is dropped because it can quote the key.
            let key = PrivateKeyDer::from_pem_slice(client.key.as_bytes())
                .map_err(|_| "the client key is not an unencrypted PEM key")?;
            builder
                .with_client_auth_cert(certificates(&client.certificate, "client certificate")?, key)
                .map_err(|error| format!("client certificate: {error}"))?
        }
    })
}

fn certificates(pem: &str, what: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let parsed: Result<_, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    parsed.map_err(|error| format!("{what}: {error}"))
}
