//! TLS configuration for calls to sidecars. The server's certificate must be signed by the peer CA and
//! identify exactly the intended pod.

use std::sync::Arc;

use decree_wire::identity::{Operator, Peer};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime, pem};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error as TlsError, RootCertStore, SignatureScheme,
};

use crate::pki::ca::Material;

/// Why the TLS client configuration could not be built.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The certificates or the key are not valid PEM.
    #[error("parse the peer CA material: {0}")]
    Unreadable(#[from] pem::Error),
    /// The certificate is not an operator certificate.
    #[error("the operator's certificate does not name a cluster")]
    Nameless,
    /// rustls rejected the material, for example because the key does not match the certificate.
    #[error("load the operator's certificate: {0}")]
    Unusable(#[from] TlsError),
}

/// Builds the configuration for one connection. `peer_in` maps the cluster UID to the expected peer identity.
///
/// # Errors
/// If the certificates or the key are invalid.
pub(super) fn client(
    material: &Material,
    peer_in: impl FnOnce(String) -> Peer,
) -> Result<ClientConfig, Error> {
    let provider = decree_tls::provider();
    let chain = decree_tls::certificates(&material.certificate)?;
    let Operator { cluster } = chain.first().and_then(operator).ok_or(Error::Nameless)?;
    let roots = decree_tls::roots(Some(&material.ca_bundle()))?;
    let key = decree_tls::private_key(&material.key)?;
    let key = CertifiedKey::from_der(chain, key, &provider)?;
    let verifier = Verifier { roots, expected: peer_in(cluster), provider };
    Ok(decree_tls::peer_client(Arc::new(verifier), Arc::new(key.into())))
}

fn operator(certificate: &CertificateDer<'static>) -> Option<Operator> {
    let certificate = webpki::EndEntityCert::try_from(certificate).ok()?;
    certificate.valid_uri_names().find_map(|name| name.parse().ok())
}

#[derive(Debug)]
struct Verifier {
    roots: RootCertStore,
    expected: Peer,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms)?;
        let wrong_peer = || TlsError::InvalidCertificate(CertificateError::ApplicationVerificationFailure);
        let certificate = webpki::EndEntityCert::try_from(end_entity).map_err(|_| wrong_peer())?;
        let mut names = certificate.valid_uri_names().filter_map(|name| name.parse::<Peer>().ok());
        match (names.next(), names.next()) {
            (Some(peer), None) if peer == self.expected => Ok(ServerCertVerified::assertion()),
            _ => Err(wrong_peer()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls12_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
