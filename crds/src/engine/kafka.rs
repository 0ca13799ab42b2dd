//! `spec.kafka`: broker addresses, credentials and topic settings.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

mod topic_config;

/// Connection and topic settings for a Kafka cluster.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.sasl) || self.sasl.mechanism != 'PLAIN' || has(self.tls)")
        .message("kafka.sasl.mechanism PLAIN sends the password in clear text and requires kafka.tls. Set kafka.tls or use SCRAM-SHA-512."),
    validation = Rule::new("!has(self.admin) || !has(self.admin.sasl) || self.admin.sasl.mechanism != 'PLAIN' || has(self.admin.tls)")
        .message("kafka.admin.sasl.mechanism PLAIN sends the password in clear text and requires kafka.admin.tls. Set kafka.admin.tls or use SCRAM-SHA-512."),
    validation = Rule::new("!(has(self.topic) && has(self.topic.adopt) && self.topic.adopt && has(self.deletionPolicy) && self.deletionPolicy == 'Delete')")
        .message("kafka.deletionPolicy Delete cannot be combined with topic.adopt, because Decree never deletes a topic that it did not create. Use Retain.")
)]
#[x_kube(validation = Rule::new("!has(self.awsIam) || (has(self.tls) && !has(self.sasl))")
    .message("kafka.awsIam requires kafka.tls, and cannot be combined with kafka.sasl. Set tls: {} and remove sasl."))]
pub struct Kafka {
    /// Bootstrap brokers as `host:port`, 1 to 16 entries. Both the agents and the operator must be able to
    /// reach them.
    // The API server skips CEL rules after a type error, but applies a pattern to any string. This one only tells the
    // author of a comma-separated string what to write.
    #[schemars(length(min = 1, max = 16), inner(length(max = 262)), extend("pattern" = "a list with one host:port per entry"))]
    #[x_kube(
        merge_strategy = ListMerge::Set,
        validation = Rule::new("self.all(s, s.matches('^(\\\\[[0-9a-fA-F:.]+\\\\]|[A-Za-z0-9._-]+):[0-9]{1,5}$'))")
            .message("each entry of bootstrapServers must be one host:port without a scheme, for example kafka-0.kafka:9092")
    )]
    pub bootstrap_servers: Vec<String>,
    /// Enables TLS for the agents' broker connections. `tls: {}` is enough for a public CA. Broker host names
    /// are always verified. Default: no TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
    /// SASL credentials for the agents. Default: agents connect anonymously, or as the subject of their
    /// client certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sasl: Option<Sasl>,
    /// Separate credentials for the operator, which creates and configures the topics. They are never mounted
    /// in a pod. Default: the operator uses the agents' credentials and reports a warning, because any agent
    /// could then delete the log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin: Option<Admin>,
    /// Replication factor for new topics. Topics always have one partition. A change is not applied to
    /// existing topics; the `ReplicationDrift` condition reports the difference. Range: 1 to 32. Default: 3.
    #[serde(default = "default_replication_factor")]
    #[schemars(range(min = 1, max = 32))]
    pub replication_factor: i32,
    /// Settings for the log topic. Only for the Kafka backend: not allowed with `consensusGroup`.
    #[serde(default)]
    pub topic: Topic,
    /// What happens to the topics when the engine is deleted. Retain: they are kept, and a new engine with the
    /// same name resumes from them. Delete: a log topic that this engine created is deleted, along with its
    /// heartbeats topic and consumer groups. The operator retries for two minutes and then leaves them in
    /// place. Delete cannot be combined with `topic.adopt`. Default: Retain. See
    /// docs/reference/lifecycle.md#deletion.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
    /// Authenticates the agents to Amazon MSK with IAM, instead of `sasl`. Requires `tls`. See
    /// docs/how-to/kafka.md#amazon-msk-with-iam.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aws_iam: Option<AwsIam>,
}

/// What happens to the topics when the engine is deleted.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletionPolicy {
    /// Keep the topics. A new engine with the same name resumes from them.
    #[default]
    Retain,
    /// Delete a log topic that this engine created, with its heartbeats topic and consumer groups. Retried
    /// for two minutes.
    Delete,
}

fn default_replication_factor() -> i32 {
    3
}

/// TLS settings for broker connections. Host names are always verified.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// Secret key that holds the PEM CA bundle for verifying the brokers. Default: the container image's CA
    /// bundle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_secret: Option<SecretKey>,
    /// Secret with the client certificate for mutual TLS, in the keys `tls.crt` and `tls.key`, or in Strimzi's
    /// `user.crt` and `user.key`. Default: no client certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<SecretName>,
    /// Other names for the keys of `clientSecret`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_secret_keys: Option<CertificateKeys>,
}

/// The keys of a Secret that hold a client certificate.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificateKeys {
    /// Key of the PEM certificate.
    #[schemars(length(min = 1, max = 253), pattern(r"^[-._a-zA-Z0-9]+$"))]
    pub certificate: String,
    /// Key of the PEM private key.
    #[schemars(length(min = 1, max = 253), pattern(r"^[-._a-zA-Z0-9]+$"))]
    pub private_key: String,
}

/// The keys of a Secret that hold SASL credentials.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordKeys {
    /// Key of the user name. Default: `username`, or `clientId` with OAUTHBEARER.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), pattern(r"^[-._a-zA-Z0-9]+$"))]
    pub username: Option<String>,
    /// Key of the password. Default: `password`, or `clientSecret` with OAUTHBEARER.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), pattern(r"^[-._a-zA-Z0-9]+$"))]
    pub password: Option<String>,
}

