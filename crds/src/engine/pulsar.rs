//! `spec.pulsar`: the Pulsar backend's addresses, credentials and topic.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::kafka::SecretKey;

/// Connection and topic settings for a Pulsar cluster.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(has(self.topic) ? self.topic : '') == (has(oldSelf.topic) ? oldSelf.topic : '')")
        .message("pulsar.topic cannot be changed, because the agents' state is derived from the existing log. Create a new DecisionEngine to use another topic."),
    validation = Rule::new("!has(self.tls) || self.serviceUrl.startsWith('pulsar+ssl://')")
        .message("pulsar.tls requires a serviceUrl that begins with pulsar+ssl://.")
)]
pub struct Pulsar {
    /// The brokers or their proxy, as `pulsar://HOST:PORT`, or `pulsar+ssl://HOST:PORT` for TLS. Both the agents and
    /// the operator must be able to reach it.
    #[schemars(length(max = 300), pattern(r"^pulsar(\+ssl)?://[A-Za-z0-9._-]+(:[0-9]{1,5})?/?$"))]
    pub service_url: String,
    /// The admin API, for example `http://pulsar-broker.pulsar:8080`. Only the operator uses it.
    #[schemars(length(max = 500), pattern(r"^https?://[A-Za-z0-9._-]+(:[0-9]{1,5})?(/[A-Za-z0-9._/-]*)?$"))]
    pub admin_url: String,
    /// Full name of the log topic. Its namespace must exist. The operator creates it, and two more topics with the
    /// suffixes `.heartbeats` and `.index`. It never deletes them. Cannot be changed. Default:
    /// `persistent://public/default/decree.NAMESPACE.NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 240), pattern(r"^persistent://[A-Za-z0-9_][A-Za-z0-9._-]*/[A-Za-z0-9_][A-Za-z0-9._-]*/[A-Za-z0-9_][A-Za-z0-9._-]*$"))]
    pub topic: Option<String>,
    /// Uses an existing topic that has messages but belongs to no engine. They are applied as commands. Default:
    /// false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt: bool,
    /// Accepts an ack quorum of one, with which losing a bookie can lose acknowledged commands. Without this, a new
    /// log does not start on such a topic, and a running engine reports `SingleCopy`. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_single_copy: bool,
    /// A private CA for both URLs. Host names are always verified. Default: only public CAs are trusted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<PulsarTls>,
    /// The agents' token. Default: no authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<PulsarToken>,
    /// A separate token for the operator, which creates and configures the topics. It is never mounted in a pod.
    /// Default: the operator uses `token` and reports a warning, because any agent could then delete the log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_token: Option<PulsarToken>,
}

/// TLS settings for Pulsar. Client certificates are not supported.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PulsarTls {
    /// Secret key that holds the PEM CA bundle.
    pub ca_secret: SecretKey,
}

/// A token for Pulsar's token authentication.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PulsarToken {
    /// The Secret that holds the token.
    pub secret: TokenSecret,
}

/// Reference to a token in a Secret in the engine's namespace.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSecret {
    /// Name of a Secret in the engine's namespace.
    #[schemars(length(min = 1, max = 253), pattern(r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub name: String,
    /// Key in the Secret. Default: `token`.
    #[serde(default = "default_token_key")]
    #[schemars(length(min = 1, max = 253), pattern(r"^[-._a-zA-Z0-9]+$"))]
    pub key: String,
}

fn default_token_key() -> String {
    "token".into()
}
