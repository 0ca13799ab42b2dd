//! The optional features in the sidecar configuration.

use std::collections::BTreeSet;

use http::Uri;
use serde::{Deserialize, Serialize};

use super::snapshots::{Provider, S3, Snapshots, Source};
use super::tls::Tls;
use crate::crdt;

/// The optional features. Each is off unless it is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Features {
    /// Counters and sets in Redis.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conflict_free: Option<ConflictFree>,
    /// Services that the application calls through a circuit breaker.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub upstreams: Vec<Upstream>,
    /// Trace export.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub telemetry: Option<Telemetry>,
    /// Rate limits for each agent's proposals.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<Quota>,
    /// Snapshots and log compaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<Snapshots>,
    /// Downstream events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub events: Option<Events>,
}

/// Where events go, on the brokers in [`super::Document::kafka`]. The log's settings decide which commands have any.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Events {
    /// The events topic.
    pub topic: String,
}

impl Events {
    /// The compacted topic that records how far each class has emitted.
    pub fn cursors_topic(&self) -> String {
        format!("{}.cursors", self.topic)
    }
}

/// Counters and sets in Redis.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConflictFree {
    /// The Redis server.
    pub redis: Redis,
    /// Interval between aggregations, in milliseconds.
    pub aggregate_every_ms: u64,
    /// Counters that exist before their first increment.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub counters: Vec<Counter>,
}

/// How to reach Redis.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Redis {
    /// `redis://HOST[:PORT][/DATABASE]`, or `rediss://` for TLS. With `sentinel`, the host is a Sentinel.
    pub url: String,
    /// Name of the file with the [`Login`].
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub login: Option<String>,
    /// Certificates for a `rediss` URL.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub tls: Option<Tls>,
    /// Set to find the primary through Sentinel.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub sentinel: Option<Sentinel>,
}

/// Discovery of the Redis primary through Sentinel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sentinel {
    /// The name under which the Sentinels monitor the primary.
    pub master_name: String,
    /// More Sentinels, as `host:port`.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub addresses: Vec<String>,
    /// Name of the file with the Sentinels' [`Login`].
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub login: Option<String>,
}

/// The JSON content of a Redis login file.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// The ACL user. Defaults to `default`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub username: Option<String>,
    /// The password.
    pub password: String,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login").field("username", &self.username).finish_non_exhaustive()
    }
}

/// A declared counter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counter {
    /// The counter's name.
    pub name: String,
    /// An existing Redis hash to use instead of the default key.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub key: Option<String>,
}

/// A service behind a circuit breaker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Upstream {
    /// The name in `/v1/upstreams/{name}`.
    pub name: String,
    /// The base URL, with an optional path.
    pub url: String,
    /// Time limit for the response headers and for each pause in the body, in milliseconds.
    pub timeout_ms: u64,
    /// Circuit breaker settings.
    #[serde(default)]
    pub breaker: Breaker,
    /// Certificates for an `https` URL.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub tls: Option<Tls>,
}

/// Circuit breaker settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Breaker {
    /// The number of consecutive failures that opens the breaker.
    pub consecutive_failures: u32,
    /// The number of calls admitted while half-open. That many successes close the breaker.
    pub max_requests: u32,
    /// Interval at which a closed breaker clears its counts, in milliseconds. 0 never clears them.
    pub interval_ms: u64,
    /// How long the breaker stays open, in milliseconds.
    pub timeout_ms: u64,
}

impl Default for Breaker {
    fn default() -> Self {
        Self { consecutive_failures: 6, max_requests: 5, interval_ms: 60_000, timeout_ms: 10_000 }
    }
}

/// Trace export. What is not set here comes from the `OTEL_*` environment variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Telemetry {
    /// The OTLP receiver.
    pub otlp: Otlp,
    /// The share of new traces to sample. A trace that the client started keeps the client's decision.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub sample_ratio: Option<Ratio>,
}

/// A number from 0 to 1.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Ratio(pub f64);

// JSON cannot represent NaN, so equality is reflexive.
impl Eq for Ratio {}

/// An OTLP receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Otlp {
    /// The receiver's base URL.
    pub endpoint: String,
    /// The transport.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub protocol: Option<OtlpProtocol>,
    /// Name of the file with extra request headers, as a JSON object.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub headers: Option<String>,
    /// Certificates for an `https` endpoint.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub tls: Option<Tls>,
}

/// An OTLP transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OtlpProtocol {
    /// OTLP over gRPC.
    #[serde(rename = "grpc")]
    Grpc,
    /// OTLP over HTTP, encoded as Protocol Buffers.
    #[serde(rename = "http/protobuf")]
    Http,
}

/// Rate limits for one agent's proposals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Quota {
    /// Commands per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commands_per_second: Option<u64>,
    /// Bytes of payload and headers per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
}

