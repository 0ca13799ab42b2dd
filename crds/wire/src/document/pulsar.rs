//! The Pulsar backend's part of the sidecar configuration.

use serde::{Deserialize, Serialize};

/// Pulsar connection settings and topic names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Pulsar {
    /// `pulsar://HOST:PORT`, or `pulsar+ssl://HOST:PORT` for TLS.
    pub service_url: String,
    /// The log topic's full name.
    pub topic: String,
    /// The log's incarnation. `None` until the operator has started the log; sidecars wait for it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub topic_id: Option<String>,
    /// The heartbeats topic's full name.
    pub heartbeats: String,
    /// Name of the file with a CA bundle for verifying the brokers.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub ca: Option<String>,
    /// Name of the file with the token.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub token: Option<String>,
}
