//! `spec.upstreams`: services that the application calls through a circuit breaker.

use std::time;

use kube::KubeSchema;
use kube::core::Duration;
use serde::{Deserialize, Serialize};

use super::kafka::SecretName;
use super::telemetry::Headers;
use super::tls::ClientTls;

/// A service that the application calls at `http://127.0.0.1:7070/v1/upstreams/{name}`.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.matchUrl) || (has(self.record) && self.record)")
    .message("upstreams[].matchUrl requires record: true"))]
#[x_kube(validation = Rule::new("!has(self.stream) || !self.stream || (has(self.record) && self.record)")
    .message("upstreams[].stream requires record: true"))]
pub struct Upstream {
    /// A DNS label that names the upstream in paths and metrics.
    #[schemars(length(min = 1, max = 63), pattern(r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// The base URL, `http://` or `https://`, with an optional path, and without credentials or a query.
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^https?://[^/@?# ]+(/[^?# ]*)?$')")
        .message("upstreams[].url must be http://HOST[:PORT][/PATH] or https://..., without credentials or a query"))]
    pub url: String,
    /// Time limit for the response headers, and for each pause in the response body. Exceeding it counts as a
    /// failure. Range: 1ms to 1h. Default: 30s.
    #[serde(default = "default_timeout")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('1ms') && duration(self) <= duration('1h')")
        .message("upstreams[].timeout must use the units ms, s, m or h, and be from 1ms to 1h, for example 2s"))]
    pub timeout: Duration,
    /// Circuit breaker settings. Each agent has its own breaker. It applies to recorded calls only if you set a field.
    #[serde(default)]
    pub breaker: Breaker,
    /// Certificates for an `https://` URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
    /// Headers to add to each call, such as an API key. Neither the application nor the log sees them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<Headers>,
    /// Records a command's calls to this upstream's URL at the sidecar. The hook records those to `url` anyway.
    /// One agent makes each call, and
    /// every replica and every replay gets its response from the log. Changes are recorded in the log and apply
    /// from that position. Default: false. See docs/how-to/upstreams.md#record-calls.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub record: bool,
    /// Connects to an `https://` URL through the sidecar's `HTTPS_PROXY`, unless `NO_PROXY` exempts the host. Set those
    /// in `sidecar.env`. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub use_proxy: bool,
    /// Signs each call with AWS Signature Version 4, in place of the application's own signature.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sigv4: Option<SigV4>,
    /// A URL prefix, such as `https://api.openai.com/v1`, with the scheme, host and port of `url`. The hook sends a
    /// command's calls under it to this upstream, so the application keeps its URLs. The rest of the path is appended to
    /// `url`. Needs `record`, and `app.deterministic` with generator 7 or later. The prefix is recorded in the log, so it must not
    /// hold a secret. Changes apply from that position. See docs/how-to/upstreams.md#add-settings-for-a-service.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^https?://[^/@?# ]+(/[^?# ]*)?$')")
        .message("upstreams[].matchUrl must be http://HOST[:PORT][/PATH] or https://..., without credentials or a query"))]
    pub match_url: Option<String>,
    /// Records server-sent events, JSON lines and AWS event streams as they arrive, so that the application can pass them on before the
    /// response ends. Needs `record`. Changes are recorded in the log and apply from that position. Default: false. See
    /// docs/how-to/streams.md.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stream: bool,
}

/// How calls are signed for an AWS service.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SigV4 {
    /// The service's signing name, such as `bedrock` or `sagemaker`.
    #[schemars(length(min = 1, max = 64), pattern(r"^[-a-zA-Z0-9]+$"))]
    pub service: String,
    /// The service's region, such as `us-east-1`.
    #[schemars(length(min = 1, max = 64), pattern(r"^[-a-zA-Z0-9]+$"))]
    pub region: String,
    /// Secret with the keys `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and optionally `AWS_SESSION_TOKEN`.
    /// Default: the pod's workload identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretName>,
}

impl Default for Upstream {
    fn default() -> Self {
        Self {
            name: String::new(),
            url: String::new(),
            timeout: default_timeout(),
            breaker: Breaker::default(),
            tls: None,
            headers: None,
            record: false,
            use_proxy: false,
            sigv4: None,
            match_url: None,
            stream: false,
        }
    }
}

fn default_timeout() -> Duration {
    time::Duration::from_secs(30).into()
}

/// Circuit breaker settings. A connection error, a timeout or a 5xx response is a failure.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Breaker {
    /// The number of consecutive failures that opens the breaker. Range: 1 to 10000. Default: 6.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10000))]
    pub consecutive_failures: Option<i32>,
    /// The number of calls that a half-open breaker admits. That many successes close it, and one failure
    /// opens it again. Range: 1 to 10000. Default: 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10000))]
    pub max_requests: Option<i32>,
    /// Interval at which a closed breaker clears its counts. 0s never clears them. At most 24h. Default: 60s.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) <= duration('24h')")
        .message("upstreams[].breaker.interval must use the units ms, s, m or h, and be at most 24h, for example 60s"))]
    pub interval: Option<Duration>,
    /// How long the breaker stays open before it becomes half-open. Range: 1ms to 24h. Default: 10s.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('1ms') && duration(self) <= duration('24h')")
        .message("upstreams[].breaker.timeout must use the units ms, s, m or h, and be from 1ms to 24h, for example 10s"))]
    pub timeout: Option<Duration>,
}
