//! Limits on streamed responses.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// When the sidecars stop reading a streamed response to a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StreamLimits {
    /// The longest time without data, in milliseconds.
    pub idle_timeout_ms: u64,
    /// The longest total time, in milliseconds.
    pub timeout_ms: u64,
}

impl Default for StreamLimits {
    fn default() -> Self {
        Self { idle_timeout_ms: 120_000, timeout_ms: 600_000 }
    }
}

impl StreamLimits {
    /// Returns whether both limits are from one second to one day.
    pub fn is_valid(&self) -> bool {
        [self.idle_timeout_ms, self.timeout_ms].iter().all(|limit| (1000..=86_400_000).contains(limit))
    }

    /// The longest time without data.
    pub fn idle_timeout(&self) -> Duration {
        Duration::from_millis(self.idle_timeout_ms)
    }

    /// The longest total time. It is never shorter than the idle timeout.
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.max(self.idle_timeout_ms))
    }
}
