//! `enrich`: values that the receiving sidecar puts into a JSON body before the command is ordered.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One value to put into the body. Set exactly one of `generate` and `upstream`.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Enrichment {
    /// JSON pointer to the field that receives the value, such as `/risk`. It replaces any value from the
    /// client. Missing parent objects are created. The pointers of one list must not overlap.
    #[schemars(length(min = 1, max = 256), pattern(r"^/"))]
    pub into: String,
    // `kubectl explain` shows the enum's doc comment instead of this one.
    /// A value that the sidecar generates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generate: Option<Generate>,
    /// Name of an entry in `spec.upstreams`. It receives the client's body in a POST, and its JSON response is the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub upstream: Option<String>,
    /// Path and query below the upstream's URL. Default: the URL itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024), pattern(r"^/"))]
    pub path: Option<String>,
    /// The value to use unless the upstream responds with a 2xx status and JSON, as JSON text. Default: the client gets
    /// 502 or 503, and nothing is ordered.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 4096))]
    pub default_json: Option<String>,
}

/// A value that the sidecar generates. UUID: a random UUID. Time: the receiving sidecar's clock, in RFC 3339
/// format.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Generate {
    /// A random UUID.
    #[serde(rename = "UUID")]
    Uuid,
    /// The receiving sidecar's clock, in RFC 3339 format.
    Time,
}
