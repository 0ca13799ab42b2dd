//! The agent's TLS identity: certificate, private key and CA bundle. It can be rotated without a restart.

use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use decree_wire::identity::Peer;
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::caller::Caller;
use super::rejection::{Reason, Refusal};
pub use super::trust::Scope;
use super::trust::{Side, Trust, name};
use super::verifier::Verifier;

const H2: &[u8] = b"h2";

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
    own: Peer,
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
        let provider = Arc::new(ring::default_provider());
        let certificates = |what, text: &String| {
            let read: Result<Vec<CertificateDer<'static>>, _> =
                CertificateDer::pem_slice_iter(text.as_bytes()).collect();
            read.map_err(|error| Error::Pem(what, error))
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates("CA bundle", &material.authorities)?);
        let chain = certificates("certificate", &material.certificate)?;
        let key = PrivateKeyDer::from_pem_slice(material.key.as_bytes())
            .map_err(|error| Error::Pem("private key", error))?;
        let found = chain.first().and_then(name);
        let of_scope = |peer: &Peer| {
            peer.pod == pod
                && (&peer.cluster, &peer.namespace, &peer.engine)
                    == (&scope.cluster, &scope.namespace, &scope.engine)
        };
        let own = match found {
            Some(Caller::Peer(peer)) if of_scope(&peer) => peer,
            other => {
                let Scope { cluster, namespace, engine, .. } = scope;
                let found = other.map_or_else(|| "no agent".into(), |other| other.to_string());
                return Err(Error::Another { found, pod: pod.into(), namespace, engine, cluster });
            }
        };
        let key = CertifiedKey::from_der(chain.clone(), key, &provider).map_err(Error::Key)?;
        let trust = Trust::new(scope, roots, provider).map_err(Error::Authorities)?;
        Ok(Self { own, chain, key: Arc::new(SingleCertAndKey::from(key)), trust: Arc::new(trust) })
    }

    /// The subject of this agent's certificate.
    #[must_use]
    pub fn own(&self) -> &Peer {
        &self.own
    }

    /// Checks whether peers with the same CA bundle would accept this certificate at `now`.
    ///
    /// # Errors
    /// Returns the reason they would reject it.
    pub fn vouched(&self, now: SystemTime) -> Result<(), Refusal> {
        let now = UnixTime::since_unix_epoch(now.duration_since(UNIX_EPOCH).unwrap_or_default());
        let Some((own, intermediates)) = self.chain.split_first() else {
            let message = "the certificate chain is empty".to_owned();
            return Err(Refusal { reason: Reason::NoCertificate, claimed: None, message });
        };
        self.trust.check(Side::Server, own, intermediates, now).map(drop).map_err(|(refusal, _)| refusal)
    }

    pub(super) fn trust(&self) -> &Arc<Trust> {
        &self.trust
    }

    /// Builds the TLS configuration for one inbound connection. Session resumption is disabled because it
    /// skips certificate verification.
    pub(super) fn server(&self) -> Result<(ServerConfig, Arc<Verifier>), rustls::Error> {
        let verifier = Arc::new(Verifier::new(self.trust.clone()));
        let mut config = ServerConfig::builder_with_provider(self.provider())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(self.key.clone());
        config.alpn_protocols = vec![H2.to_vec()];
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok((config, verifier))
    }

    /// Builds the TLS configuration for one outbound connection.
    pub(super) fn client(&self) -> Result<(ClientConfig, Arc<Verifier>), rustls::Error> {
        let verifier = Arc::new(Verifier::new(self.trust.clone()));
        let mut config = ClientConfig::builder_with_provider(self.provider())
            .with_protocol_versions(&[&TLS13])?
            .dangerous() // Required for a custom verifier. Pods have no host name to verify.
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(self.key.clone());
        config.alpn_protocols = vec![H2.to_vec()];
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        Ok((config, verifier))
    }

    fn provider(&self) -> Arc<CryptoProvider> {
        self.trust.provider.clone()
    }
}
