//! `spec.conflictFree`: counters and sets in Redis.

use std::time;

use kube::KubeSchema;
use kube::core::Duration;
use serde::{Deserialize, Serialize};

use super::tls::ClientTls;

/// Counters and sets in Redis, which agents update without waiting for the log.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConflictFree {
    /// The Redis server that the agents share.
    pub redis: Redis,
    /// Interval at which the merged values are appended to the log, if they changed. Range: 100ms to 1h.
    /// Default: 5s.
    #[serde(default = "default_aggregate_every")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('100ms') && duration(self) <= duration('1h')")
        .message("conflictFree.aggregateEvery must use the units ms, s, m or h, and be from 100ms to 1h, for example 5s"))]
    pub aggregate_every: Duration,
    /// Counters that start at zero or adopt an existing Redis hash, at most 256. Other counters are created by
    /// their first increment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub counters: Vec<Counter>,
    /// The request with which `replicate` classes receive the totals. Default: they receive none. `apply`
    /// classes always receive the totals as a command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliver: Option<Deliver>,
}

fn default_aggregate_every() -> Duration {
    time::Duration::from_secs(5).into()
}

/// Connection settings for Redis.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redis {
    /// `redis://HOST:PORT/DATABASE`, or `rediss://` for TLS. The port and the database are optional, and
    /// credentials are not allowed. With `sentinel`, the address is that of a Sentinel.
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^rediss?://[^/@?# ]+(/[0-9]*)?$')")
        .message("conflictFree.redis.url must be redis://HOST[:PORT][/DATABASE] or rediss://..., without credentials. Put the password in conflictFree.redis.secret."))]
    pub url: String,
    /// The Secret with the password and, for an ACL user, the key `username`. Default: no authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<LoginSecret>,
    /// Certificates for a `rediss://` URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
    /// Finds the primary through Redis Sentinel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sentinel: Option<Sentinel>,
}

/// A Secret with a password and, for an ACL user, the key `username`.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoginSecret {
    /// Name of a Secret in the engine's namespace.
    #[schemars(length(min = 1, max = 253), pattern(r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub name: String,
    /// The key that holds the password. Default: `password`.
    #[serde(default = "default_password_key")]
    #[schemars(length(min = 1, max = 253), pattern(r"^[-._a-zA-Z0-9]+$"))]
    pub password_key: String,
}

fn default_password_key() -> String {
    "password".into()
}

/// Redis Sentinel settings.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sentinel {
    /// The name under which the Sentinels monitor the primary.
    #[schemars(length(min = 1, max = 253))]
    pub master_name: String,
    /// Sentinels to try after the one in `url`, as `host:port`. At most 8.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(max = 262)))]
    pub addresses: Vec<String>,
    /// The Secret with the Sentinels' password. Default: no authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<LoginSecret>,
}

/// A declared counter.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counter {
    /// The name in `/v1/counters/{name}`.
    #[schemars(length(min = 1, max = 128), pattern(r"^[-._:a-zA-Z0-9]+$"))]
    pub name: String,
    /// The Redis hash that holds the counter, with one field per writer. Must be unique across counters.
    /// Default: `decree:NAMESPACE:ENGINE:counter:NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub key: Option<String>,
}

/// The request that carries the totals as its JSON body.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deliver {
    /// PUT, POST or PATCH. Default: PUT.
    #[serde(default = "default_method")]
    #[schemars(length(max = 8), pattern(r"^(PUT|POST|PATCH)$"))]
    pub method: String,
    /// Path and optional query. Must begin with `/`.
    #[schemars(length(min = 1, max = 1024), pattern(r"^/[!-~]*$"))]
    pub path: String,
}

fn default_method() -> String {
    "PUT".into()
}
