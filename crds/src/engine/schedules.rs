//! `spec.schedules`: commands that are proposed at set times.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Proposes one command for each due time.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Schedule {
    /// A DNS label that names the schedule in its commands' IDs. Must be unique in the engine.
    #[schemars(length(min = 1, max = 63), pattern(r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// The due times, as a cron expression such as `*/5 * * * *`. With six fields, the seconds come first.
    #[schemars(length(min = 1, max = 256))]
    pub cron: String,
    /// The IANA time zone of `cron`, such as `Europe/Paris`. Default: UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
    /// The request that the command carries.
    pub request: ScheduledRequest,
}

/// The request of a scheduled command.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ScheduledRequest {
    /// HTTP method, for example POST.
    #[schemars(length(min = 1, max = 20), pattern(r"^[A-Za-z][A-Za-z-]*$"))]
    pub method: String,
    /// Path and query. Must begin with `/`.
    #[schemars(length(min = 1, max = 1024), pattern(r"^/"))]
    pub path: String,
    /// The body, as JSON text of at most 2,048 bytes. Default: no body.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 2048))]
    pub body_json: Option<String>,
}
