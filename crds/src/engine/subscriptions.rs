//! `spec.subscriptions` and `status.subscriptions`: events that go to another class or to an HTTP endpoint.

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Sends a class's events to another class or to an HTTP endpoint, in log order.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Subscription {
    /// A DNS label that is unique in the engine. Changing it, `from.class` or `to.class` starts a new
    /// subscription and discards unsent events.
    #[schemars(length(min = 1, max = 63), pattern(r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// The events to send. An event must match every filter that is set.
    pub from: Source,
    /// Where to send the events. Set exactly one of `upstream` and `class`.
    pub to: Destination,
    /// The number of unsent events at which the engine refuses writes with 429. Only with `to.upstream`. Default:
    /// 1000000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_backlog: Option<i64>,
    /// Keeps the events without sending them. Only with `to.upstream`. Default: true with `spec.import`, otherwise
    /// false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
}

/// The events that a subscription selects.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Source {
    /// The class that emits the events.
    #[schemars(length(min = 1, max = 63))]
    pub class: String,
    /// HTTP methods of the request that caused the event, at most 8. Case is ignored. Default: any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 20), pattern(r"^[A-Za-z][A-Za-z-]*$")))]
    pub methods: Vec<String>,
    /// Path prefix of that request, in any spelling that a server may accept. A segment such as `*`, `:id` or `{id}`
    /// matches any one segment. Default: any.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub path_prefix: Option<String>,
    /// Statuses of the application's response, such as `404` or `2xx`, at most 16. Default: any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub statuses: Vec<IntOrString>,
    /// Exact CloudEvents types, at most 16. A command's outcome has the type `dev.decree.outcome`. Default: any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 256)))]
    pub types: Vec<String>,
}

/// The receiver of a subscription's events.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.upstream) != has(self.class)")
    .message("exactly one of upstream and class is required. Use one subscription for each receiver."))]
pub struct Destination {
    /// The entry of `spec.upstreams` that receives each event as a POST, at least once.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub upstream: Option<String>,
    /// The class that receives each event as a command, exactly once.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub class: Option<String>,
    /// Path and query of the POST. Must begin with `/`. It is appended to an upstream's URL, required for a `replicate`
    /// class, and not allowed for an `apply` class.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub path: Option<String>,
    /// Signs each request according to the Standard Webhooks specification. Only with `upstream`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_secret: Option<SigningSecret>,
    // `kubectl explain` shows the enum's doc comment instead of this one.
    /// How a request carries the event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_mode: Option<ContentMode>,
}

/// How a request carries the event. Binary: the attributes are `ce-` headers, and the body is the data.
/// Structured: the body is the whole CloudEvent in JSON. Only with `upstream`. Default: Binary.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContentMode {
    /// The body is the event's data, and the attributes are headers.
    Binary,
    /// The body is the whole event in JSON, so a signature also covers the attributes.
    Structured,
}

/// Reference to a webhook's signing secret.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningSecret {
    /// Name of a Secret in the engine's namespace.
    #[schemars(length(min = 1, max = 253), pattern(r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub name: String,
    /// Key in the Secret. Its value is `whsec_` followed by the signing key in base64. During a rotation, list
    /// the old and the new secret, separated by a space. It can hold up to four secrets, each of which adds a
    /// signature.
    #[schemars(length(min = 1, max = 253), pattern(r"^[-._a-zA-Z0-9]+$"))]
    pub key: String,
}

/// The progress of a subscription.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SubscriptionStatus {
    /// Name of the subscription.
    pub name: String,
    /// Number of events that the subscription has appended to the log.
    pub events: i64,
    /// Number of events that wait for the endpoint.
    pub backlog: i64,
    /// Number of events that were refused or skipped, and have not been sent again.
    pub refused: i64,
}
