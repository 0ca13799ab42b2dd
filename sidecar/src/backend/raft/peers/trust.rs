//! Peer certificate verification. A certificate must be signed by a trusted CA. It must identify either an
//! agent of the same engine whose pod has not been deleted, or the operator of the same cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use decree_wire::identity::Operator;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, RootCertStore};

use super::caller::Caller;
use super::rejection::{Reason, Refusal};

/// The set of agents accepted as peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// The UID of the cluster's `kube-system` namespace.
    pub cluster: String,
    /// The engine's namespace.
    pub namespace: String,
    /// The engine's name.
    pub engine: String,
    /// UIDs of deleted pods whose certificates have not expired yet.
    pub gone: BTreeSet<String>,
}

impl Scope {
    fn admits(&self, caller: &Caller) -> Result<(), (Reason, String)> {
        let Self { cluster, namespace, engine, gone } = self;
        let peer = match caller {
            Caller::Operator(operator) if operator.cluster == *cluster => return Ok(()),
            Caller::Operator(_) => {
                let why = format!("the caller is the operator of a cluster other than {cluster}");
                return Err((Reason::Engine, why));
            }
            Caller::Peer(peer) => peer,
        };
        if (&peer.cluster, &peer.namespace, &peer.engine) != (cluster, namespace, engine) {
            let why = format!("the peer does not belong to engine {namespace}/{engine} in cluster {cluster}");
            return Err((Reason::Engine, why));
        }
        if gone.contains(&peer.uid) {
            return Err((Reason::Gone, "the peer's pod was deleted".into()));
        }
        Ok(())
    }
}

/// The side of the connection that presents the certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Client,
    Server,
}

/// The trust roots and scope that certificates are verified against.
#[derive(Debug)]
pub(super) struct Trust {
    scope: Scope,
    roots: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
    pub(super) provider: Arc<CryptoProvider>,
}

impl Trust {
    /// # Errors
    /// Fails if `roots` is empty.
    pub(super) fn new(
        scope: Scope,
        roots: RootCertStore,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, rustls::server::VerifierBuilderError> {
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?;
        Ok(Self { scope, roots, clients, provider })
    }

    pub(super) fn hints(&self) -> &[rustls::DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    /// Verifies a certificate and returns its subject. On failure, returns the rejection and the matching TLS
    /// error.
    pub(super) fn check(
        &self,
        side: Side,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Caller, (Refusal, rustls::Error)> {
        let name = name(certificate);
        let claimed = name.as_ref().map(ToString::to_string);
        let refuse = |reason, message: String, error| {
            Err((Refusal { reason, claimed: claimed.clone(), message }, error))
        };
        if let Err(error) = self.verify_chain(side, certificate, intermediates, now) {
            return refuse(reason(&error), error.to_string(), error);
        }
        // rustls has no more specific error for a valid certificate with the wrong subject.
        let other = || rustls::Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure);
        // The operator is only ever a client on this port.
        let caller = name.filter(|caller| side == Side::Client || caller.peer().is_some());
        let Some(caller) = caller else {
            return refuse(Reason::Name, "the certificate does not identify an agent".into(), other());
        };
        match self.scope.admits(&caller) {
            Ok(()) => Ok(caller),
            Err((reason, why)) => refuse(reason, why, other()),
        }
    }

    fn verify_chain(
        &self,
        side: Side,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        match side {
            Side::Client => self.clients.verify_client_cert(certificate, intermediates, now).map(drop),
            Side::Server => {
                let parsed = ParsedCertificate::try_from(certificate)?;
                let algorithms = self.provider.signature_verification_algorithms.all;
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    &self.roots,
                    intermediates,
                    now,
                    algorithms,
                )
            }
        }
    }
}

/// Extracts the subject from a certificate without verifying it.
pub(super) fn name(certificate: &CertificateDer<'_>) -> Option<Caller> {
    let certificate = webpki::EndEntityCert::try_from(certificate).ok()?;
    let peer = |name: &str| name.parse().map(Caller::Peer).ok();
    let operator = |name: &str| name.parse::<Operator>().map(Caller::Operator).ok();
    let mut names = certificate.valid_uri_names().filter_map(|name| peer(name).or_else(|| operator(name)));
    // A certificate with more than one identity is ambiguous.
    let name = names.next()?;
    names.next().is_none().then_some(name)
}

fn reason(error: &rustls::Error) -> Reason {
    match error {
        rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        ) => Reason::Expired,
        rustls::Error::InvalidCertificate(
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. },
        ) => Reason::NotYetValid,
        _ => Reason::Authority,
    }
}
