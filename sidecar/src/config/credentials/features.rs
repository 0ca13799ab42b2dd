//! The credentials of the optional features.

use std::collections::BTreeMap;

use decree_kafka::Tls;
use decree_wire::document::features::Login;
use decree_wire::document::snapshots::AccessKey;
use http::HeaderMap;

/// The content of the files that [`decree_wire::document::features::Features`] references.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeatureCredentials {
    /// The user and password for Redis.
    pub redis_login: Option<Login>,
    /// The user and password for the Redis Sentinels.
    pub sentinel_login: Option<Login>,
    /// Certificates for Redis and its Sentinels.
    pub redis_tls: Tls,
    /// Certificates for each upstream, by name.
    pub upstream_tls: BTreeMap<String, Tls>,
    /// Headers for the trace collector.
    pub otlp_headers: HeaderMap,
    /// Certificates for the trace collector.
    pub otlp_tls: Tls,
    /// The access key for the snapshot bucket.
    pub s3_key: Option<AccessKey>,
    /// Certificates for the S3 server.
    pub s3_tls: Tls,
}
