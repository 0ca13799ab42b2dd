//! Certificate profiles: subject names, key usage and CA rotation timing.

use std::time::Duration;

use rcgen::ExtendedKeyUsagePurpose;

const HOUR: Duration = Duration::from_secs(60 * 60);
/// Lifetime of a sidecar certificate. Long enough to survive an overnight operator outage.
pub(crate) const PEER_CERT_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

/// A subject alternative name (SAN) of the leaf certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Name {
    /// A DNS name.
    Dns(String),
    /// A URI that identifies a peer.
    Uri(String),
}

/// The purpose and rotation timing of a CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// Prefix of the certificates' common names.
    pub word: &'static str,
    /// SANs of the operator's leaf certificate.
    pub names: Vec<Name>,
    /// The leaf certificate's extended key usage: server or client authentication.
    pub shown_as: ExtendedKeyUsagePurpose,
    /// How long an announced CA must be trusted before it signs, so that it can reach all clients.
    pub settle: Duration,
    /// How long the old CA stays trusted after the new one starts signing.
    pub overlap: Duration,
}

impl Profile {
    /// The profile for the webhook's server certificate, valid for `names`.
    pub fn webhook(names: impl IntoIterator<Item = String>) -> Self {
        Self {
            word: "decree-webhook",
            names: names.into_iter().map(Name::Dns).collect(),
            shown_as: ExtendedKeyUsagePurpose::ServerAuth,
            // Gives every API server time to load the new bundle.
            settle: Duration::from_secs(10),
            // A replica that cannot read the Secret becomes unready well before this, so the old certificate
            // is out of service by then.
            overlap: Duration::from_secs(15 * 60),
        }
    }

    /// The profile for the peer CA. `operator` is the URI in the operator's client certificate.
    pub fn peers(operator: String) -> Self {
        Self {
            word: "decree-peers",
            names: vec![Name::Uri(operator)],
            shown_as: ExtendedKeyUsagePurpose::ClientAuth,
            // Sidecars receive the CA bundle with each certificate, so all of them have the new bundle once
            // the earlier certificates have expired.
            settle: PEER_CERT_LIFETIME.saturating_add(HOUR.saturating_mul(2)),
            overlap: PEER_CERT_LIFETIME.saturating_add(HOUR.saturating_mul(2)),
        }
    }
}
