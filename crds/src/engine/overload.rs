//! `spec.overload`: what the sidecars do with more commands than the application can apply.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings for overload.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Overload {
    /// Makes requests wait in the sidecar while the application is busy, and drops those whose clients leave. If false,
    /// every request is ordered at once. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<bool>,
    /// Number of unprocessed log entries at which an agent refuses commands with `Prefer: respond-async`, with 429.
    /// Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_async_backlog: Option<i64>,
}