impl Features {
    /// Returns the names of all files that the features reference.
    pub fn files(&self) -> impl Iterator<Item = &String> {
        let redis = self.conflict_free.as_ref().map(|settings| &settings.redis);
        let otlp = self.telemetry.as_ref().map(|telemetry| &telemetry.otlp);
        let s3 = self.snapshots.as_ref().and_then(|snapshots| snapshots.s3.as_ref());
        let single = [
            redis.and_then(|redis| redis.login.as_ref()),
            redis.and_then(|redis| redis.sentinel.as_ref()?.login.as_ref()),
            otlp.and_then(|otlp| otlp.headers.as_ref()),
        ];
        let tls = self.upstreams.iter().map(|upstream| &upstream.tls);
        let tls = tls.chain(redis.map(|redis| &redis.tls)).chain(otlp.map(|otlp| &otlp.tls));
        let s3 = s3.into_iter().flat_map(S3::files);
        single.into_iter().flatten().chain(tls.flatten().flat_map(Tls::files)).chain(s3)
    }

    /// Returns a message for each validation error. Each starts with the field's path in the engine's spec.
    pub fn validation_errors(&self) -> Vec<String> {
        let mut errors = ValidationErrors(Vec::new());
        if let Some(settings) = &self.conflict_free {
            errors.conflict_free(settings);
        }
        for upstream in &self.upstreams {
            errors.upstream(upstream);
        }
        errors.unique("upstreams[].name", self.upstreams.iter().map(|upstream| &upstream.name));
        if let Some(Telemetry { otlp, sample_ratio }) = &self.telemetry {
            errors.url("telemetry.otlp.endpoint", &otlp.endpoint, "http", otlp.tls.as_ref());
            let in_range = sample_ratio.is_none_or(|Ratio(ratio)| (0.0..=1.0).contains(&ratio));
            errors.require(in_range, "telemetry.sampleRatio", "must be between 0 and 1");
        }
        if let Some(Quota { commands_per_second, bytes_per_second }) = self.quota {
            errors.require(commands_per_second != Some(0), "quota.commandsPerSecond", "must be at least 1");
            let enough = bytes_per_second.is_none_or(|bytes| bytes >= 1024);
            errors.require(enough, "quota.bytesPerSecond", "must be a quantity of at least 1Ki, such as 5Mi");
        }
        if let Some(settings) = &self.snapshots {
            errors.snapshots(settings);
        }
        if let Some(events) = &self.events {
            let is_name =
                events.topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
            let is_valid = is_name && !events.topic.trim_matches('.').is_empty() && events.topic.len() <= 241;
            errors.require(is_valid, "events.topic", "must be 1 to 241 letters, digits or ._-");
        }
        errors.0
    }
}

#[derive(Default)]
pub(super) struct ValidationErrors(pub(super) Vec<String>);

impl ValidationErrors {
    pub(super) fn require(&mut self, is_valid: bool, field: &str, requirement: &str) {
        if !is_valid {
            self.0.push(format!("{field} {requirement}"));
        }
    }

