//! TLS settings for the sidecar's connections to Redis, S3, upstreams and the trace collector.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::kafka::{SecretKey, SecretName};

/// Certificates for a TLS connection. The server's host name is always verified.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientTls {
    /// Secret key that holds the PEM CA bundle for verifying the server. Default: the sidecar image's CA
    /// bundle, which is enough for a public CA. The host name is always verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_secret: Option<SecretKey>,
    /// Secret of type `kubernetes.io/tls` with the client certificate for mutual TLS, in the keys `tls.crt` and
    /// `tls.key`. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<SecretName>,
}
