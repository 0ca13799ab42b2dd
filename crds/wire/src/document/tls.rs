//! Names of the certificate files for a TLS connection.

use serde::{Deserialize, Serialize};

/// Names of the PEM files for a TLS connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// CA bundle for verifying the server. Defaults to the system's.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub ca: Option<String>,
    /// Client certificate for mutual TLS.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub client: Option<ClientCertificate>,
}

impl Tls {
    pub(super) fn files(&self) -> impl Iterator<Item = &String> {
        self.ca.iter().chain(self.client.iter().flat_map(|client| [&client.certificate, &client.key]))
    }
}

/// Names of the files with a client certificate and its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientCertificate {
    /// The certificate, followed by any intermediates.
    pub certificate: String,
    /// The unencrypted private key.
    pub key: String,
}
