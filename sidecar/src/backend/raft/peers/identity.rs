//! The agent's TLS identity: certificate, private key and CA bundle. It can be rotated without a restart.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use decree_wire::identity::Peer;
use rustls::pki_types::{CertificateDer, UnixTime, pem};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{CertificateError, ClientConfig, ServerConfig};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::caller::Caller;
use super::rejection::{Reason, Refusal};
pub use super::trust::Scope;
use super::trust::{Side, Trust, name};
use super::validity::Validity;
use super::verifier::Verifier;

/// Watches the current identity, whether loaded from files or issued by the operator. `None` until there is
/// one.
pub type Identities = watch::Receiver<Option<Arc<Identity>>>;

/// The PEM-encoded parts of an identity.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Material {
    /// The CA bundle for verifying peers. During a rotation it holds both the old and the new CA.
    pub authorities: String,
    /// This agent's certificate, followed by any intermediates.
    pub certificate: String,
    /// The private key. Omitted from `Debug` output.
    pub key: String,
}

impl fmt::Debug for Material {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Material").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// Invalid identity material.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The named part is not valid PEM of the expected type.
    #[error("cannot parse the {0}: {1}")]
    Pem(&'static str, #[source] pem::Error),
    /// The CA bundle contains no usable certificate.
    #[error("invalid CA bundle: {0}")]
    Authorities(#[source] rustls::server::VerifierBuilderError),
    /// The key type is unsupported, or the key does not match the certificate.
    #[error("invalid certificate or private key: {0}")]
    Key(#[source] rustls::Error),
    /// The certificate was issued to a different subject.
    #[error(
        "the certificate identifies {found}, not pod {pod} of engine {namespace}/{engine} in cluster {cluster}"
    )]
    Another {
        /// The subject in the certificate.
        found: String,
        /// The expected pod.
        pod: String,
        /// The expected namespace.
        namespace: String,
        /// The expected engine.
        engine: String,
        /// The expected cluster.
        cluster: String,
    },
}

/// A certificate and key, with the trust settings for verifying peers.
#[derive(Debug)]
pub struct Identity {
    subject: Peer,
    chain: Vec<CertificateDer<'static>>,
    key: Arc<SingleCertAndKey>,
    trust: Arc<Trust>,
}

impl Identity {
    /// Parses the identity of `pod`. It will accept peers within `scope`.
    ///
    /// # Errors
    /// Fails if the material is malformed, inconsistent or issued to another subject. Expiry is left for
    /// peers to check.
    pub fn read(material: &Material, scope: Scope, pod: &str) -> Result<Self, Error> {
        let invalid = |part| move |error| Error::Pem(part, error);
        let roots = decree_tls::roots(Some(&material.authorities)).map_err(invalid("CA bundle"))?;
        let chain = decree_tls::certificates(&material.certificate).map_err(invalid("certificate"))?;
        let key = decree_tls::private_key(&material.key).map_err(invalid("private key"))?;
        let found = chain.first().and_then(name);
        let is_expected = |peer: &Peer| {
            peer.pod == pod
                && (&peer.cluster, &peer.namespace, &peer.engine)
                    == (&scope.cluster, &scope.namespace, &scope.engine)
        };
        let subject = match found {
            Some(Caller::Peer(peer)) if is_expected(&peer) => peer,
            other => {
                let Scope { cluster, namespace, engine, .. } = scope;
                let found = other.map_or_else(|| "no agent".into(), |other| other.to_string());
                return Err(Error::Another { found, pod: pod.into(), namespace, engine, cluster });
            }
        };
        let provider = decree_tls::provider();
        let key = CertifiedKey::from_der(chain.clone(), key, &provider).map_err(Error::Key)?;
        let trust = Trust::new(scope, roots, provider).map_err(Error::Authorities)?;
        Ok(Self { subject, chain, key: Arc::new(SingleCertAndKey::from(key)), trust: Arc::new(trust) })
    }

    /// The subject of this agent's certificate.
    pub fn subject(&self) -> &Peer {
        &self.subject
    }

    /// Checks whether peers with the same CA bundle would accept this certificate at `now`.
    ///
    /// # Errors
    /// Returns the reason they would reject it.
    pub fn verify(&self, now: SystemTime) -> Result<(), Refusal> {
        let now = UnixTime::since_unix_epoch(now.duration_since(UNIX_EPOCH).unwrap_or_default());
        let Some((leaf, intermediates)) = self.chain.split_first() else {
            let message = "the certificate chain is empty".to_owned();
            return Err(Refusal { reason: Reason::NoCertificate, claimed: None, message });
        };
        self.trust.check(Side::Server, leaf, intermediates, now).map(drop).map_err(|(rejection, _)| rejection)
    }

    /// The period in which the certificate and its intermediates are valid. Peers do not check that of the CA.
    pub(crate) fn validity(&self) -> Option<Validity> {
        Some(Validity {
            not_before: self.nearest_valid(Duration::ZERO)?,
            not_after: self.nearest_valid(Duration::MAX)?,
        })
    }

    /// The valid time that is nearest to `since_epoch`, in milliseconds. webpki reveals a certificate's period only in its
    /// errors, for one certificate at a time.
    fn nearest_valid(&self, since_epoch: Duration) -> Option<i64> {
        let (leaf, intermediates) = self.chain.split_first()?;
        let mut time = UnixTime::since_unix_epoch(since_epoch);
        for _ in &self.chain {
            let checked = self.trust.check(Side::Server, leaf, intermediates, time);
            let Err((_, rustls::Error::InvalidCertificate(error))) = checked else { break };
            time = match error {
                CertificateError::NotValidYetContext { not_before, .. } => not_before,
                CertificateError::ExpiredContext { not_after, .. } => not_after,
                _ => break,
            };
        }
        i64::try_from(time.as_secs()).ok()?.checked_mul(1000)
    }

    pub(super) fn trust(&self) -> &Arc<Trust> {
        &self.trust
    }

    /// Builds the TLS configuration for one inbound connection. Session resumption is disabled because it
    /// skips certificate verification.
    pub(super) fn server(&self) -> Result<(ServerConfig, Arc<Verifier>), rustls::Error> {
        let verifier = Arc::new(Verifier::new(self.trust.clone()));
        let mut config = ServerConfig::builder_with_provider(self.trust.provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(self.key.clone());
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok((config, verifier))
    }

    /// Builds the TLS configuration for one outbound connection.
    pub(super) fn client(&self) -> Result<(ClientConfig, Arc<Verifier>), rustls::Error> {
        let verifier = Arc::new(Verifier::new(self.trust.clone()));
        Ok((decree_tls::peer_client(verifier.clone(), self.key.clone()), verifier))
    }
}
