//! Settings of the HTTP client for the application.

use std::time::Duration;

use http::HeaderMap;

/// Where and how to deliver commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The application's port, on localhost.
    pub port: u16,
    /// How commands map to requests.
    pub target: Target,
    /// Health check path, which must return 2xx or 3xx. If `None`, the check is a TCP connect.
    pub health_path: Option<String>,
    /// How long a delivery may wait for a response before the agent is reported overdue.
    pub overdue_after: Duration,
    /// Headers added to every delivery, and to no other request to the application.
    pub deliver_headers: HeaderMap,
}

/// How commands map to HTTP requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// Each command is POSTed to this path.
    Apply {
        /// Begins with `/`.
        path: String,
    },
    /// Replicated requests are replayed verbatim.
    Replicate,
}