    fn unique<'a>(&mut self, field: &str, mut names: impl Iterator<Item = &'a String>) {
        let mut seen = BTreeSet::new();
        self.require(names.all(|name| seen.insert(name)), field, "must be unique");
    }

    /// Checks a URL whose scheme is `plain`, or `plain` followed by `s`. Returns it if it parses.
    pub(super) fn url(&mut self, field: &str, url: &str, plain: &str, tls: Option<&Tls>) -> Option<Uri> {
        let secure = format!("{plain}s");
        let parsed = url.parse::<Uri>().ok().filter(|uri| {
            let has_address = uri.authority().is_some_and(|authority| {
                let only_host = authority.as_str() == authority.host();
                !authority.host().is_empty() && (only_host || authority.port_u16().is_some())
            });
            has_address && uri.scheme_str().is_some_and(|scheme| scheme == plain || scheme == secure)
        });
        let well_formed = parsed.is_some() && !url.contains(['?', '#']);
        let shape = format!("must be {plain}://HOST[:PORT] or {secure}://HOST[:PORT], without a query");
        self.require(well_formed, field, &shape);
        let uri = parsed?;
        let has_login = uri.authority().is_some_and(|authority| authority.as_str().contains('@'));
        self.require(!has_login, field, "must not contain credentials");
        let consistent = tls.is_none() || uri.scheme_str() == Some(&secure);
        self.require(consistent, field, &format!("must start with {secure}:// because tls is set"));
        Some(uri)
    }

    fn conflict_free(&mut self, ConflictFree { redis, aggregate_every_ms, counters }: &ConflictFree) {
        let field = "conflictFree.redis.url";
        if let Some(uri) = self.url(field, &redis.url, "redis", redis.tls.as_ref()) {
            let database = uri.path().trim_start_matches('/');
            let numbered = database.is_empty() || database.parse::<u16>().is_ok();
            self.require(numbered, field, "may only have a database number as its path");
        }
        for address in redis.sentinel.iter().flat_map(|sentinel| &sentinel.addresses) {
            let valid = address.parse::<http::uri::Authority>().is_ok_and(|at| at.port_u16().is_some());
            self.require(valid, "conflictFree.redis.sentinel.addresses[]", "must be host:port");
        }
        self.require(*aggregate_every_ms >= 100, "conflictFree.aggregateEvery", "must be at least 100ms");
        let named = counters.iter().all(|counter| crdt::is_valid_name(&counter.name));
        self.require(named, "conflictFree.counters[].name", "must be 1 to 128 letters, digits or ._:-");
        self.unique("conflictFree.counters[].name", counters.iter().map(|counter| &counter.name));
        self.unique(
            "conflictFree.counters[].key",
            counters.iter().filter_map(|counter| counter.key.as_ref()),
        );
    }

    fn snapshots(&mut self, Snapshots { every_commands, every_ms, keep, s3, sources }: &Snapshots) {
        self.require(*every_commands > 0, "snapshots.everyCommands", "must be at least 1");
        self.require(*every_ms >= 1000, "snapshots.every", "must be at least 1s");
        self.require((1..=100).contains(keep), "snapshots.keep", "must be from 1 to 100");
        for (class, source) in sources {
            let Source::Http { save, load } = source else { continue };
            for (name, path) in [("save", save), ("load", load)] {
                let valid = path.starts_with('/') && path.parse::<http::uri::PathAndQuery>().is_ok();
                let field = format!("agents[{class}].snapshot.http.{name}");
                self.require(valid, &field, "must be a path that begins with /");
            }
        }
        if let Some(bucket) = s3 {
            self.bucket(bucket);
        }
    }

    fn bucket(&mut self, bucket: &S3) {
        let S3 { endpoint, region, prefix, tls, .. } = bucket;
        let provider = bucket.provider();
        let field = |rest: &str| format!("snapshots.{}.{rest}", provider.field());
        if let Some(endpoint) = endpoint {
            self.url(&field("endpoint"), endpoint, "http", tls.as_ref());
        }
        let is_name = |name: &str| {
            let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
            name.starts_with(|first: char| first.is_ascii_alphanumeric()) && name.bytes().all(allowed)
        };
        if provider == Provider::Azure {
            let (account, container) = bucket.name().split_once('/').unwrap_or((bucket.name(), ""));
            let is_account = is_name(account) && account.bytes().all(|byte| byte.is_ascii_alphanumeric());
            self.require(is_account, &field("account"), "must be a storage account's name");
            self.require(is_name(container), &field("container"), "must be a container name, without a path");
        } else {
            let requirement = format!("must be a bucket name, without {} or a path", provider.scheme());
            self.require(is_name(bucket.name()), &field("bucket"), &requirement);
        }
        let named = region.as_deref().is_none_or(is_name);
        self.require(named, &field("region"), "must be a region name, such as eu-west-1");
        let plain =
            !prefix.contains(char::is_control) && prefix.split('/').all(|part| !matches!(part, "." | ".."));
        self.require(plain, &field("prefix"), "must not contain control characters or dot segments");
    }

    fn upstream(&mut self, Upstream { name, url, timeout_ms, breaker, tls }: &Upstream) {
        let field = |rest: &str| format!("upstreams[{name}].{rest}");
        let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        self.require(!name.is_empty() && name.bytes().all(allowed), &field("name"), "must be a DNS label");
        self.url(&field("url"), url, "http", tls.as_ref());
        for (rest, value) in [
            ("timeout", *timeout_ms),
            ("breaker.timeout", breaker.timeout_ms),
            ("breaker.maxRequests", breaker.max_requests.into()),
            ("breaker.consecutiveFailures", breaker.consecutive_failures.into()),
        ] {
            self.require(value > 0, &field(rest), "must be positive");
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn errors(features: Value) -> String {
        serde_json::from_value::<Features>(features).unwrap().validation_errors().join("; ")
    }

    #[test]
    fn invalid_upstream_and_redis_urls_are_rejected() {
        let upstream = |url: &str| errors(json!({"upstreams": [{"name": "a", "url": url, "timeoutMs": 1}]}));
        for url in ["http://ml.shop:8080", "https://ml/v2/", "http://[::1]:80", "http://[::1]"] {
            assert_eq!(upstream(url), "", "{url}");
        }
        for url in ["ml:8080", "ftp://ml", "http://", "http://ml?x=1", "http://ml:99999", "http://ml/#x", ""]
        {
            assert!(upstream(url).starts_with("upstreams[a].url must be http://"), "{url}");
        }
        let redis = |redis: Value| errors(json!({"conflictFree": {"redis": redis, "aggregateEveryMs": 100}}));
        assert_eq!(redis(json!({"url": "rediss://redis:6380/2", "tls": {}})), "");
        assert!(redis(json!({"url": "redis://redis/two"})).contains("database number"));
        assert!(redis(json!({"url": "redis://redis", "tls": {}})).contains("must start with rediss://"));
        let with_password = redis(json!({"url": "redis://:hunter2@redis:6379"}));
        assert_eq!(with_password, "conflictFree.redis.url must not contain credentials");
    }

    #[test]
    fn nothing_is_written_for_unset_features() {
        assert_eq!(serde_json::to_string(&Features::default()).unwrap(), "{}");
    }
}
