//! Tracks the operator's own writes to one engine or group.

use std::time::{Duration, Instant};

/// Minimum interval between status updates of fast-changing fields, such as positions and lag.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Writes {
    /// The resource version that the last write produced.
    version: Option<u64>,
    /// When the fast-changing fields were last written.
    pub(super) progress: Option<Instant>,
}

impl Writes {
    pub(super) fn record(&mut self, version: &str) {
        // A non-numeric version never counts as current, so every read goes to the API server.
        self.version = Some(version.parse().unwrap_or(u64::MAX));
    }

    /// Whether `version` is at least as recent as the last write. Relies on an object's resource versions being
    /// increasing integers.
    pub(super) fn is_current(&self, version: &str) -> bool {
        self.version.is_none_or(|written| version.parse::<u64>().is_ok_and(|version| version >= written))
    }

    pub(super) fn is_progress_due(&self, now: Instant) -> bool {
        self.progress.is_none_or(|last| now.saturating_duration_since(last) >= PROGRESS_INTERVAL)
    }
}
