//! The certificate issuance API. A sidecar authenticates to the operator with its pod token and gets a peer
//! certificate.

use serde::{Deserialize, Serialize};

/// Path on the operator's webhook listener. `POST` a [`Request`] with the pod token as bearer token.
pub const PATH: &str = "/identity";

/// Required token audience. No other service accepts it, and the operator accepts no other.
pub const AUDIENCE: &str = "decree.dev/identity";

/// A certificate request. The private key never leaves the pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    /// A PEM certificate signing request. Only its public key is used; the identity comes from the token.
    pub signing_request: String,
}

/// The response to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Issued {
    /// The certificate, as PEM.
    pub certificate: String,
    /// The PEM CA bundle to trust from now on. It contains several CAs during a rotation.
    pub authorities: String,
    /// Seconds until the sidecar should renew the certificate.
    pub renew_after_seconds: u64,
}