/// SASL credentials.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(self.mechanism == 'OAUTHBEARER') == has(self.oauth)")
        .message("sasl.oauth is required with the mechanism OAUTHBEARER, and not allowed with any other.")
)]
pub struct Sasl {
    /// SASL mechanism: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER. PLAIN requires TLS.
    pub mechanism: Mechanism,
    /// Secret with the keys `username` and `password`. Without `username`, the name is read from the key
    /// `sasl.jaas.config`, which Strimzi's user Secrets have. With OAUTHBEARER, the keys are `clientId` and
    /// `clientSecret`.
    pub secret: SecretName,
    /// Other names for the keys of `secret`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_keys: Option<PasswordKeys>,
    /// The OpenID Connect provider. Required with the mechanism OAUTHBEARER.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oauth: Option<OAuth>,
}

/// How to get an access token with the OAuth 2.0 client credentials grant.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OAuth {
    /// URL of the provider's token endpoint.
    #[schemars(length(max = 2048), pattern(r"^https?://[^\s/@]+(/\S*)?$"))]
    pub token_url: String,
    /// Scopes to request, separated by spaces. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub scope: Option<String>,
    /// Audience to request. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub audience: Option<String>,
    /// Secret key that holds the PEM CA bundle for verifying the token endpoint. Default: the container image's CA
    /// bundle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_secret: Option<SecretKey>,
    /// SASL extensions that are sent to the brokers with the token, such as Confluent Cloud's `logicalCluster`
    /// and `identityPoolId`. Names consist of letters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub extensions: BTreeMap<String, String>,
}

/// A SASL mechanism.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mechanism {
    /// Sends the password as is. Requires TLS.
    #[serde(rename = "PLAIN")]
    Plain,
    /// Challenge-response with SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    /// Challenge-response with SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    /// An OAuth 2.0 access token.
    #[serde(rename = "OAUTHBEARER")]
    OAuthBearer,
}

/// An AWS identity for Amazon MSK.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AwsIam {
    /// The cluster's region, for example `eu-west-1`.
    #[schemars(length(min = 1, max = 64), pattern(r"^[a-z0-9][-a-z0-9]*$"))]
    pub region: String,
    /// Secret with the keys `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Default: the workload identity of the pod
    /// that connects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretName>,
}

/// The operator's own Kafka credentials.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.awsIam) || (has(self.tls) && !has(self.sasl))")
    .message("kafka.admin.awsIam requires kafka.admin.tls, and cannot be combined with kafka.admin.sasl. Set tls: {} and remove sasl."))]
pub struct Admin {
    /// TLS settings for the operator. Same format as `kafka.tls`, and not inherited from it. Default: no TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
    /// SASL credentials for the operator. Same format as `kafka.sasl`, and not inherited from it. Default: no
    /// SASL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sasl: Option<Sasl>,
    /// Authenticates the operator to Amazon MSK with IAM. Same format as `kafka.awsIam`, and not inherited from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aws_iam: Option<AwsIam>,
}

/// Reference to a Secret in the engine's namespace.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretName {
    /// Name of a Secret in the engine's namespace.
    #[schemars(length(min = 1, max = 253), pattern(r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub name: String,
}

/// Reference to a key of a Secret in the engine's namespace.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretKey {
    /// Name of a Secret in the engine's namespace.
    #[schemars(length(min = 1, max = 253), pattern(r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub name: String,
    /// Key in the Secret. Default: `ca.crt`.
    #[serde(default = "default_ca_key")]
    #[schemars(length(min = 1, max = 253), pattern(r"^[-._a-zA-Z0-9]+$"))]
    pub key: String,
}

fn default_ca_key() -> String {
    "ca.crt".into()
}

/// Settings for the log topic.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(has(self.name) ? self.name : '') == (has(oldSelf.name) ? oldSelf.name : '')")
        .message("kafka.topic.name is immutable, because the agents' state is derived from the existing log. Create a new DecisionEngine to use a different topic.")
)]
pub struct Topic {
    /// Name of the log topic, at most 237 characters. Must not end in `.heartbeats`. Immutable. Default:
    /// `decree.NAMESPACE.NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 237), pattern(r"^[a-zA-Z0-9._-]+$"))]
    pub name: Option<String>,
    /// Allows the engine to adopt an existing topic that belongs to no engine. The topic must have one
    /// partition. Its records become commands, and the operator applies the settings that a log requires. Also
    /// allows adopting the log of an engine with the same namespace and name in another Kubernetes cluster;
    /// that engine and all its agents must be permanently gone. Default: false. See
    /// docs/reference/lifecycle.md#existing-topics.
    #[serde(default)]
    pub adopt: bool,
    /// Additional Kafka topic settings as strings or integers, at most 64. `cleanup.policy`, `retention.ms`,
    /// `retention.bytes`, `unclean.leader.election.enable` and `message.timestamp.type` are not allowed,
    /// because other values than Decree's could lose or reorder entries.
    ///
    /// `min.insync.replicas` must be from 1 to `replicationFactor`, because a higher value would fail every
    /// write.
    ///
    /// `max.message.bytes` must be from 1048576 to 16777216, because agents batch small commands up to 1 MiB,
    /// and void those above 16 MiB. If you raise `replicate.maxBodySize`, the minimum is that size plus 64 KiB.
    #[serde(
        default,
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "topic_config::deserialize"
    )]
    #[schemars(schema_with = "topic_config::schema")]
    #[x_kube(validation = Rule::new("!('cleanup.policy' in self) && !('retention.ms' in self) && !('retention.bytes' in self) && !('unclean.leader.election.enable' in self) && !('message.timestamp.type' in self)")
        .message("cleanup.policy, retention.ms, retention.bytes, unclean.leader.election.enable and message.timestamp.type are managed by Decree, because other values could lose or reorder entries. Remove them from topic.config."))]
    pub config: BTreeMap<String, String>,
}
