//! The credentials of the optional features.

use std::collections::BTreeMap;

use decree_kafka::Tls;
use decree_wire::document::features::Login;
use decree_wire::document::snapshots::AccessKey;
use http::HeaderMap;

use crate::config::import;
use crate::config::signing_key::SigningKeys;
use crate::snapshot::settings::Bucket;

/// The content of the files that the optional features reference.
#[derive(Clone, Debug, Default)]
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
    /// The buckets in which snapshots were stored before.
    pub(crate) previous_buckets: Vec<Bucket>,
    /// Headers for each upstream, by name.
    pub(crate) upstream_headers: BTreeMap<String, HeaderMap>,
    /// The access keys that sign the calls to upstreams, by name.
    pub(crate) upstream_keys: BTreeMap<String, AccessKey>,
    /// The valid secrets of the webhooks, by subscription. An invalid one stalls only its subscription.
    pub(crate) signing_keys: BTreeMap<String, SigningKeys>,
    /// The export that the engine starts from.
    pub(crate) import: import::Settings,
}
