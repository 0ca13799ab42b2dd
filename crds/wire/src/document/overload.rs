//! What an agent does under overload.

use serde::{Deserialize, Serialize};

/// How an agent treats more commands than its application can apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Overload {
    /// Whether requests wait before the log while the application is busy. Otherwise they are ordered at once.
    pub queue: bool,
    /// The number of unprocessed log entries at which commands with `Prefer: respond-async` are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_async_backlog: Option<u64>,
}

impl Default for Overload {
    fn default() -> Self {
        Self { queue: true, max_async_backlog: None }
    }
}
